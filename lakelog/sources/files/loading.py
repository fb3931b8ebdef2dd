"""Carry out the plan of a directory source. A batch and its ledger entries share one commit."""

from __future__ import annotations

import contextlib
import functools
import itertools
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lakelog.api.operations.recovery.reverted_inputs import revert_inputs
from lakelog.errors import InvalidRequest, LakelogError, LogIncomplete, Refused, extend_message
from lakelog.ingest.columns import fold_name, list_names
from lakelog.ingest.files.name_dates import read_dump_time
from lakelog.ingest.files.partitions import FileInDirectory
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.latest.history import describe_skipped_changes
from lakelog.log import ledger, withdrawn
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.log.loads import Appends
from lakelog.metadata.tail import read_log_end
from lakelog.model.derived import records_times
from lakelog.model.hazards import Hazard, apply_policy, is_accepted, is_reported, locate_hazard
from lakelog.model.input_settings import ALLOWED_HAZARDS, CUT_FILE, HAZARD_POLICY, LATE_FILE, UNREAD_FOLDER
from lakelog.model.mapping import DMS, RowMapping
from lakelog.model.results import Appended, Taken, TakenBatch
from lakelog.model.text import format_count
from lakelog.model.topic_properties import GUESSED_ARRIVAL
from lakelog.model.warning import log_warning, warn
from lakelog.recovery.revert.places import LoadOrder
from lakelog.sources.append import try_append, try_record
from lakelog.sources.files import advice, bad_files, batches, cuts, inherited, parts, subfolders, suspected_dumps
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.deliveries import Delivery
from lakelog.sources.files.described import describe_files
from lakelog.sources.files.file_rows import read_rows
from lakelog.sources.files.listing import File, ends_line, list_changed
from lakelog.sources.files.plan import IN_SUBFOLDER, OUTDATED, REVERTED, Load, Plan, is_overdue
from lakelog.sources.files.planning.loads import plan_loads
from lakelog.sources.files.settings import DirectorySettings
from lakelog.sources.files.superseded import is_superseded
from lakelog.sources.moved import require_unmoved
from lakelog.sources.protocol import ProgressCallback, build_batch, build_result, ignore_progress
from lakelog.storage.many_files import FEW_FILES, read_in_few_tasks

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext

# The number of skipped files that a result names. Every run stores its result.
MAX_SKIPPED = 100


@dataclass(frozen=True)
class Listing:
    """A plan with its inputs. It is valid only in the log's ``epoch``, because a restore rolls the ledger back."""

    plan: Plan
    entries: Mapping[str, LedgerEntry]
    contents: Contents
    epoch: int

    @property
    def new(self) -> list[File]:
        """The files to append, in order."""
        return self.plan.new

    @property
    def is_emptied(self) -> bool:
        """Whether all appended files have been removed."""
        return bool(self.entries) and not self.plan.loaded and not self.plan.revisions

    def build_entries(self, batch: Sequence[Load]) -> list[LedgerEntry]:
        """Describe the files of a batch for the ledger."""
        self.contents.read_ahead([file for load in batch for file in load.delivery.files])
        return [
            self.contents.build_entry(file, load.delivery.name, self.plan.revisions.get(file.name, 0))
            for load in batch
            for file in load.delivery.files
        ]


def find_new_files(
    topic: TopicContext,
    source: DirectorySettings,
    files: Sequence[File] | None = None,
    *,
    find_copies: bool = True,
    find_stops: bool = False,
) -> Listing:
    """Plan the loads of ``files``, or of the whole directory. See `plan_loads`.

    With ``find_stops``, the plan also has the dumps that have waited too long, and the stray files in subfolders.

    Costs a directory listing and one metadata query. Appended files whose size or mtime changed are read again.

    Raises:
        NotFound: The directory does not exist.
        Refused: An appended file was rewritten (SOURCE_FILE_CHANGED), or the directory has moved.
        InvalidRequest: The order of the new files is unknown.
    """
    end = read_log_end(topic.log)
    entries = ledger.read_entries(topic.log, *source.identities)
    contents = Contents()
    files = source.list_files() if files is None else files
    read_withdrawn = functools.cache(lambda: _read_withdrawn(topic, source) if end.epoch else {})
    has_set_aside = any(entry.settings for entry in entries.values())
    try:
        plan = plan_loads(
            source,
            files,
            entries,
            contents,
            has_versions=topic.rule.versioned,
            doubts_arrival=GUESSED_ARRIVAL.read(topic.properties) and is_reported(topic.config, LATE_FILE),
            settings=bad_files.hash_settings(topic, source) if has_set_aside else "",
            find_copies=find_copies,
            read_withdrawn=read_withdrawn,
            now_ns=time.time_ns() if find_stops else 0,
        )
    except LakelogError as error:
        extend_message(error, before=f"{topic.name}:")
        raise
    if plan.loads and not entries:
        by_name = {file.name: file for file in plan.new}
        require_unmoved(
            topic,
            source,
            declared=source.declared,
            end=end,
            has_entry=lambda entry: _is_file_of(entry, by_name.get(entry.name), contents),
        )
    if find_stops and is_reported(topic.config, UNREAD_FOLDER) and (nested := subfolders.list_candidates(source)):
        plan.stray = subfolders.select_stray(source, nested, plan.new, entries, contents, read_withdrawn)
    return Listing(plan, entries, contents, end.epoch)


def _read_withdrawn(topic: TopicContext, source: DirectorySettings) -> dict[str, int]:
    """Return when each file that a restore removed was first loaded."""
    entries = [entry for name in source.identities for entry in withdrawn.read_withdrawn_entries(topic.log, name)]
    times = [(entry.name, entry.taken_ms) for entry in entries if not entry.is_skipped]
    return dict(sorted(times, reverse=True))


def _is_file_of(entry: LedgerEntry, file: File | None, contents: Contents) -> bool:
    """Return whether a file has the content in a ledger entry, or may be the correction of a reverted entry."""
    if file is None:
        return False
    return entry.reverted or (file.size == entry.size and contents.hash(file) == entry.content)


def append_new_files(
    topic: TopicContext, source: DirectorySettings, *, on_progress: ProgressCallback = ignore_progress
) -> Taken:
    """Append the files of a directory that are not yet in the log.

    Each new file is read for its digest, and then by Spark, which caches it.

    Raises:
        LakelogError: As `find_new_files` and `Topic.append`. The files before a bad one, which ``details["file"]``
            names, stay in the log; ``details["taken"]`` lists them.
    """
    inherited.record_reverted(topic, source)
    loader = _Loader(topic, source, on_progress)
    try:
        # This terminates: each race lost to another process leaves fewer files to append.
        while not loader.follow_plan():
            loader.listing = find_new_files(topic, source, find_stops=True)
    except LakelogError as error:
        taken = report_plan(topic.name, source, loader.listing.plan, loader.done)
        error.details = {**error.details, "taken": taken.to_dict()}
        if taken.files:
            extend_message(error, after=f"Already appended from {source}: {format_count(taken.files, 'file')}.")
        raise
    return report_plan(topic.name, source, loader.listing.plan, loader.done)


def report_plan(topic: str, source: DirectorySettings, plan: Plan, done: Sequence[TakenBatch] = ()) -> Taken:
    """Report the appended batches and the skipped files. Files that were set aside or reverted are listed first."""
    skipped = sorted(
        plan.skipped.items(),
        key=lambda item: (item[1] == bad_files.SET_ASIDE, item[1] in (REVERTED, *plan.reverted_copies), item[0]),
        reverse=True,
    )
    reasons = dict(skipped[:MAX_SKIPPED])
    for name, reason in reasons.items():
        if reason == REVERTED or reason in plan.reverted_copies:
            reasons[name] = advice.describe_reverted(topic, plan.reverted_copies.get(reason, name), reason)
    return build_result(
        topic,
        source,
        done,
        files=sum(len(batch.names) for batch in done),
        known=len(plan.loaded),
        passed_over=plan.passed_over,
        waiting=plan.waiting,
        skipped=reasons,
    )


class _Loader:
    """Appends the batches of a plan. A method that returns False has found that the plan is out of date."""

    def __init__(self, topic: TopicContext, source: DirectorySettings, on_progress: ProgressCallback) -> None:
        self.topic = topic
        self.source = source
        self.on_progress = on_progress
        self.listing = find_new_files(topic, source, find_stops=True)
        self.done: list[TakenBatch] = []
        self._total = 0
        self._count = 0

    def follow_plan(self) -> bool:
        """Append the deliveries up to the first that is still growing, and then record the obsolete files."""
        plan = self.listing.plan
        complete = set(self.source.select_complete(plan.new))
        loads = list(itertools.takewhile(lambda load: complete.issuperset(load.delivery.files), plan.loads))
        if len(loads) < len(plan.loads):
            plan.waiting[plan.loads[len(loads)].delivery.name] = "it is still being written"
        self._total = sum(len(load.delivery.files) for load in loads)
        self._count = 0
        if self._total > FEW_FILES:
            self.on_progress(0, self._total)
        past = suspected_dumps.Past(self.listing.entries, plan.loaded, self.listing.contents)
        loads = suspected_dumps.mark_suspects(self.topic, self.source, loads, past)
        try:
            is_current = self._load_in_order(loads)
        except LakelogError as stop:
            is_current = self._skip_to_newest_dump(loads, stop)
        if not is_current:
            return False
        if any(load.delivery.name in plan.waiting for load in plan.loads):
            return True
        # A copy is recorded after its original, so that no restore withdraws the original alone.
        return (not plan.obsolete or self._record_obsolete(plan.obsolete)) and self._stop_at_stray(plan.stray)

    def _load_in_order(self, loads: Sequence[Load]) -> bool:
        """Append deliveries up to the first that has to wait, because it may be cut off."""
        plan = self.listing.plan
        groups = batches.group_loads(self.topic, self.source, loads, self.listing.contents)
        endings = cuts.LineEndings(self.source, self.listing.entries, plan.loaded, self.listing.contents)
        is_checked = is_reported(self.topic.config, CUT_FILE)
        for group, cut in (item for batch in groups for item in endings.split(batch, is_checked=is_checked)):
            if cut is not None:
                (load,) = group
                if self.source.sync and load is not loads[-1]:
                    self._pass_over(load, loads[-1])
                    continue
                hazard = self._bind(cut.describe(), load)
                if not (is_overdue(cut.file.modified, time.time_ns()) or is_accepted(self.topic, hazard)):
                    plan.waiting[load.delivery.name] = cut.describe_wait()
                    return True
                group = [replace(load, cut=hazard)]
                endings.remember(cut.file)
            if not self._load(group):
                return False
        return True

    def _skip_to_newest_dump(self, loads: Sequence[Load], stop: LakelogError) -> bool:
        """Load the newest dump if it replaces every row of the one that has stopped. Otherwise raise that ``stop``."""
        plan = self.listing.plan
        older = list(itertools.dropwhile(lambda load: load.delivery.name != stop.details.get("file"), loads[:-1]))
        newest = loads[-1]
        if not ("accept" in stop.details and self.source.sync and is_superseded(self.topic.log, older, newest)):
            raise stop
        try:
            if not self._load_in_order([newest]):
                return False
        except LakelogError as error:
            if not bad_files.is_input_error(error):
                raise
            raise stop from stop.__cause__
        if newest.delivery.name in (*plan.waiting, *plan.skipped):
            raise stop
        for dump in older:
            self._pass_over(dump, newest)
        return True

    def _bind(self, hazard: Hazard, load: Load) -> Hazard:
        """Return a hazard as that of a delivery, which the user then accepts by its content."""
        located = locate_hazard(hazard, load.delivery.files[0].path)
        located.binding = ledger.bind_files(self.listing.build_entries([load]))
        return located

    def _pass_over(self, dump: Load, newer: Load) -> None:
        """Skip an incomplete or doubtful dump, because a newer one decides all rows."""
        plan = self.listing.plan
        reason = f"{OUTDATED} {newer.delivery.name}"
        plan.skipped[dump.delivery.name] = reason
        plan.obsolete += [replace(entry, skipped=reason) for entry in self.listing.build_entries([dump])]

    def _stop_at_stray(self, files: Sequence[File]) -> bool:
        """Stop at a data file in a subfolder. If the user accepts that it is not loaded, record it as skipped."""
        for index, file in enumerate(files):
            load = Load(Delivery(file.name, [file]))
            hazard = self._bind(subfolders.describe_stray(self.source, file, others=len(files) - index - 1), load)
            try:
                notices = apply_policy(self.topic, {hazard: 0})
            except LakelogError as error:
                extend_message(error, before=f"{self.topic.name}:")
                raise
            known = self.listing.entries.get(file.name)
            entry = self.listing.contents.build_entry(file, file.name, 0 if known is None else known.revision + 1)
            result = self._record([replace(entry, skipped=IN_SUBFOLDER)])
            if result is None:
                return False
            self.done.append(build_batch([], replace(result, warnings=notices)))
        return True

    def _record_obsolete(self, entries: Sequence[LedgerEntry]) -> bool:
        """Record copies and outdated dumps. The current rows need neither, but the history lacks such a dump."""
        if self._record(entries) is None:
            return False
        outdated = dict.fromkeys(entry.delivery for entry in entries if entry.skipped.startswith(OUTDATED))
        if outdated and records_times(self.topic.config):
            first, *others = outdated
            names = f"{first} and {format_count(len(others), 'other dump')}" if others else first
            log_warning("%s: A newer dump has been loaded. %s", self.topic.name, describe_skipped_changes(names))
        return True

    def _load(self, batch: Sequence[Load]) -> bool:
        """Append a batch. If the append fails, split the batch repeatedly until the bad file is alone."""
        files = [file for load in batch for file in load.delivery.files]
        start = batch[0].completes
        if start and self._may_have_wrong_row(files[0], start) and self._revert_start(files[0], start):
            return False
        try:
            warnings = self._find_warnings(batch) | self._get_order_warnings(batch)
            result = append_batch(self.topic, self.source, batch, self.listing)
        except LakelogError as error:
            if len(batch) > 1 and bad_files.may_load_apart(error):
                groups = batches.split_batch([file.path for file in files], bad_files.list_culprits(error))
                return all(self._load(batch[group]) for group in groups)
            if not bad_files.is_input_error(error):
                bad_files.note_file(error, batch[0].delivery.name)
                raise
            if bad_files.can_set_aside(self.topic, self.source, batch[0].delivery, self.listing.contents, error):
                return self._set_aside(batch[0], error)
            raise self._explain_stop(error, batch[0]) from error.__cause__
        if result is None:
            return False
        result = replace(result, warnings={**result.warnings, **warnings})
        self.done.append(build_batch([file.name for file in files], result, sum(file.size for file in files)))
        self._count += len(files)
        self.on_progress(self._count, self._total)
        return True

    def _explain_stop(self, error: LakelogError, load: Load) -> LakelogError:
        plan = self.listing.plan
        if error.name == "SYNC_UNCONFIRMED":
            error = parts.explain_mass_delete(
                error,
                self.topic.name,
                load.delivery,
                source=self.source,
                files=[*plan.loaded, *plan.new],
                keys=list_names("key", self.topic.types.key),
                allowed_hazards=self.topic.config.names(ALLOWED_HAZARDS),
            )
        bad_files.explain_stop(error, self.topic.name, self.source, load.delivery, waiting=self._total - self._count)
        return error

    def _get_order_warnings(self, batch: Sequence[Load]) -> dict[str, int]:
        """Return the plan's first warning about a batch. Under random names, every other file would have one."""
        warning = next(filter(None, (self.listing.plan.warnings.get(load.delivery.name) for load in batch)), None)
        return {warning: 0} if warning and self.topic.config.text(HAZARD_POLICY) != "ignore" else {}

    def _may_have_wrong_row(self, file: File, start: LedgerEntry) -> bool:
        """Return whether loading a half-uploaded CSV file may have left a row that the whole file will not replace.

        If ``1275`` was cut to ``12`` in a key column, the key 12 has a row that is not its own.
        """
        if start.is_empty or not self.source.is_plain_csv(file.name) or ends_line(file, start.size):
            return False
        keys = list_names("key", self.topic.types.key)
        header = read_rows(file, FileOptions.of(**self.source.files), keys, 0).layout
        plain = {*list_names("value", self.topic.types.value)} - {*self.topic.rule.columns}
        is_computed = bool(self.source.mapping.expressions or self.source.transform)
        return is_computed or fold_name(header[-1]) not in map(fold_name, plain)

    def _revert_start(self, file: File, start: LedgerEntry) -> bool:
        """Revert the loaded start of a file, so that the whole file is its correction. Return whether that worked."""
        order = LoadOrder(Appends(self.topic.log))
        problem = f"{self.topic.name}: {file.path} was loaded while its last line was incomplete"
        for part in order.find_parts(self.source.identities, {start.key}):
            with contextlib.suppress(LogIncomplete, InvalidRequest):
                load = part.load if len(part.load.files) == 1 else part.path or file.name
                if not revert_inputs(self.topic, [load], dry_run=False, reload=False).repeated:
                    warn(f"{problem}, so that load was reverted.")
                    return True
        hazard = Hazard(
            f"{problem}, and that load cannot be reverted. A row whose key was cut short may stay.",
            kind=CUT_FILE,
            fix="Look for that row, and delete it.",
        )
        for notice in apply_policy(self.topic, {self._bind(hazard, Load(Delivery(file.name, [file]))): 0}):
            warn(notice)
        return False

    def _set_aside(self, load: Load, error: LakelogError) -> bool:
        name = load.delivery.name
        settings = bad_files.hash_settings(self.topic, self.source)
        entries = self.listing.build_entries([load])
        result = self._record([replace(entry, skipped=bad_files.SET_ASIDE, settings=settings) for entry in entries])
        if result is None:
            return False
        warning = f"{name} was set aside, and loads once it is corrected. {error.problem}"
        self.done.append(build_batch([], replace(result, warnings={warning: 0})))
        self.listing.plan.skipped[name] = bad_files.SET_ASIDE
        self._count += len(entries)
        return True

    def _record(self, entries: Sequence[LedgerEntry]) -> Appended | None:
        return try_record(self.topic, SourceToken.of(self.source.identity, entries), self.listing.epoch)

    def _find_warnings(self, batch: Sequence[Load]) -> dict[str, int]:
        """Return the warnings about a batch's place, or raise if one is a hazard that the topic rejects."""
        load = batch[0]
        name = load.delivery.name
        mapping = self.source.mapping
        if hazards := [self._bind(hazard, load) for hazard in (load.hazard, load.cut) if hazard]:
            return apply_policy(self.topic, dict.fromkeys(hazards, 0))
        if load.completes:
            return {f"{name} has grown since it was loaded, so all of it was loaded again.": 0}
        if load.is_first_reuse and self.source.may_have_dumps:
            return {f"{name} has new content, which was loaded as further changes.": 0}
        if mapping.preset == DMS and not load.is_correction:
            has_changes = not all(map(mapping.is_full_load, self.listing.entries))
            is_late = has_changes and mapping.is_full_load(name) and self.topic.rule.strategy == "offset"
            hazards = [advice.describe_late_load(name)] if is_late else []
            if self.listing.is_emptied and not self.done:
                hazards.append(advice.describe_removed_files())
            return apply_policy(self.topic, {self._bind(hazard, load): 0 for hazard in hazards})
        return {}


def append_batch(
    topic: TopicContext, source: DirectorySettings, batch: Sequence[Load], listing: Listing
) -> Appended | None:
    """Append the files of a batch with their ledger entries. Return None if the directory has to be listed again."""
    files = [file for load in batch for file in load.delivery.files]

    def require_unchanged() -> None:
        for file in list_changed(files):
            raise Refused(
                f"{topic.name}: {file.path} changed while it was being read. The file was not appended.",
                fix="Write files under a name that starts with _ or ends in .tmp, rename them when complete, and"
                " run again.",
                name="SOURCE_CHANGED",
                source=str(source),
                file=file.name,
            )

    paths = [file.path for file in files]
    if source.sync:
        options = FileOptions.of(**source.files)
    else:
        options = FileOptions.of(**source.files, file_order="given", decode=source.decode)
    token = SourceToken.of(source.identity, listing.build_entries(batch), require_unchanged)
    parts = tuple(_describe_part(source, load, is_dated=records_times(topic.config)) for load in batch)
    token = replace(token, parts=parts, repeats_file=batch[0].completes is not None, day=batch[0].day)
    token = replace(token, may_be_dump=batch[0].may_be_dump)
    if batch[0].is_correction or batch[0].placement:
        placement = batch[0].placement
        if placement is not None:
            placement = placement._replace(hazard=locate_hazard(placement.hazard, paths[0]))
        token = replace(token, compared=ledger.CORRECTION, placement=placement)
    located = [FileInDirectory(path, source.directory) for path in paths]
    describe = describe_files(topic.log.live_name, source.directory, [load.delivery for load in batch])
    with read_in_few_tasks(topic.log.spark, paths):
        return try_append(
            topic,
            source.deliver(topic.log.live_name, located, describe, is_dump=bool(source.sync), may_split=len(batch) > 1),
            token,
            listing.epoch,
            files=options,
            mapping=_choose_mapping(source, files, listing.plan),
            sync=bool(source.sync),
        )


def _choose_mapping(source: DirectorySettings, files: Sequence[File], plan: Plan) -> RowMapping:
    """Let older files lack a column. The last file must have them all, or a misspelt one would be NULL in every row."""
    if source.older is None:
        return source.mapping
    has_last = source.pinned is None and plan.new[-1] in files
    if has_last or not source.older.names.issuperset(file.name for file in files):
        return source.mapping
    return replace(source.mapping, optional=source.older.columns)


def _describe_part(source: DirectorySettings, load: Load, *, is_dated: bool) -> ledger.InputPart:
    path = f"{source.directory.rstrip('/')}/{load.delivery.name}"
    return ledger.InputPart(path, read_dump_time([path], load.day) if is_dated else None)
