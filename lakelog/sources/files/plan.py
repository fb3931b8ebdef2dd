"""Decide which files of a directory load, and where each belongs in time.

`plan_loads` does no I/O of its own. It gets the listing and the ledger, and asks `Contents` for a file's digest only if
the name, the size and the modification time leave doubt.
"""

from __future__ import annotations

import functools
import itertools
import posixpath
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from lakelog.ingest.files.file_order import sort_paths
from lakelog.log.ledger import LedgerEntry, Placement
from lakelog.model.records import as_datetime
from lakelog.sources.files import advice, copies
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.deliveries import Delivery, Inventory, is_dump_of_date, take_inventory
from lakelog.sources.files.listing import File
from lakelog.sources.files.name_order import ARRIVAL, AUTO, MISTYPED_DAYS, MODIFIED, NameOrder, get_stem, strip_codec
from lakelog.sources.files.settings import DirectorySettings

# Some file systems have coarse modification times. Trust one only if the file was appended at least this much later.
MTIME_TOLERANCE_MS = 3000
# How the reasons for obsolete files begin. They are stored in the ledger.
COPY = "a copy of"
OUTDATED = "older than the dump"
REVERTED = "reverted"


@dataclass(frozen=True)
class Load:
    """A delivery to append.

    Attributes:
        is_correction: It takes the place of a reverted file.
        placement: The loaded files that it belongs before, if any.
        completes: The entry of the file's beginning, which was loaded before the rest arrived.
        is_first_reuse: It is the second delivery under its name.
        hazard: Why loading it is probably wrong.
    """

    delivery: Delivery
    is_correction: bool = False
    placement: Placement | None = None
    completes: LedgerEntry | None = None
    is_first_reuse: bool = False
    hazard: str = ""

    @property
    def is_ordinary(self) -> bool:
        """Whether it is simply the next file, and so can share an append."""
        return self == Load(self.delivery)


@dataclass
class Plan:
    """What to do with the files of a directory.

    Attributes:
        loads: What to append, in order.
        obsolete: The entries to write for copies and outdated dumps, so that they are not read again.
        revisions: The ledger revision of each new file whose name is not new.
        loaded: The appended files that are still there.
        passed_over: The names of files that are empty or still being written.
        waiting: Why each incomplete dump does not load yet.
        skipped: Why each other file does not load.
        warnings: Doubts about the place of a delivery that loads anyway, by its name.
    """

    loads: list[Load] = field(default_factory=list)
    obsolete: list[LedgerEntry] = field(default_factory=list)
    revisions: dict[str, int] = field(default_factory=dict)
    loaded: list[File] = field(default_factory=list)
    passed_over: list[str] = field(default_factory=list)
    waiting: dict[str, str] = field(default_factory=dict)
    skipped: dict[str, str] = field(default_factory=dict)
    warnings: dict[str, str] = field(default_factory=dict)

    @property
    def new(self) -> list[File]:
        """The files to append, in order."""
        return [file for load in self.loads for file in load.delivery.files]


def plan_loads(
    source: DirectorySettings,
    files: Sequence[File],
    entries: Mapping[str, LedgerEntry],
    contents: Contents,
    *,
    has_versions: bool = False,
    settings: str = "",
    find_copies: bool = True,
) -> Plan:
    """Compare a listing with the ledger.

    Args:
        has_versions: The topic's rows say which change is the newest, so a late file does no harm.
        settings: A digest of how files are read. A file that was set aside under another one is tried again.
        find_copies: Read new files to recognize their content. Otherwise a copy counts as a load.

    Raises:
        Refused: A loaded file was rewritten, and is not the next delivery under its name (SOURCE_FILE_CHANGED).
        InvalidRequest: Neither the names nor the modification times give the order of the new files.
    """
    inventory = take_inventory(source, files, entries)
    plan = Plan(passed_over=inventory.unfinished, skipped=inventory.skipped)
    unchanged = set()
    for file in (file for delivery in inventory.deliveries for file in delivery.files):
        entry = entries.get(file.name)
        if (
            entry is not None
            and not entry.reload
            and entry.settings in ("", settings)
            and _is_appended(file, entry, contents)
        ):
            unchanged.add(file.name)
            if entry.skipped:
                plan.skipped[entry.delivery] = entry.skipped
            else:
                plan.loaded.append(file)
            if entry.reverted:
                plan.skipped[entry.delivery] = REVERTED
    new = [delivery for delivery in inventory.deliveries if any(file.name not in unchanged for file in delivery.files)]
    if new:
        planner = _Planner(source, entries, contents, plan, new=new, unchanged=unchanged, has_versions=has_versions)
        planner.add_loads(inventory, find_copies=find_copies and not source.is_change_stream)
    return plan


def _is_appended(file: File, entry: LedgerEntry, contents: Contents) -> bool:
    """Return whether a file is the one in the ledger. It is read only if its size and mtime leave doubt."""
    is_settled = file.modified // 1_000_000 < entry.taken_ms - MTIME_TOLERANCE_MS
    if is_settled and (file.size, file.modified) == (entry.size, entry.modified):
        return True
    return file.size == entry.size and contents.hash(file) == entry.content


def _is_clearly_before(first_ns: int, second_ns: int) -> bool:
    return first_ns < second_ns - MTIME_TOLERANCE_MS * 1_000_000


class _Planner:
    """Adds the new and changed deliveries to a plan."""

    def __init__(
        self,
        source: DirectorySettings,
        entries: Mapping[str, LedgerEntry],
        contents: Contents,
        plan: Plan,
        *,
        new: Sequence[Delivery],
        unchanged: set[str],
        has_versions: bool,
    ) -> None:
        self.source = source
        self.entries = entries
        self.contents = contents
        self.plan = plan
        self.new = new
        self.unchanged = unchanged
        self.is_by_arrival = source.stated_order == ARRIVAL or source.is_change_stream
        self.needs_order = not self.is_by_arrival and bool(source.sync or source.stated_order or not has_versions)
        # Earlier releases wrote no setting for --order-by none, so such a source may rely on the order of arrival.
        self.only_warns = self.needs_order and not source.sync and source.file_order is None
        history = [revision for entry in entries.values() for revision in (*entry.earlier, entry)]
        # The ledger's times outlast a copy of the folder.
        times = {entry.delivery: entry.modified for entry in history} | {item.name: item.modified for item in new}
        self.order = NameOrder(times, source.stated_order)
        names = sort_paths(times) if self.only_warns else source.sort(times, self.order)
        self.rank = {name: index for index, name in enumerate(names)}
        self.mistyped = self.order.find_mistyped() if self.needs_order else set()
        self.history = sorted(history, key=lambda entry: (entry.taken_ms, entry.revision, self.rank[entry.delivery]))
        self.in_force = [entry for entry in self.history if not entry.skipped and not entry.reverted]
        self.is_before_any = self.order.compare_with([entry.delivery for entry in self.in_force])
        self.matches: dict[str, copies.Match] = {}

    def add_loads(self, inventory: Inventory, *, find_copies: bool) -> None:
        """Leave out what is outdated, a copy or incomplete, and give the rest its place."""
        may_ask = self.needs_order and not self.only_warns
        if may_ask and (ambiguity := self.order.find_ambiguity(delivery.name for delivery in self.new)):
            raise advice.build_order_error(*ambiguity)
        ready = []
        for delivery in self.new:
            self.plan.skipped.pop(delivery.name, None)
            for file in delivery.files:
                if entry := self.entries.get(file.name):
                    self.plan.revisions[file.name] = entry.revision + 1
            if newer := self._find_newer_dump(delivery):
                self._mark_obsolete(delivery, f"{OUTDATED} {newer}")
            elif delivery.has_parts and (reason := self._explain_wait(delivery, inventory.markers)):
                self.plan.waiting[delivery.name] = reason
            else:
                ready.append(delivery)
        ready = self._sort(self._drop_copies(ready) if find_copies else ready)
        if self.source.sync and find_copies:
            self._require_order_of_dumps(ready)
        if self.needs_order and find_copies:
            self._check_order(ready)
        self.plan.loads = [self._place_dump(item) if self.source.sync else self._place_changes(item) for item in ready]

    def _mark_obsolete(self, delivery: Delivery, reason: str) -> None:
        self.plan.skipped[delivery.name] = reason
        for file in delivery.files:
            if file.name not in self.unchanged:
                entry = self.contents.build_entry(file, delivery.name, self.plan.revisions.get(file.name, 0))
                self.plan.obsolete.append(replace(entry, skipped=reason))

    def _find_previous(self, name: str) -> LedgerEntry | None:
        """Return the last file of a name that was loaded, even if it was then reverted."""
        entry = self.entries.get(name)
        revisions = [*entry.earlier, entry] if entry else []
        return next((revision for revision in reversed(revisions) if not revision.skipped), None)

    def _list_newer(self, name: str) -> list[LedgerEntry]:
        """List the loaded files that are newer by their names."""
        if not self.is_before_any(name):
            return []
        newer = [entry for entry in self.in_force if self.order.precedes(name, entry.delivery)]
        return [entry for entry in newer if not self._is_mistyped(entry, name)]

    def _is_mistyped(self, entry: LedgerEntry, name: str) -> bool:
        """Return whether a loaded file is dated long after both its own arrival and the date in a new name."""
        day = self.order.get_day(entry.delivery)
        new_day = self.order.get_day(name)
        return bool(day and new_day and (day - max(new_day, as_datetime(entry.taken_ms).date())).days >= MISTYPED_DAYS)

    def _list_loaded_after(self, first: LedgerEntry) -> list[LedgerEntry]:
        """List the files that were loaded after an entry was written, except those that are older by their names."""
        after = itertools.takewhile(lambda entry: entry is not first, reversed(self.history))
        return [
            entry
            for entry in reversed(list(after))
            if not (entry.skipped or entry.reverted or self.order.precedes(entry.delivery, first.delivery))
            and entry.delivery != first.delivery
        ]

    def _has_grown(self, file: File, entry: LedgerEntry) -> bool:
        return file.size > entry.size and self.contents.hash_start(file, entry.size) == entry.content

    def _explain_wait(self, dump: Delivery, markers: Mapping[str, File | None]) -> str | None:
        """Say why a dump in parts is incomplete, or return None if it is whole."""
        parts = [entry for entry in self.entries.values() if entry.dump == dump.name]
        last_ms = max((entry.taken_ms for entry in parts), default=0)
        files = {strip_codec(file.name): file for file in dump.files}
        before = {strip_codec(entry.name): entry for entry in parts if entry.taken_ms == last_ms}
        gone = before.keys() - files.keys()
        is_kept = [files[name].modified == entry.modified for name, entry in before.items() if name not in gone]
        if gone and any(is_kept):
            return f"{min(gone)} is missing"
        if reason := self._explain_missing_parts(dump, markers.get(dump.name)):
            return reason
        if dump.name not in markers:
            return None
        marker = markers[dump.name]
        # The marker of a loaded dump says nothing about the one that overwrites it.
        is_overwritten = any(
            not (entry.skipped or entry.reverted) and (name in gone or self._is_rewritten(files[name], entry))
            for name, entry in before.items()
        )
        if marker is None or (
            is_overwritten
            and _is_clearly_before(marker.modified, dump.modified)
            and marker.modified // 1_000_000 <= last_ms
        ):
            return advice.describe_wait(self.source.done_file)
        return None

    def _explain_missing_parts(self, dump: Delivery, marker: File | None) -> str | None:
        """Say that a date has fewer parts than the one before, unless its size or a new marker shows it to be whole."""
        if not (self.source.done_file and is_dump_of_date(self.source, dump)):
            return None
        if marker and marker.modified >= dump.modified:
            return None
        earlier = [name for name in self._part_sizes if self.rank[name] < self.rank[dump.name]]
        if not earlier:
            return None
        previous = max(earlier, key=self.rank.__getitem__)
        sizes = self._part_sizes[previous].values()
        missing_bytes = sum(sizes) - sum(file.size for file in dump.files)
        if len(dump.files) >= len(sizes) or missing_bytes < min(sizes) / 2:
            return None
        return advice.describe_missing_parts(len(dump.files), previous, len(sizes))

    @functools.cached_property
    def _part_sizes(self) -> dict[str, dict[str, int]]:
        """The sizes of the files of each loaded or new delivery."""
        sizes: dict[str, dict[str, int]] = {}
        for entry in self.in_force:
            sizes.setdefault(entry.delivery, {})[entry.name] = entry.size
        return sizes | {item.name: {file.name: file.size for file in item.files} for item in self.new}

    def _is_rewritten(self, file: File, entry: LedgerEntry) -> bool:
        return file.name == entry.name and file.name not in self.unchanged and not self._has_grown(file, entry)

    def _find_newer_dump(self, dump: Delivery) -> str | None:
        """Name a loaded dump that certainly makes this one obsolete."""
        previous = self._find_previous(dump.name)
        if not self.source.sync or self.is_by_arrival or (previous and previous.reverted and not previous.unplaced):
            return None
        day = self.order.get_day(dump.name)
        entry = self.entries.get(dump.files[0].name)
        newer = self._list_newer(dump.name) if day or entry or self.source.stated_order else []
        if entry and (entry.reload or (entry.settings and not previous)) and dump.name not in self.order.positions:
            newer = self._list_loaded_after(entry)
        return newer[-1].delivery if newer else None

    def _list_reused(self, deliveries: Sequence[Delivery]) -> set[str]:
        """List the names that say nothing about time, as they are not new or have dated archive copies beside them."""
        dated = "".join(f"/{item.name}" for item in deliveries if self.order.get_day(item.name))
        return {
            delivery.name
            for delivery in deliveries
            if delivery.name not in self.order.positions
            and (self._find_previous(delivery.name) or f"/{get_stem(posixpath.basename(delivery.name))}" in dated)
        }

    def _sort(self, deliveries: Sequence[Delivery]) -> list[Delivery]:
        """Sort by name. A name that is reused or mistyped goes before the files that were clearly written after it."""
        reused = set() if self.source.is_change_stream else self._list_reused(deliveries)
        by_time = set(filter(self._find_previous, reused)) if self.only_warns else reused | self.mistyped
        by_name = sorted(deliveries, key=lambda delivery: self.rank[delivery.name])
        ordered = [delivery for delivery in by_name if delivery.name not in by_time]
        for delivery in (delivery for delivery in by_name if delivery.name in by_time):
            previous = self._find_previous(delivery.name)
            is_repair = previous and (previous.reverted or self._has_grown(delivery.files[0], previous))
            index = (
                0 if is_repair and not self.source.sync and not self._has_archive(delivery, ordered) else len(ordered)
            )
            while index and _is_clearly_before(delivery.modified, ordered[index - 1].modified):
                index -= 1
            ordered.insert(index, delivery)
        return ordered

    def _has_archive(self, delivery: Delivery, others: Sequence[Delivery]) -> bool:
        stem = get_stem(posixpath.basename(delivery.name))
        return any(posixpath.basename(other.name).startswith(stem) for other in others)

    def _drop_copies(self, deliveries: Sequence[Delivery]) -> list[Delivery]:
        """Mark the deliveries that only repeat another, and return the others."""
        originals = copies.Originals(
            [
                *(entry for entry in (*self.history, *self.plan.obsolete) if entry.skipped.startswith(OUTDATED)),
                *(entry for entry in self.history if not entry.skipped),
            ],
            [file for delivery in deliveries for file in delivery.files],
            present=[self.entries[name].key for name in self.unchanged],
            order=self.order,
            contents=self.contents,
            are_dumps=bool(self.source.sync),
        )
        reused = self._list_reused(deliveries)
        verdicts = (copies.MOVED,) if self.is_by_arrival or self.only_warns else (copies.MOVED, copies.RESENT)
        doubtful = (copies.UNCLEAR, copies.RESENT) if self.only_warns else (copies.UNCLEAR,)
        kept = []
        # Of two equal new files, the one that is named like most others is the original.
        for delivery in sorted(self._sort(deliveries), key=lambda item: -self.order.count_series(item.name)):
            files = [file for file in delivery.files if file.name not in self.unchanged]
            is_rewritten = delivery.name in reused or any(self._find_previous(file.name) for file in files)
            matches = {file: match for file in files if not is_rewritten and (match := originals.match(file, delivery))}
            if len(matches) == len(files) and all(match.verdict in verdicts for match in matches.values()):
                self._mark_obsolete(delivery, f"{COPY} {matches[files[0]].original.delivery}")
                continue
            if not self.source.stated_order:
                self.matches |= {file.name: match for file, match in matches.items() if match.verdict in doubtful}
            originals.add(delivery)
            kept.append(delivery)
        return kept

    def _require_order_of_dumps(self, dumps: Sequence[Delivery]) -> None:
        """Ask if the last dump is only last in the alphabet, as tuesday.csv is beside a newer friday.csv."""
        for dump in dumps[:-1] if not self.source.stated_order else ():
            last = dumps[-1]
            if not self.order.precedes(dump.name, last.name) and _is_clearly_before(last.modified, dump.modified):
                raise advice.build_order_error(dump.name, last.name, ())

    def _check_order(self, deliveries: Sequence[Delivery]) -> None:
        """Ask if doubtful names of changes contradict the modification times, or warn if the order is settled."""
        times = {delivery.name: delivery.modified for delivery in deliveries}
        for name in self.mistyped.intersection(times):
            self.plan.warnings[name] = advice.describe_mistyped_date(name, is_placed=not self.only_warns)
        if self.source.sync:
            return
        for first, second in self.order.list_doubtful_pairs(times):
            if _is_clearly_before(times[second], times[first]):
                if self.source.file_order == AUTO:
                    raise advice.build_order_error(first, second, ())
                self.plan.warnings[second] = advice.describe_doubtful_order(second, first)
        if self.only_warns:
            likely = {name: index for index, name in enumerate(self.order.sort(times))}
            for first, second in itertools.pairwise(itertools.filterfalse(self._find_previous, times)):
                if likely[second] < likely[first]:
                    self.plan.warnings[second] = advice.describe_arrival(second, f"seems older than {first}")

    def _warn_of_arrival(self, name: str, later: Sequence[LedgerEntry], match: copies.Match | None) -> None:
        """Warn of a file that is late, or that repeats one which others may have followed."""
        if later:
            self.plan.warnings[name] = advice.describe_arrival(name, f"arrived after {later[0].name}")
        elif match and not match.original.is_empty:
            is_overtaken = match.original.taken_ms and self._list_loaded_after(match.original)
            if is_overtaken or match.verdict == copies.RESENT:
                self.plan.warnings[name] = advice.describe_arrival(name, f"has the content of {match.original.name}")

    def _place_dump(self, dump: Delivery) -> Load:
        """Load a dump as the newest, with a hazard if there are signs that it is not."""
        previous = self._find_previous(dump.name)
        if previous and previous.reverted and (not self._is_reused(previous) or self._list_newer(dump.name)):
            return Load(dump, is_correction=not previous.unplaced)
        if self.source.stated_order in (ARRIVAL, MODIFIED) or not self.in_force:
            return Load(dump)
        if previous and not self._is_next_under_name(previous):
            raise self._build_changed_error(dump.files[0], previous)
        last = self.in_force[-1]
        if (match := self.matches.get(dump.name)) and match.original.content != last.content:
            return Load(dump, hazard=advice.describe_equal_dump(dump.name, match.original.name))
        is_unordered = last.delivery != dump.name and not self.order.precedes(last.delivery, dump.name)
        is_older = dump.modified < last.modified if last.revision else _is_clearly_before(dump.modified, last.modified)
        newer = [] if self.order.get_day(dump.name) else self._list_newer(dump.name)
        if newer or (is_unordered and is_older):
            return Load(
                dump, hazard=advice.describe_late_dump(dump.name, (newer or [last])[-1].delivery, by_name=bool(newer))
            )
        return Load(dump)

    def _is_reused(self, entry: LedgerEntry) -> bool:
        """Return whether an entry's name has had an earlier delivery that stands."""
        earlier = self.entries[entry.name].earlier
        return any(other.revision < entry.revision and not (other.skipped or other.reverted) for other in earlier)

    def _is_next_under_name(self, previous: LedgerEntry) -> bool:
        """Return whether new content under a name is the next delivery, as opposed to an edit of an old one."""
        if self.source.stated_order in (ARRIVAL, MODIFIED):
            return True
        if previous.name in self.order.positions:
            return bool(self.source.sync)
        later = self._list_loaded_after(previous)
        return self._is_reused(previous) or self.unchanged.isdisjoint(entry.name for entry in later)

    def _place_changes(self, delivery: Delivery) -> Load:
        """Find the place of a file of changes: the end, or before files that were loaded ahead of it."""
        file = delivery.files[0]
        entry = self.entries.get(file.name)
        previous = self._find_previous(file.name)
        is_ordered = file.name in self.order.positions or self.source.stated_order == MODIFIED
        if previous is None:
            if entry and entry.settings:
                first = (*entry.earlier, entry)[0]
                later = self._list_newer(file.name) if is_ordered else self._list_loaded_after(first)
                return self._put_before(delivery, later, is_certain=True)
            later = self._list_newer(file.name) if self.needs_order else []
            match = self.matches.get(file.name) if self.needs_order and not later else None
            if self.only_warns:
                self._warn_of_arrival(file.name, later, match)
                return Load(delivery)
            if match and match.original.taken_ms and not match.original.is_empty:
                keys = tuple(other.key for other in self._list_loaded_after(match.original))
                doubt = advice.describe_equal_changes(file.name, match.original.name)
                return Load(delivery, placement=Placement(keys, doubt, is_certain=False) if keys else None)
            return self._put_before(delivery, later, is_certain=False)
        if previous.reverted:
            is_correction = is_ordered or previous.reload or not self._is_reused(previous)
            if is_correction and previous.unplaced:
                later = self._list_newer(file.name) if is_ordered else self._list_loaded_after(previous)
                return self._put_before(delivery, later, is_certain=True)
            return Load(delivery, is_correction=is_correction)
        if self.source.is_change_stream:
            raise self._build_changed_error(file, previous)
        has_grown = self._has_grown(file, previous)
        if has_grown or (previous.is_empty and is_ordered):
            later = self._list_newer(file.name) if is_ordered else self._list_loaded_after(previous)
            load = self._put_before(delivery, later, is_certain=is_ordered or self.order.is_random)
            return replace(load, completes=previous if has_grown else None)
        if self._is_next_under_name(previous) and not (self.order.is_random and not self.source.stated_order):
            return Load(delivery, is_first_reuse=not self._is_reused(previous))
        if previous.is_empty:
            return self._put_before(delivery, self._list_loaded_after(previous), is_certain=True)
        raise self._build_changed_error(file, previous)

    def _put_before(self, delivery: Delivery, later: Sequence[LedgerEntry], *, is_certain: bool) -> Load:
        if not later or self.is_by_arrival:
            return Load(delivery)
        is_certain = is_certain or self.source.stated_order is not None
        later = sorted(later, key=lambda entry: self.rank[entry.delivery])
        hazard = advice.describe_late_changes(delivery.name, later[0].name, is_certain=is_certain)
        return Load(delivery, placement=Placement(tuple(entry.key for entry in later), hazard, is_certain))

    def _build_changed_error(self, file: File, previous: LedgerEntry) -> Exception:
        return advice.build_changed_error(self.source, file, previous, self.contents.hash(file))
