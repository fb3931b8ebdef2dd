"""Plan files of changes. Each one loads, at the end or before files that were loaded ahead of it."""

from __future__ import annotations

import posixpath
from collections.abc import Sequence
from dataclasses import replace

from lakelog.log.ledger import LedgerEntry, Placement
from lakelog.log.stored_rows import build_entry_key
from lakelog.sources.files import advice
from lakelog.sources.files.deliveries import Delivery
from lakelog.sources.files.name_order import MODIFIED, get_stem
from lakelog.sources.files.plan import Load
from lakelog.sources.files.planning.planner import Planner, is_clearly_before
from lakelog.sources.files.planning.policy import Policy


class ChangePlanner(Planner):
    """Plans a source without ``sync``."""

    def _goes_first(self, delivery: Delivery, others: Sequence[Delivery]) -> bool:
        previous = self._find_previous(delivery.name)
        is_repair = previous is not None and (previous.reverted or self._has_grown(delivery.files[0], previous))
        return is_repair and not self._has_archive(delivery, others)

    def _has_archive(self, delivery: Delivery, others: Sequence[Delivery]) -> bool:
        stem = get_stem(posixpath.basename(delivery.name))
        return any(posixpath.basename(other.name).startswith(stem) for other in others)

    def _check_order(self, deliveries: Sequence[Delivery]) -> None:
        """Find the files whose names contradict their modification times. They stop if they overwrite another's key."""
        if self.policy is not Policy.STRICT:
            return
        times = {delivery.name: delivery.modified for delivery in deliveries}
        keys = {name: build_entry_key(name, self.plan.revisions.get(name, 0)) for name in times}
        for first, second in self.order.list_doubtful_pairs(times):
            if is_clearly_before(times[second], times[first]):
                hazard = advice.describe_doubtful_order(second, first)
                self.doubts[second] = Placement((keys[first],), hazard, is_certain=False)
        for low, high in self.order.list_restarts(times):
            later = tuple(keys[name] for name in low)
            for name in high:
                self.doubts[name] = Placement(later, advice.describe_doubtful_order(name, low[0]), is_certain=False)
        earlier = [entry.key for entry in self.in_force]
        for name, key in keys.items():
            if name in self.mistyped and earlier:
                self.doubts[name] = Placement(tuple(earlier), advice.describe_mistyped_date(name), is_certain=False)
            earlier.append(key)

    def _place(self, delivery: Delivery) -> Load:
        """Place a file as a correction, a rewrite, a retry or a new file, by the ledger's entry for its name."""
        name = delivery.files[0].name
        entry = self.entries.get(name)
        previous = self._find_previous(name)
        if previous and previous.reverted:
            return self._place_correction(delivery, previous)
        if previous:
            return self._place_rewritten(delivery, previous)
        if entry and entry.settings:
            # It was set aside, and keeps the place of its first attempt.
            first = (*entry.earlier, entry)[0]
            return self._put_before(delivery, self._list_later(first), is_certain=True)
        return self._place_new(delivery)

    def _place_new(self, delivery: Delivery) -> Load:
        name = delivery.files[0].name
        if successors := self._list_successors(name):
            return self._insert_before(delivery, successors, is_certain=True)
        if self.policy is Policy.ARRIVAL:
            return Load(delivery)
        if later := self._list_newer(name):
            is_dated = all(self.order.get_day(other) for other in (name, *(entry.delivery for entry in later)))
            return self._insert_before(delivery, later, is_certain=is_dated)
        match = self.matches.get(name)
        if match and match.original.taken_ms and not match.original.is_empty:
            since = [*self._list_loaded_after(match.original), *self._list_newer(match.original.delivery)]
            since.sort(key=lambda entry: self.rank[entry.delivery])
            keys = tuple(dict.fromkeys(other.key for other in since))
            doubt = advice.describe_equal_changes(name, match.original.name)
            # Rows that repeat their versions too are a redelivery.
            placement = Placement(keys, doubt, is_certain=self.policy is Policy.VERSIONS)
            return Load(delivery, placement=placement if keys else None)
        return Load(delivery, placement=self.doubts.get(name))

    def _list_successors(self, name: str) -> list[LedgerEntry]:
        """If a restore removed a file of this name, list the newer files that were loaded after it."""
        if self.source.is_change_stream:
            return []
        newer = self._list_newer(name)
        if not newer or (taken_ms := self.read_withdrawn().get(name)) is None:
            return []
        if self.policy is not Policy.ARRIVAL:
            return newer
        return [entry for entry in newer if entry.taken_ms >= taken_ms]

    def _place_correction(self, delivery: Delivery, reverted: LedgerEntry) -> Load:
        is_correction = self._is_ordered(reverted.name) or reverted.reload or not self._is_reused(reverted)
        if is_correction and reverted.unplaced:
            later = self._list_later(reverted)
            if not self._is_ordered(reverted.name):
                # After a restore, older files have been loaded again too.
                later = [entry for entry in later if not is_clearly_before(entry.modified, reverted.modified)]
            return self._insert_before(delivery, later, is_certain=True)
        return Load(delivery, is_correction=is_correction)

    def _place_rewritten(self, delivery: Delivery, previous: LedgerEntry) -> Load:
        file = delivery.files[0]
        is_ordered = self._is_ordered(file.name)
        if self.source.is_change_stream:
            raise self._build_changed_error(file, previous)
        has_grown = self._has_grown(file, previous)
        if has_grown or (previous.is_empty and is_ordered):
            later = self._list_later(previous)
            load = self._put_before(delivery, later, is_certain=is_ordered or self.order.is_random)
            return replace(load, completes=previous if has_grown else None)
        if self._is_next_under_name(previous) and not (self.order.is_random and not self.source.stated_order):
            is_first_reuse = not self._is_reused(previous)
            if is_first_reuse and self.policy is Policy.ARRIVAL and (newer := self._list_newer(file.name)):
                self.plan.warnings[file.name] = advice.describe_edit(file.name, newer[-1].name)
            return Load(delivery, is_first_reuse=is_first_reuse)
        if previous.is_empty:
            return self._put_before(delivery, self._list_loaded_after(previous), is_certain=True)
        raise self._build_changed_error(file, previous)

    def _is_ordered(self, name: str) -> bool:
        return name in self.order.positions or self.source.stated_order == MODIFIED

    def _list_later(self, entry: LedgerEntry) -> list[LedgerEntry]:
        """List the loaded files that belong after an entry: by its name if that has an order, or else by arrival."""
        if self._is_ordered(entry.name):
            return self._list_newer(entry.name)
        return self._list_loaded_after(entry)

    def _put_before(self, delivery: Delivery, later: Sequence[LedgerEntry], *, is_certain: bool) -> Load:
        """Place a late file, unless the last file to arrive is the newest."""
        if self.policy is Policy.ARRIVAL:
            return Load(delivery)
        return self._insert_before(delivery, later, is_certain=is_certain)

    def _insert_before(self, delivery: Delivery, later: Sequence[LedgerEntry], *, is_certain: bool) -> Load:
        if not later:
            return Load(delivery)
        is_certain = is_certain or self.source.stated_order is not None or self.policy is Policy.VERSIONS
        later = sorted(later, key=lambda entry: self.rank[entry.delivery])
        hazard = advice.describe_late_changes(delivery.name, later[0].name, is_certain=is_certain)
        return Load(delivery, placement=Placement(tuple(entry.key for entry in later), hazard, is_certain))
