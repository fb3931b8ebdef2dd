"""Keep the Spark Connect client from giving every STRING an explicit collation.

The client sends its default collation by name. The server takes that for an explicit choice, and Delta then stores the
type as ``string collate UTF8_BINARY``, which delta-rs, DuckDB and Polars cannot read. Without the name, the server
uses the plain type, as a classic session does.

Affects: Spark 4.3.
"""

from __future__ import annotations

import functools
from typing import Any


@functools.cache
def send_plain_strings() -> None:
    """Make this process's Connect clients leave out the name of the default collation."""
    from pyspark.sql.connect import expressions, plan, types

    convert = types.pyspark_types_to_proto_types

    def convert_plainly(data_type: Any) -> Any:
        converted = convert(data_type)
        if converted.string.collation == "UTF8_BINARY":
            converted.string.collation = ""
        return converted

    # Nested types go through the name in `types`. The other two modules have imported the function.
    for module in (types, plan, expressions):
        vars(module)["pyspark_types_to_proto_types"] = convert_plainly
