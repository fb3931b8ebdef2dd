"""Find the overwrites of a Delta source that may rely on the records of a revert.

An overwrite of a table of events loads only the rows that the table did not have. If it corrected a bad batch, the good
rows of that batch are in the log only once, as part of the bad load. The log does not say which rows those are.
"""

from __future__ import annotations

from lakelog.log.source_positions import TableVersion
from lakelog.model.acceptance import Binding
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import SHARED_ROWS
from lakelog.recovery.revert.target import Target

# The number of versions that a warning names.
MAX_NAMED = 5


def find_later_overwrites(target: Target) -> list[Hazard]:
    """Return a hazard for each table whose overwrite, after a reverted version, was loaded only in part."""
    appends = target.appends
    records = {load.id: load.records for load in appends.list_loads()}
    reverted = {part.batch for part in target.ranges}
    entries = [entry for entry in appends.entries if isinstance(entry.position, TableVersion)]
    overwrites: dict[str, list[str]] = {}
    for entry in sorted(entries, key=lambda entry: TableVersion.of(entry).version):
        position = TableVersion.of(entry)
        if entry.batch in reverted:
            overwrites.setdefault(entry.source, [])
        elif entry.source in overwrites and records.get(entry.batch, 0) < position.written:
            overwrites[entry.source].append(f"version {position.version}")
    hazards = []
    for source, versions in overwrites.items():
        if versions:
            hazard = Hazard(
                f"The {source} was overwritten after the reverted load, in {', '.join(versions[:MAX_NAMED])}. Rows that"
                " an overwrite repeats are not loaded again, so the revert also removes the rows that a corrected batch"
                " shares with the reverted one. If those rows should stay, append them to that table again.",
                kind=SHARED_ROWS,
                fix="Do that first, then accept the revert, and repeat it.",
                binding=Binding(" ".join([source, *sorted(reverted)])),
            )
            hazards.append(hazard)
    return hazards
