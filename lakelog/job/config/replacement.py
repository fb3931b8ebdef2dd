"""Replace a topic, as ``init --replace`` does."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.job.config.topic_setup import Dialog, SetupRequest
from lakelog.latest import erased_keys
from lakelog.log import ledger
from lakelog.model.hints import spell_option
from lakelog.model.names import TableRef
from lakelog.model.text import format_count
from lakelog.publishing import ownership, target
from lakelog.publishing.state import read_table_state
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.listing import list_files
from lakelog.storage import filesystem, tables

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.api.topic import Topic


def has_topic(lake: BaseLake, topic: str) -> bool:
    """Return whether a topic exists, in a lake that may not exist yet."""
    return lake._context.is_lake() and topic in lake.topics()


def make_room(
    lake: BaseLake, request: SetupRequest, dialog: Dialog, sections: Sequence[str] = ()
) -> dict[str, str | None]:
    """Delete what an earlier attempt left, if the user asked for that, and otherwise refuse to touch it.

    A published table that the user has named stays, with its grants and history.

    Args:
        sections: Describes the sections of lakelog.toml that the caller would replace.

    Returns:
        The properties with which the new topic replaces the rows of a named table, and inherits the erased keys.
    """
    topic = request.topic
    source = request.source
    exists = has_topic(lake, topic)
    owned = ownership.find_owned(lake.topic(topic).log) if exists else None
    is_default = owned == TableRef.of(lake.root, topic, target.DEFAULT_NAME)
    published = owned if is_default else find_published(lake, topic)
    named = None if owned == published else owned
    found = [
        *sections,
        *([f"the topic {topic} with all its records"] if exists else []),
        *([f"the published table {published}"] if published else []),
        *([f"the rows of {named}"] if named else []),
    ]
    if not found:
        return {}
    if not request.start_over:
        raise InvalidRequest(
            f"{topic} is set up differently already.",
            effect=NOTHING_WRITTEN,
            fix=f"Choose another name, or add {spell_option('replace')} to delete {' and '.join(found)}, and load the"
            " source again.",
            name="TOPIC_ALREADY_EXISTS",
        )
    if exists and isinstance(source, DirectorySource):
        if names := list_reverted_files(lake.topic(topic), source):
            dialog.warn(
                f"The next run would load what you reverted: {', '.join(names)}. Move that out of {source} first."
            )
    ancestry = _pass_on_erasures(lake.topic(topic), dialog) if exists else {}
    dialog.confirm_deletion(f"Delete {' and '.join(found)}. Only what the source still has will be loaded again.")
    succession = ownership.build_succession(lake.topic(topic).log, {}) if named else {}
    if exists:
        lake.delete_topic(topic)
    if published:
        drop_published(lake, published)
    return {**succession, **ancestry}


def _pass_on_erasures(topic: Topic, dialog: Dialog) -> dict[str, str]:
    """Return the property that keeps a topic's erased keys out of its replacement's dumps, and warn of other input."""
    properties = topic._context.properties
    count = erased_keys.count_erased(topic.log, properties)
    if not count:
        return {}
    dialog.warn(
        f"{topic.name} has {format_count(count, 'erased key')}. Files of changes and messages that still have such a"
        " key will load it again, and so will full dumps if the key's columns or types change. Remove it from the"
        " source first, or erase it again after the next run."
    )
    return erased_keys.build_ancestry(topic.uuid, properties)


def list_reverted_files(topic: Topic, source: DirectorySource) -> list[str]:
    """List the files that were reverted in a topic and are still in its directory. A new topic would load them."""
    entries = ledger.read_entries(topic.log, *source.identities)
    names = [file.name for file in list_files(source.directory, recursive=source.recursive) if source.takes(file.name)]
    return [name for name in names if name in entries and entries[name].reverted]


def find_published(lake: BaseLake, topic: str) -> TableRef | None:
    """Return the table that ``publish.table=true`` names, if a topic of this name was the last to publish to it."""
    table = TableRef.of(lake.root, topic, target.DEFAULT_NAME)
    state = read_table_state(lake.spark, table)
    return table if state is not None and state.cursor is not None and state.cursor.topic == topic else None


def drop_published(lake: BaseLake, table: TableRef) -> None:
    """Delete a published table with its files."""
    if table.path is None:
        tables.drop(lake.spark, table)
    else:
        filesystem.remove(lake.spark, table.path)
