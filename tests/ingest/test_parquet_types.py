"""Parquet types that Spark does not read."""

from unittest.mock import Mock

import pyarrow
import pytest

from lakelog.errors import InvalidRequest
from lakelog.ingest.files import arrow, parquet


@pytest.mark.parametrize(
    "message",
    ["[PARQUET_TYPE_ILLEGAL] Illegal Parquet type.", "[UNSUPPORTED_TIME_TYPE] The data type TIME is not supported."],
)
def test_time_of_day_is_left_to_pyarrow_which_names_the_column(monkeypatch, message):
    reader = Mock()
    reader.option.return_value.parquet.side_effect = RuntimeError(message)
    monkeypatch.setattr(parquet, "create_reader", lambda session: reader)
    assert parquet.read_parquet(Mock(), ["shops.parquet"]) is None
    with pytest.raises(InvalidRequest, match="Column opens_at has the unsupported type time64"):
        arrow.merge_schemas([pyarrow.schema({"opens_at": pyarrow.time64("us")})])
