"""Keep reverted files out of a topic that ``init --replace`` has set up again, or whose ledger was lost.

The new log gets their entries as a property when it is created, and the next load enters them in the ledger.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.log import ledger
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.log.reverted_input import read_inherited_files
from lakelog.metadata.tail import read_log_end
from lakelog.sources.append import try_record
from lakelog.sources.files.settings import DirectorySettings

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext


def list_unrecorded(topic: TopicContext, source: DirectorySettings) -> list[LedgerEntry]:
    """List the inherited entries of a source whose names the ledger does not have yet."""
    inherited = read_inherited_files(topic.properties)
    entries = {entry.name: entry for identity in source.identities for entry in inherited.get(identity, ())}
    recorded = ledger.read_entries(topic.log, *source.identities) if entries else {}
    return [entry for name, entry in entries.items() if name not in recorded]


def record_reverted(topic: TopicContext, source: DirectorySettings) -> None:
    """Enter the inherited entries of a source in the ledger, unless that has happened."""
    while entries := list_unrecorded(topic, source):
        if try_record(topic, SourceToken.of(source.identity, entries), read_log_end(topic.log).epoch):
            return
