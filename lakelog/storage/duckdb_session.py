"""Open DuckDB connections."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.errors import InvalidConfig, NotReady
from lakelog.model.time_zones import SESSION_TIME_ZONE, to_duckdb_zone

if TYPE_CHECKING:
    import duckdb


def connect_duckdb(time_zone: str = "UTC") -> duckdb.DuckDBPyConnection:
    """Open an in-memory DuckDB connection with a time zone as Spark names it.

    It does not resolve Python variables as tables or download extensions.

    Raises:
        NotReady: DuckDB is not installed.
        InvalidConfig: DuckDB does not know the zone.
    """
    try:
        import duckdb
    except ImportError as error:
        raise NotReady("duckdb is not installed. Run `pip install '.[native]'` in a lakelog checkout.") from error
    db = duckdb.connect(":memory:")
    # A parameter would make DuckDB import pandas, which takes longer than most reads.
    quoted = to_duckdb_zone(time_zone).replace("'", "''")
    try:
        db.execute(f"SET TimeZone = '{quoted}'")
    except duckdb.NotImplementedException as error:
        raise InvalidConfig(
            f"{SESSION_TIME_ZONE}={time_zone}: DuckDB does not know this time zone.",
            fix="Use a name such as Asia/Tokyo.",
            setting=SESSION_TIME_ZONE,
        ) from error
    db.execute("SET python_enable_replacements = false")
    db.execute("SET autoinstall_known_extensions = false")
    return db
