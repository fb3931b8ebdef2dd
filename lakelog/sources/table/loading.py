"""Append the changes of a Delta table exactly once. The consumed version is committed together with its rows."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import LakelogError
from lakelog.model.acceptance import bind_input
from lakelog.model.hazards import Hazard, allow_hint, apply_policy
from lakelog.model.input_settings import REMOVED_KEYS
from lakelog.model.mapping import RowMapping
from lakelog.model.results import Appended, Taken, TakenBatch
from lakelog.sources.append import try_append, try_record
from lakelog.sources.files import bad_files
from lakelog.sources.files.batches import split_batch
from lakelog.sources.protocol import ProgressCallback, build_batch, ignore_progress
from lakelog.sources.table import guesses, removals
from lakelog.sources.table.commits import are_due_to_pass
from lakelog.sources.table.facts import VersionFacts
from lakelog.sources.table.planning.plan import Plan, Rows
from lakelog.sources.table.planning.restores import Restore, may_leave_changes
from lakelog.sources.table.position import TablePosition, find_position, report_versions
from lakelog.sources.table.reading import Records, VersionReader
from lakelog.sources.table.restores import explain_restore, find_restores, prefer_revert
from lakelog.sources.table.settings import TableSettings
from lakelog.sources.table.sharing import build_token, group_versions, name_versions
from lakelog.storage.lost_executors import repeat_if_lost

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext


def ingest(topic: TopicContext, source: TableSettings, *, on_progress: ProgressCallback = ignore_progress) -> Taken:
    """Append the changes of a table since the last call.

    Raises:
        Refused: A version changed rows and has no change data feed (SOURCE_REWRITTEN), or its files were vacuumed
            (SOURCE_EXPIRED).
        LakelogError: See `find_position` and `Topic.append`. Versions before the failing one stay in the log.

    Cost: `find_position`, one append for each series of appends (see `read_appends`), and one for each other version
    (see `changes.RemovedKeys`).
    """
    done: list[TakenBatch] = []
    loader = _Loader(topic, source, done, on_progress)
    try:
        while not loader.load_pending():
            loader = _Loader(topic, source, done, on_progress)
    except LakelogError as error:
        error.details = {**error.details, "taken": report_versions(topic.name, source, done, loader.consumed).to_dict()}
        raise
    return report_versions(topic.name, source, done, loader.consumed)


def _settle_removals(
    topic: TopicContext, source: TableSettings, position: TablePosition
) -> tuple[TableSettings, TablePosition]:
    """Give a source without ``removed_rows`` the value that the table's signs settle, if rows may have left it."""
    pending = [position.commits[version] for version in position.rewrites if position.commits[version].may_remove_rows]
    before = pending[0].version - 1 if pending else position.former_version
    if source.removed_rows is not None or before is None:
        return source, position
    facts = VersionFacts(topic, source, position, before)
    signs = removals.find_signs(
        source,
        position.signs,
        pending,
        read_history=lambda: facts.read_history().values(),
        has_repeated_keys=lambda: facts.has_repeated_keys(before),
    )
    return replace(source, removed_rows=removals.weigh_signs(source, signs)), replace(position, signs=signs)


class _Loader:
    """Appends the versions after one position, and adds each batch to ``done``.

    A method returns False if the position is out of date: another process was first, or the log was restored.
    """

    def __init__(
        self, topic: TopicContext, source: TableSettings, done: list[TakenBatch], on_progress: ProgressCallback
    ) -> None:
        self._topic = topic
        self._done = done
        self._on_progress = on_progress
        is_guess = guesses.is_guess(source, topic.properties)
        stated = replace(source, removed_rows=None) if is_guess else source
        self._source, self._position = _settle_removals(topic, stated, find_position(topic, stated))
        confirmation = allow_hint(topic, REMOVED_KEYS) if is_guess else ""
        self._reader = VersionReader(topic, self._source, self._position, confirmation)
        restores = find_restores(topic, self._source, self._position)
        self._incomplete = [restore.version for restore in restores.values() if self._may_leave_changes(restore)]
        self._restores = {
            version: prefer_revert(topic, self._source, restore) if version in self._incomplete else restore
            for version, restore in restores.items()
        }
        self.consumed = self._position.taken

    def load_pending(self) -> bool:
        """Append the pending versions, or record old commits without records as read."""
        position = self._position
        if not position.versions and are_due_to_pass(self._source, position.commits.values()):
            return self._commit(Records(Plan(Rows.NONE, [max(position.commits)]))) is not None
        withdrawals = [restore for restore in self._restores.values() if restore.only_takes_back]
        versions = [version for version in position.versions if not any(item.undoes(version) for item in withdrawals)]
        is_current = all(map(self._load, group_versions(self._topic.spark, position, versions)))
        # A first read that stops before a reverted version leaves the later ones to the next position.
        return is_current and (position.taken is not None or self.consumed == max(position.commits))

    def _load(self, versions: Sequence[int]) -> bool:
        """Append a group of versions. If that fails, append smaller groups, until the bad version is alone."""
        if self.consumed is not None and versions[-1] <= self.consumed:
            # A reload has covered them.
            return True
        names = list(map(self._source.name_version, versions))
        try:
            return self._load_together(versions)
        except LakelogError as error:
            if len(versions) == 1:
                bad_files.note_file(error, names[0])
                raise
            if not bad_files.may_load_apart(error) and error.name != "SOURCE_EXPIRED":
                raise
            groups = split_batch(names, bad_files.list_culprits(error))
        return all(self._load(versions[group]) for group in groups)

    def _load_together(self, versions: Sequence[int]) -> bool:
        def load(is_repeat: bool) -> tuple[Plan, Appended | None]:
            with self._reader.open(versions, restore=self._restores.get(versions[0])) as records:
                return records.plan, self._commit(records)

        # The planner keeps the removed keys in checkpoints, which the append cannot compute again.
        plan, result = repeat_if_lost(self._topic.name, load)
        if result is None:
            return False
        last = plan.versions[-1]
        result = replace(result, warnings={**result.warnings, **dict.fromkeys(plan.warnings, 0)})
        self._done.append(build_batch([f"version {version}" for version in plan.versions], result))
        self._on_progress(self._position.versions.index(last) + 1, len(self._position.versions))
        return True

    def _commit(self, records: Records) -> Appended | None:
        source = self._source
        plan = records.plan
        token = build_token(source, self._position, self.consumed, plan.versions)
        hazards = [*plan.hazards, *self._check_assumed_events(plan.versions[-1])]
        for version in self._incomplete:
            if (self.consumed or 0) < version <= plan.versions[-1]:
                hazards += explain_restore(self._topic, source, self._restores[version])
        with bind_input(lambda: token.binding):
            notices = apply_policy(self._topic, dict.fromkeys(hazards, 0))
        if records.rows is None:
            result = try_record(self._topic, replace(token, parts=()), self._position.epoch)
        elif records.is_final:
            plain = replace(source, transform=None, mapping=RowMapping())
            rows = name_versions(records.rows, plain, plan.versions, ())
            result = try_append(self._topic, rows, token, self._position.epoch)
        else:
            rows = name_versions(records.rows, source, plan.versions, self._topic.rule.columns)
            result = try_append(
                self._topic,
                self._reader.deliver(rows, records),
                token,
                self._position.epoch,
                mapping=source.mapping,
            )
        if result is None:
            return None
        self.consumed = plan.versions[-1]
        return replace(result, warnings={**result.warnings, **notices})

    def _check_assumed_events(self, version: int) -> list[Hazard]:
        """Return a hazard if a version deletes rows that a transform's source ignores, against the table's signs."""
        position = self._position
        if not (
            self._source.assumes_events and version in position.rewrites and position.commits[version].deletes_rows
        ):
            return []
        if version in position.skipped or position.is_whole_read(version):
            return []
        history = VersionFacts(self._topic, self._source, position, version).read_history()
        if not removals.has_updates(history.values()):
            return []
        return [removals.describe_unfollowed_deletes(self._source, version)]

    def _may_leave_changes(self, restore: Restore) -> bool:
        facts = VersionFacts(self._topic, self._source, self._position, restore.version)
        return may_leave_changes(
            self._source, restore, is_versioned=self._topic.rule.versioned, has_repeated_keys=facts.has_repeated_keys
        )
