"""The steps of planning that dumps and changes share: sorting, finding copies, and consulting the ledger."""

from __future__ import annotations

import functools
import itertools
import posixpath
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from lakelog.log.ledger import LedgerEntry, Placement
from lakelog.model.hazards import Hazard
from lakelog.model.records import as_datetime
from lakelog.sources.files import advice, copies
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.deliveries import Delivery, Inventory
from lakelog.sources.files.listing import File
from lakelog.sources.files.name_order import ARRIVAL, MISTYPED_DAYS, MODIFIED, NameOrder, get_stem
from lakelog.sources.files.plan import COPY, MTIME_TOLERANCE_MS, OUTDATED, REVERTED_COPY, Load, Plan
from lakelog.sources.files.planning.policy import Policy
from lakelog.sources.files.settings import DirectorySettings


def is_clearly_before(first_ns: int, second_ns: int) -> bool:
    """Compare two modification times, allowing for coarse clocks."""
    return first_ns < second_ns - MTIME_TOLERANCE_MS * 1_000_000


class Planner(ABC):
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
        policy: Policy,
        read_withdrawn: Callable[[], Mapping[str, int]],
        now_ns: int,
    ) -> None:
        self.source = source
        self.entries = entries
        self.contents = contents
        self.plan = plan
        self.new = new
        self.unchanged = unchanged
        self.policy = policy
        self.now_ns = now_ns
        self.read_withdrawn = functools.cache(read_withdrawn)
        history = [revision for entry in entries.values() for revision in (*entry.earlier, entry)]
        # The ledger's times outlast a copy of the folder.
        times = {entry.delivery: entry.modified for entry in history} | {item.name: item.modified for item in new}
        self.order = NameOrder(times, source.stated_order)
        self.rank = {name: index for index, name in enumerate(source.sort(times, self.order))}
        self.mistyped = self.order.find_mistyped() if self.policy is Policy.STRICT else set()
        self.history = sorted(history, key=lambda entry: (entry.taken_ms, entry.revision, self.rank[entry.delivery]))
        self.in_force = [entry for entry in self.history if not entry.skipped and not entry.reverted]
        self.is_before_any = self.order.compare_with([entry.delivery for entry in self.in_force])
        self.matches: dict[str, copies.Match] = {}
        # The originals of the files that were sent again, and that load because the last file to arrive wins.
        self.resent: dict[str, LedgerEntry] = {}
        # The other place that a delivery may have, by its name.
        self.doubts: dict[str, Placement] = {}
        # Why loading a delivery is probably wrong in any place, by its name.
        self.hazards: dict[str, Hazard] = {}

    def add_loads(self, inventory: Inventory, *, find_copies: bool, reverted: copies.RevertedContents) -> None:
        """Add a load to the plan for each new delivery that is not outdated, incomplete or a copy."""
        if self.policy is Policy.STRICT and (
            ambiguity := self.order.find_ambiguity(delivery.name for delivery in self.new)
        ):
            raise advice.build_order_error(*ambiguity)
        ready = []
        for delivery in self.new:
            self.plan.skipped.pop(delivery.name, None)
            for file in delivery.files:
                if entry := self.entries.get(file.name):
                    self.plan.revisions[file.name] = entry.revision + 1
            if self._hold_back(delivery, inventory):
                continue
            is_reloaded = any(file.name in self.entries and self.entries[file.name].reload for file in delivery.files)
            if not is_reloaded and (original := reverted.find_original(delivery)):
                self._mark_obsolete(delivery, f"{REVERTED_COPY} {original}")
            else:
                ready.append(delivery)
        if find_copies:
            ready = self._drop_copies(ready)
        ready = self._sort(ready)
        if find_copies:
            self._check_order(ready)
        for delivery in ready:
            load = self._place(delivery)
            hazard = self.hazards.get(delivery.name, load.hazard)
            self.plan.loads.append(replace(load, hazard=hazard, day=self.order.get_day(delivery.name)))

    def question_overtaken_files(self, describe: Callable[[str, str], Hazard]) -> None:
        """Make each late file, and each copy of an old one, stop if it overwrites a key of a later file.

        ``describe`` takes the names of both files.
        """
        for index, load in enumerate(self.plan.loads):
            if load.placement or load.is_correction:
                continue
            name = load.delivery.name
            later = self._list_newer(name)
            if self.source.is_change_stream:
                later = [entry for entry in later if not self.order.are_parallel(name, entry.delivery)]
            if not later and name in self.resent and self.resent[name].taken_ms:
                later = self._list_loaded_after(self.resent[name])
            if later:
                hazard = describe(name, later[-1].delivery)
                placement = Placement(tuple(entry.key for entry in later), hazard, is_certain=False)
                self.plan.loads[index] = replace(load, placement=placement)

    def warn_of_overtaken_files(self) -> None:
        """Warn of each planned load that goes at the end, although a file with a newer name has been loaded."""
        for load in self.plan.loads:
            name = load.delivery.name
            if not (load.placement or load.is_correction) and (newer := self._list_newer(name)):
                self.plan.warnings.setdefault(name, advice.describe_overtaken(name, newer[-1].delivery))

    def _hold_back(self, delivery: Delivery, inventory: Inventory) -> bool:
        """Record why a delivery does not load now, and return whether that is so."""
        return False

    def _goes_first(self, delivery: Delivery, others: Sequence[Delivery]) -> bool:
        """Return whether a delivery whose name says nothing about time loads before the others."""
        return False

    @abstractmethod
    def _check_order(self, deliveries: Sequence[Delivery]) -> None:
        """Raise an error, or remember a doubt for `_place`, if the order of the sorted deliveries is uncertain."""

    @abstractmethod
    def _place(self, delivery: Delivery, /) -> Load:
        """Decide where a new delivery belongs in the order of the loaded deliveries."""

    def _sort(self, deliveries: Sequence[Delivery]) -> list[Delivery]:
        """Sort by name. A name that is reused or mistyped goes before the files that were clearly written after it."""
        reused = set() if self.source.is_change_stream else self._list_reused(deliveries)
        by_time = reused | self.mistyped
        by_name = sorted(deliveries, key=lambda delivery: self.rank[delivery.name])
        ordered = [delivery for delivery in by_name if delivery.name not in by_time]
        for delivery in (delivery for delivery in by_name if delivery.name in by_time):
            index = 0 if self._goes_first(delivery, ordered) else len(ordered)
            while index and is_clearly_before(delivery.modified, ordered[index - 1].modified):
                index -= 1
            ordered.insert(index, delivery)
        return ordered

    def _list_reused(self, deliveries: Sequence[Delivery]) -> set[str]:
        """List the names that say nothing about time, as they are not new or have dated archive copies beside them."""
        dated = "".join(f"/{item.name}" for item in deliveries if self.order.get_day(item.name))
        return {
            delivery.name
            for delivery in deliveries
            if delivery.name not in self.order.positions
            and (self._find_previous(delivery.name) or f"/{get_stem(posixpath.basename(delivery.name))}" in dated)
        }

    def _drop_copies(self, deliveries: Sequence[Delivery]) -> list[Delivery]:
        """Mark each delivery that is a copy of an earlier delivery as skipped, and return the remaining deliveries."""
        names = {delivery.name for delivery in deliveries}
        outdated = [entry for entry in (*self.history, *self.plan.obsolete) if entry.skipped.startswith(OUTDATED)]
        originals = copies.Originals(
            [
                # A dump that is no longer outdated is no copy of itself.
                *(entry for entry in outdated if entry.delivery not in names),
                *(entry for entry in self.history if not entry.skipped),
            ],
            [file for delivery in deliveries for file in delivery.files],
            present=[self.entries[name].key for name in self.unchanged],
            order=self.order,
            contents=self.contents,
            are_dumps=bool(self.source.sync),
        )
        reused = self._list_reused(deliveries)
        verdicts = (copies.MOVED,) if self.policy is Policy.ARRIVAL else (copies.MOVED, copies.RESENT)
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
                self.matches |= {file.name: match for file, match in matches.items() if match.verdict == copies.UNCLEAR}
            self.resent |= {
                file.name: match.original for file, match in matches.items() if match.verdict == copies.RESENT
            }
            originals.add(delivery)
            kept.append(delivery)
        return kept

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
        """List the files that were loaded after ``first``, except files whose names show that they are older."""
        after = itertools.takewhile(lambda entry: entry is not first, reversed(self.history))
        return [
            entry
            for entry in reversed(list(after))
            if not (entry.skipped or entry.reverted or self.order.precedes(entry.delivery, first.delivery))
            and entry.delivery != first.delivery
        ]

    def _has_grown(self, file: File, entry: LedgerEntry) -> bool:
        return file.size > entry.size and self.contents.hash_start(file, entry.size) == entry.content

    def _is_reused(self, entry: LedgerEntry) -> bool:
        """Return whether an entry's name has had an earlier delivery that stands."""
        earlier = self.entries[entry.name].earlier
        return any(other.revision < entry.revision and not (other.skipped or other.reverted) for other in earlier)

    def _is_next_under_name(self, previous: LedgerEntry) -> bool:
        """Return whether new content under a loaded name is the next delivery, rather than an edit of the old file."""
        if self.source.stated_order in (ARRIVAL, MODIFIED):
            return True
        if previous.name in self.order.positions:
            return bool(self.source.sync)
        later = self._list_loaded_after(previous)
        return self._is_reused(previous) or self.unchanged.isdisjoint(entry.name for entry in later)

    def _build_changed_error(self, file: File, previous: LedgerEntry) -> Exception:
        return advice.build_changed_error(self.source, file, previous, self.contents.hash(file))
