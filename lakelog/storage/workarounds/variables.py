"""Give a Spark Connect clone the SQL variables that the user's expressions read.

Spark neither clones variables nor lists them, so each is copied when an analysis misses its name.

Affects: Spark 4.0 to 4.2.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import TYPE_CHECKING

from lakelog.storage.error_conditions import has_condition
from lakelog.storage.errors import summarize_error
from lakelog.storage.location import is_connect_session
from lakelog.storage.session_state import get_user_session
from lakelog.storage.workarounds.frame_transfer import move_frame

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

# The last part of the first name that an error quotes.
UNRESOLVED_NAME = re.compile(r"(?:`[^`]*`\.)*(`[^`]*`)")


def analyze_with_variables(spark: SparkSession, build: Callable[[], DataFrame]) -> DataFrame:
    """Build and analyze a DataFrame of a clone. The variables that it reads stay declared there."""
    from pyspark.errors import AnalysisException

    copied = set()
    while True:
        try:
            frame = build()
            frame.schema  # noqa: B018
            return frame
        except AnalysisException as error:
            name = UNRESOLVED_NAME.search(summarize_error(error))
            if not has_condition(error, "UNRESOLVED_COLUMN") or name is None or name[1] in copied:
                raise
            if not _copy_variable(spark, name[1]):
                raise
            copied.add(name[1])


def _copy_variable(clone: SparkSession, quoted_name: str) -> bool:
    """Return False if the user has no such variable, or if the clone already shares it."""
    from pyspark.errors import AnalysisException

    user = get_user_session(clone)
    if user is clone or not is_connect_session(clone):
        return False
    value = user.range(0, 1, 1, 1).selectExpr(f"system.session.{quoted_name}")
    try:
        data_type = value.schema[0].dataType.simpleString()
    except AnalysisException:
        return False
    clone.sql(f"DECLARE OR REPLACE VARIABLE {quoted_name} {data_type}")
    move_frame(value, clone).createOrReplaceTempView("lakelog_variable")
    clone.sql(f"SET VARIABLE {quoted_name} = (SELECT * FROM lakelog_variable)")  # noqa: S608
    return True
