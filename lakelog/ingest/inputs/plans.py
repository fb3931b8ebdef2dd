"""Decide from a DataFrame's query plan whether it returns the same rows in the same order on every evaluation."""

from __future__ import annotations

import re
import uuid
from typing import TYPE_CHECKING

from lakelog.model.names import quote_identifier
from lakelog.storage.session_conf import run_foreign_query
from lakelog.storage.statement import override_conf

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Physical operators that preserve row order, and scans of a fixed file list or of rows embedded in the plan.
REPEATABLE_OPERATORS = re.compile(
    r"(?:Project|Filter|ColumnarToRow|Union|LocalTableScan|FileScan parquet .*Location: InMemoryFileIndex\(.*)"
    r"(?:$|[ \[(])"
)
# Functions known to be deterministic. Any other function, including a UDF, is assumed not to be.
DETERMINISTIC_FUNCTIONS = frozenset(
    "abs array base64 bround btrim cast ceil char char_length coalesce concat concat_ws contains create_map date_add"
    " date_format date_from_unix_date date_sub day dayofmonth decimal decode element_at encode endswith floor"
    " format_number format_string from_json from_unixtime get get_json_object getbit greatest hash hex hour if ifnull"
    " initcap isnan isnotnull isnull least left length like lower lpad ltrim map map_from_arrays map_from_entries md5"
    " minute mod month named_struct nanvl negative nullif nvl nvl2 octet_length overlay pmod regexp_extract"
    " regexp_replace repeat replace reverse right rlike round rpad rtrim second sha sha1 sha2 shiftleft shiftright"
    " size split startswith struct substr substring substring_index timestamp_micros timestamp_millis"
    " timestamp_seconds to_date to_json to_timestamp translate trim try_cast try_element_at try_to_timestamp trunc"
    " unbase64 unhex unix_micros unix_millis unix_seconds unix_timestamp upper varchar xxhash64 year".split()
)
# Keeps Spark from truncating column lists in the plan text.
ALL_FIELDS = {"spark.sql.debug.maxToStringFields": "100000"}


def is_repeatable(frame: DataFrame) -> bool:
    """Return whether every evaluation of a DataFrame yields the same rows, order and Spark partitions.

    That is true only for deterministic projections and filters over a fixed list of Parquet files or over local rows.
    It is false for tables (whose latest version may change), shuffles, samples and user code.
    """
    return is_plan_repeatable(explain_frame(frame))


def explain_frame(frame: DataFrame) -> str:
    """Return the output of ``EXPLAIN EXTENDED`` for a DataFrame, with complete lists of columns."""
    spark = frame.sparkSession
    view = f"lakelog_{uuid.uuid4().hex}"
    frame.createOrReplaceTempView(view)
    try:
        # Planning makes Delta list the files of the tables that the DataFrame reads.
        with override_conf(spark, ALL_FIELDS), run_foreign_query(spark):
            return str(spark.sql(f"EXPLAIN EXTENDED SELECT * FROM {quote_identifier(view)}").collect()[0][0])  # noqa: S608
    finally:
        spark.catalog.dropTempView(view)


def is_plan_repeatable(text: str) -> bool:
    """Apply the test of `is_repeatable` to the output of ``EXPLAIN EXTENDED``."""
    logical, _, physical = text.partition("== Physical Plan ==")
    _, _, analysed = logical.partition("== Analyzed Logical Plan ==")
    # A catalog table lists its files again on every evaluation.
    if not analysed or not physical or re.search(r"\bRelation (?!\[)", analysed):
        return False
    operators = [re.sub(r"^[\s:|+*-]*(?:\(\d+\) ?)?", "", line) for line in physical.splitlines() if line.strip()]
    called = {name.lower() for name in re.findall(r"([A-Za-z_][\w.]*)\(", analysed)}
    return (
        bool(operators)
        and all(REPEATABLE_OPERATORS.match(line) for line in operators)
        and called <= DETERMINISTIC_FUNCTIONS
    )
