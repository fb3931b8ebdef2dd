"""Append the changes of a Delta table exactly once. The consumed version is committed together with its rows."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.errors import LakelogError
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.model.results import Taken, TakenBatch
from lakelog.sources.append import try_append, try_record
from lakelog.sources.protocol import (
    ProgressCallback,
    build_batch,
    build_result,
    ignore_progress,
)
from lakelog.sources.table.commits import are_due_to_pass
from lakelog.sources.table.position import (
    find_position,
)
from lakelog.sources.table.reading import read_next, translate_expired_files
from lakelog.sources.table.settings import TableSettings

if TYPE_CHECKING:
    from lakelog.api.topic import Topic

NO_VERSION = -1


def ingest(topic: Topic, source: TableSettings, *, on_progress: ProgressCallback = ignore_progress) -> Taken:
    """Append the changes of a table since the last call, one append per version.

    Raises:
        Refused: A version changed rows and has no change data feed (SOURCE_REWRITTEN), or its files were vacuumed
            (SOURCE_EXPIRED).
        LakelogError: See `find_position` and `Topic.append`. Versions before the failing one stay in the log.

    Cost: `find_position`, plus one append per version. An append in the source costs two file listings; for other
    versions see `build_records`.
    """
    done: list[TakenBatch] = []
    position = find_position(topic, source)
    consumed = position.taken
    try:
        if are_due_to_pass(source, position.commits.values()):
            entry = LedgerEntry(str(consumed), 0, position.identity, more={"to": max(position.commits)})
            if try_record(topic, SourceToken.of(source.identity, [entry]), position.epoch) is not None:
                consumed = max(position.commits)
        while pending := [version for version in position.versions if consumed is None or version > consumed]:
            rows, version = read_next(topic, source, position, pending[0])
            entry = LedgerEntry(
                str(NO_VERSION if consumed is None else consumed), 0, position.identity, more={"to": version}
            )
            token = SourceToken.of(source.identity, [entry])
            if rows is None:
                result = try_record(topic, token, position.epoch)
            else:
                with translate_expired_files(topic, source, version):
                    result = try_append(topic, rows, token, position.epoch, **source.mapping.arguments())
            if result is None:
                # Another process appended this version first, or the log was restored.
                position = find_position(topic, source)
                consumed = position.taken
                continue
            done.append(build_batch([f"version {version}"], result))
            consumed = version
            on_progress(position.versions.index(version) + 1, len(position.versions))
        return report_versions(topic.name, source, done, consumed)
    except LakelogError as error:
        error.details = {**error.details, "taken": report_versions(topic.name, source, done, consumed).to_dict()}
        raise


def report_versions(topic: str, source: TableSettings, done: Sequence[TakenBatch], position: int | None) -> Taken:
    """Report the appends that were made, and the last consumed version."""
    return build_result(topic, source, done, position=position, kind="version")
