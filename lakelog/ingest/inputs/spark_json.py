"""Stop where the JSON that Spark writes means something else to lakelog. Its files are known by their names."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.ingest.columns import is_struct
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.model.input_settings import DOUBTFUL_VALUE, ONLY_KEYS, tag_hazard
from lakelog.model.records import Types
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

PART_NAME = r"/part-\d{5,}-[^/]*[-.]c\d{3}\.json[^/]*$"
BASE64 = r"\A[A-Za-z0-9+/]+={0,2}\z"
ONLY_KEY = (
    "A line with only a key deletes that key, but Spark also writes a row that way if its other columns are NULL. To"
    " keep such rows, write the files with the option ignoreNullFields=false."
)
ENCODED = (
    "{0} is stored as the text in the file, but Spark writes bytes in base64. To store the bytes, select"
    " unbase64({0}) AS {0}."
)


def add_warnings(rows: DataFrame, types: Types) -> DataFrame:
    """Add a warning column to parsed lines, if the topic's types allow such a misreading. Runs no Spark job."""
    warnings = []
    only_key = tag_hazard(ONLY_KEYS, ONLY_KEY)
    if is_struct(types.value) and not is_struct(types.key):
        warnings.append(F.when(F.expr("value IS NULL AND NOT tombstone AND size(absent) > 0"), only_key))
    for side, data_type in (("key", types.key), ("value", types.value)):
        for name, column_type in flatten_type(side, data_type).items():
            if column_type.typeName() == "binary":
                data = F.col(side)[name] if is_struct(data_type) else F.col(side)
                is_base64 = (F.length(data) % 4 == 0) & data.cast("string").rlike(BASE64)
                warnings.append(F.when(is_base64, tag_hazard(DOUBTFUL_VALUE, ENCODED.format(name))))
    if not warnings:
        return rows
    return rows.withColumn("warning_spark_json", F.when(F.col("src").rlike(PART_NAME), F.coalesce(*warnings)))
