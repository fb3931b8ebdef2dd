"""Convert Spark's types to Arrow's on every supported PySpark.

Affects: PySpark 4.0 and 4.1.
"""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql.types import StructType


def to_arrow_schema(schema: StructType) -> pyarrow.Schema:
    """Convert a schema, with its timestamps in UTC.

    PySpark 4.3 needs the time zone as an argument. PySpark 4.1 rejects that argument, and always uses UTC.
    """
    from pyspark.sql.pandas import types

    if "timezone" in inspect.signature(types.to_arrow_schema).parameters:
        return types.to_arrow_schema(schema, timezone="UTC")
    return types.to_arrow_schema(schema)
