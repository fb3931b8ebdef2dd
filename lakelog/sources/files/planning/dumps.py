"""Plan full dumps. A dump loads only if it is complete and no newer dump has been loaded."""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence

from lakelog.log.ledger import LedgerEntry
from lakelog.sources.files import advice
from lakelog.sources.files.deliveries import Delivery, Inventory, is_dump_of_date
from lakelog.sources.files.listing import File
from lakelog.sources.files.name_order import ARRIVAL, MODIFIED, strip_codec
from lakelog.sources.files.plan import OUTDATED, Load, is_overdue
from lakelog.sources.files.planning.planner import Planner, is_clearly_before
from lakelog.sources.files.planning.policy import Policy


class DumpPlanner(Planner):
    """Plans a source with ``sync``."""

    def _hold_back(self, delivery: Delivery, inventory: Inventory) -> bool:
        if newer := self._find_newer_dump(delivery):
            self._mark_obsolete(delivery, f"{OUTDATED} {newer}")
            return True
        wait = self._explain_wait(delivery, inventory.markers) if delivery.has_parts else None
        if wait is None:
            return False
        if is_overdue(delivery.modified, self.now_ns) and not self._has_successor(delivery):
            self.hazards[delivery.name] = advice.describe_incomplete_dump(delivery.name, wait)
            return False
        self.plan.waiting[delivery.name] = str(wait)
        return True

    def _has_successor(self, dump: Delivery) -> bool:
        """Return whether a later dump has arrived, so that this one no longer decides any row."""
        times = {item.delivery: item.modified for item in self.in_force}
        times |= {item.name: item.modified for item in self.new}
        return any(
            self.order.precedes(dump.name, name)
            or (is_clearly_before(dump.modified, modified) and not self.order.precedes(name, dump.name))
            for name, modified in times.items()
        )

    def _find_newer_dump(self, dump: Delivery) -> str | None:
        """Name a loaded dump that is certainly newer than ``dump``, and so makes it obsolete."""
        previous = self._find_previous(dump.name)
        if self.policy is Policy.ARRIVAL or (previous and previous.reverted and not previous.unplaced):
            return None
        day = self.order.get_day(dump.name)
        entry = self.entries.get(dump.files[0].name)
        newer = self._list_newer(dump.name) if day or entry or self.source.stated_order else []
        if entry and (entry.reload or (entry.settings and not previous)) and dump.name not in self.order.positions:
            newer = self._list_loaded_after(entry)
        return newer[-1].delivery if newer else None

    def _explain_wait(self, dump: Delivery, markers: Mapping[str, File | None]) -> advice.Wait | None:
        """Say why a dump in parts is incomplete, or return None if it is whole."""
        parts = [entry for entry in self.entries.values() if entry.dump == dump.name]
        last_ms = max((entry.taken_ms for entry in parts), default=0)
        files = {strip_codec(file.name): file for file in dump.files}
        before = {strip_codec(entry.name): entry for entry in parts if entry.taken_ms == last_ms}
        gone = before.keys() - files.keys()
        is_kept = [files[name].modified == entry.modified for name, entry in before.items() if name not in gone]
        if gone and any(is_kept):
            return advice.Wait(f"{min(gone)} is missing")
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
            and is_clearly_before(marker.modified, dump.modified)
            and marker.modified // 1_000_000 <= last_ms
        ):
            return advice.describe_wait(self.source.done_file)
        return None

    def _explain_missing_parts(self, dump: Delivery, marker: File | None) -> advice.Wait | None:
        """Explain why a dump waits if it has fewer parts than the previous dump.

        The dump counts as complete anyway if it has nearly as many bytes, or if a marker followed its parts.
        """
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

    def _check_order(self, deliveries: Sequence[Delivery]) -> None:
        """Ask if the last dump is only last in the alphabet, as tuesday.csv is beside a newer friday.csv."""
        # Only the last dump decides the rows.
        if deliveries and (name := deliveries[-1].name) in self.mistyped:
            self.hazards[name] = advice.describe_mistyped_date(name)
        if self.source.stated_order:
            return
        for dump in deliveries[:-1]:
            last = deliveries[-1]
            if not self.order.precedes(dump.name, last.name) and is_clearly_before(last.modified, dump.modified):
                raise advice.build_order_error(dump.name, last.name, ())

    def _place(self, dump: Delivery) -> Load:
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
        is_older = dump.modified < last.modified if last.revision else is_clearly_before(dump.modified, last.modified)
        newer = [] if self.order.get_day(dump.name) else self._list_newer(dump.name)
        if newer or (is_unordered and is_older):
            return Load(
                dump, hazard=advice.describe_late_dump(dump.name, (newer or [last])[-1].delivery, by_name=bool(newer))
            )
        return Load(dump)
