"""Matching column names and validating datetime patterns, without Spark."""

import pytest
from pyspark.sql.types import StringType, StructType

from lakelog import InvalidRequest
from lakelog.ingest.columns import is_flat, match_names
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.values.times import choose_patterns
from lakelog.model.records import Types


def test_names_match_regardless_of_case_and_spaces():
    names = ["ID", " item ", "Unit Price (EUR)", "qty", "QTY ", "other"]
    renames = match_names(names, ["id", "item", "unit_price_eur", "qty"])
    assert renames == {"ID": "id", " item ": "item", "Unit Price (EUR)": "unit_price_eur"}
    with pytest.raises(InvalidRequest, match="'Item' and 'item ' both match item"):
        match_names(["Item", "item "], ["item"])


@pytest.mark.parametrize(
    ("key", "value", "names", "structs", "flat"),
    [
        ("id", "key", "id key", "", True),
        ("id", "item", "id key value", "key value", False),
        ("key", "value", "key value", "", True),
        (None, "item", "KEY Item", "", True),
        (None, "item", "key _tombstone", "", True),
        (None, "timestamp", "key timestamp tombstone", "", False),
        (None, "value", "key value", "value", False),
        (None, None, "Key Value", "", False),
        (None, None, "key value _tombstone", "", True),
        (None, None, "key value timestamp _timestamp", "", False),
    ],
)
def test_key_column_is_a_record_field_or_a_business_column(key, value, names, structs, flat):
    types = Types(*(StructType().add(field, "string") if field else StringType() for field in (key, value)))
    assert is_flat(names.split(), structs.split(), types) == flat


@pytest.mark.parametrize(
    ("pattern", "reason"),
    [
        ("%d/%m/%Y", "% is not supported"),
        ("DD/MM/YYYY", "DD is not supported"),
        ("dd/mm/yyyy", "needs a year"),
        ("dd/MM/yyyy hh:mm", "AM and PM"),
        ("dd/MM/yyyy HH:mm z", "z is not supported"),
        ("dd/MM/yyyy HH:mm[XXX]", "cannot be optional"),
        ("dd/MM/yyyy 'at", "' is not supported"),
    ],
)
def test_pattern_that_would_make_spark_guess_is_rejected(pattern, reason):
    with pytest.raises(InvalidRequest, match=f"timestamp_format=.*{reason}"):
        choose_patterns("timestamp", ValueFormats(timestamp_format=pattern))
