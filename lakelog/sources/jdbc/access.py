"""Check in the catalog that a user can read all of a table. No I/O."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.sources.jdbc.catalog import SourceTable, build_table_sql
from lakelog.sources.jdbc.failures import ROW_SECURITY_ADVICE

if TYPE_CHECKING:
    from lakelog.sources.jdbc.settings import JdbcSettings


def require_access(source: JdbcSettings, table: SourceTable) -> None:
    """Raise `InvalidRequest` if a column that is not excluded is denied, or if hidden rows would look deleted."""
    section = "" if source.replica is None else f" The table's settings are under {source.replica.section}."
    denied = [column.name for column in table.columns if not column.is_readable]
    grant = f"GRANT SELECT ON {build_table_sql(source.connection, table.table)}"
    if len(denied) == len(table.columns):
        raise InvalidRequest(
            f"The user may not read {table.table}.",
            effect=NOTHING_WRITTEN,
            fix=f"Allow it with {grant}, and with USAGE on its schema in"
            f" PostgreSQL{'' if source.replica is None else ', or list the table in exclude'}.",
        )
    if needed := [name for name in denied if name not in source.exclude_columns]:
        excluded = json.dumps([*source.exclude_columns, *needed], ensure_ascii=False)
        raise InvalidRequest(
            f"The user may not read the column {', '.join(needed)} of {table.table}.",
            effect=NOTHING_WRITTEN,
            fix=f"Allow it with {grant}, or set exclude_columns = {excluded}.{section}",
        )
    if table.has_row_security and not source.allow_row_security:
        raise InvalidRequest(
            f"Row-level security can hide rows of {table.table} from the user.",
            effect=NOTHING_WRITTEN,
            fix=f"{ROW_SECURITY_ADVICE}{section}",
        )
