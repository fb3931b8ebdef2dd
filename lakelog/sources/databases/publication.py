"""Keep the publication of a replication slot in step with the tables that are replicated."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.sources.jdbc.slot import GENERATED_COLUMNS_VERSION, PUBLISH_GENERATED, LoggedTable, Server, Slot


def require_publication(slot: Slot, server: Server, wanted: Sequence[LoggedTable]) -> None:
    """Raise `InvalidConfig`, with the statement for an administrator, if it is missing and the user cannot add it."""
    wanted = [table for table in wanted if not is_risky(server, table)]
    if server.publication is None and not (server.may_create and all(table.is_owned for table in wanted)):
        raise InvalidConfig(
            f"The slot {slot.name} needs a publication, and {server.user} may not create it, or does not own all its"
            " tables.",
            effect=NOTHING_WRITTEN,
            fix=f"Have an administrator run this, and try again: {slot.format_creation(server, wanted)}",
            setting="slot",
        )


def is_risky(server: Server, table: LoggedTable) -> bool:
    """Return whether a new column could stop a table's updates. No publication can have a virtual generated column."""
    return server.version >= GENERATED_COLUMNS_VERSION and table.logs_whole_rows


def plan_statements(
    slot: Slot,
    server: Server,
    wanted: Sequence[LoggedTable],
    tables: Collection[LoggedTable],
    warn: Callable[[str], None],
) -> list[str]:
    """Return the statements that this user has to run, and warn of those that only an administrator can.

    ``wanted`` are the tables to publish, and ``tables`` are all.
    """
    if risky := [table for table in wanted if not table.is_published and is_risky(server, table)]:
        warn(
            "Some tables have REPLICA IDENTITY FULL, so each run queries them. In a publication, they would reject"
            " updates once a migration adds a virtual generated column. Give them the default replica identity, or"
            f" accept that and run {slot.format_change('ADD', risky)}"
        )
    missing = [table for table in wanted if not table.is_published and table not in risky]
    if server.publication is None:
        is_needed = wanted or server.has_slot
        return [slot.format_creation(server, [table for table in missing if table.is_owned])] if is_needed else []
    statements = []
    if not server.publishes_generated:
        statement = f'ALTER PUBLICATION "{slot.name}" SET ({PUBLISH_GENERATED});'
        if server.owns_publication:
            statements.append(statement)
        elif any(table.logs_whole_rows for table in wanted):
            warn(
                "If a table with REPLICA IDENTITY FULL gets a generated column, its updates will fail. Have an"
                f" administrator run {statement}"
            )
    if allowed := [table for table in missing if table.is_owned and server.owns_publication]:
        statements.append(slot.format_change("ADD", allowed))
    if others := [table for table in missing if table not in allowed]:
        warn(
            "Some tables are not in the publication, so each run queries them. Have an administrator run"
            f" {slot.format_change('ADD', others)}"
        )
    # A migration may have dropped the primary key of a table that is published already.
    if broken := [table for table in tables if table.is_published and not table.is_safe_to_publish]:
        listed = [table for table in broken if table.is_listed and server.owns_publication]
        statements += [slot.format_change("DROP", listed)] if listed else []
        remedy = "They are being removed from it." if listed == broken else "Have an administrator remove them from it."
        warn(
            f"The publication {slot.name} can make the updates of these tables fail, because their replica identity is"
            f" missing or has a generated column: {', '.join(table.name for table in broken)}. {remedy}"
        )
    return statements
