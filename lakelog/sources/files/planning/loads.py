"""Compare a directory's listing with its ledger.

`plan_loads` does no I/O of its own. It gets the listing and the ledger, and asks `Contents` for a file's digest only if
the name, the size and the modification time leave doubt.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from lakelog.log.ledger import LedgerEntry
from lakelog.sources.files import advice
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.copies import RevertedContents
from lakelog.sources.files.deliveries import take_inventory
from lakelog.sources.files.listing import File
from lakelog.sources.files.name_order import ARRIVAL
from lakelog.sources.files.plan import (
    IN_SUBFOLDER,
    MTIME_TOLERANCE_MS,
    OUTDATED,
    REVERTED,
    REVERTED_COPY,
    Plan,
    is_overdue,
)
from lakelog.sources.files.planning.changes import ChangePlanner
from lakelog.sources.files.planning.dumps import DumpPlanner
from lakelog.sources.files.planning.policy import resolve_policy
from lakelog.sources.files.settings import DirectorySettings


def plan_loads(
    source: DirectorySettings,
    files: Sequence[File],
    entries: Mapping[str, LedgerEntry],
    contents: Contents,
    *,
    has_versions: bool = False,
    doubts_arrival: bool = False,
    settings: str = "",
    find_copies: bool = True,
    read_withdrawn: Callable[[], Mapping[str, int]] = dict,
    now_ns: int = 0,
) -> Plan:
    """Compare a listing with the ledger.

    Args:
        has_versions: The topic's rows say which change is the newest, so the order of files only breaks ties.
        doubts_arrival: The user may not have chosen an order of arrival, so it must not let old rows return.
        settings: A digest of how files are read. A file that was set aside under another one is tried again.
        find_copies: Read new files to recognize their content. Otherwise a copy counts as a load.
        read_withdrawn: Returns when each file that a restore removed was first loaded. Called only for a late file.
        now_ns: The time, by which a dump that waits for its parts becomes a hazard. By default, it keeps waiting.

    Raises:
        Refused: A loaded file was rewritten, and is not the next delivery under its name (SOURCE_FILE_CHANGED).
        InvalidRequest: Neither the names nor the modification times give the order of the new files.
    """
    inventory = take_inventory(source, files, entries)
    plan = Plan(passed_over=inventory.unfinished, skipped=inventory.skipped)
    unchanged = set()
    # Only a source that has become recursive lists the files that it had skipped in subfolders.
    void_reasons = {*_list_void_reasons(entries), IN_SUBFOLDER}
    history = [revision for entry in entries.values() for revision in (*entry.earlier, entry)]
    reverted = RevertedContents(sorted(history, key=lambda entry: (entry.taken_ms, entry.revision)), contents)
    plan.reverted_copies = {f"{REVERTED_COPY} {name}": name for name in reverted.deliveries}
    for reason in {entry.skipped for entry in history}:
        # A copy is judged again once the revert of its original is undone, or that file is to be reloaded.
        if reason.startswith(REVERTED_COPY) and reason not in plan.reverted_copies:
            void_reasons.add(reason)
    for file in (file for delivery in inventory.deliveries for file in delivery.files):
        entry = entries.get(file.name)
        if (
            entry is not None
            and not entry.reload
            and entry.skipped not in void_reasons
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
        # The upload of one large part can take longer than the others may wait.
        unfinished = set(inventory.unfinished)
        if not all(is_overdue(file.modified, now_ns) for file in files if file.name in unfinished):
            now_ns = 0
        policy = resolve_policy(source, has_versions=has_versions)
        create_planner = DumpPlanner if source.sync else ChangePlanner
        planner = create_planner(
            source,
            entries,
            contents,
            plan,
            new=new,
            unchanged=unchanged,
            policy=policy,
            read_withdrawn=read_withdrawn,
            now_ns=now_ns,
        )
        planner.add_loads(inventory, find_copies=find_copies and not source.is_change_stream, reverted=reverted)
        if not (source.sync or has_versions):
            if source.is_change_stream:
                planner.question_overtaken_files(advice.describe_late_messages)
            elif source.stated_order == ARRIVAL and doubts_arrival:
                planner.question_overtaken_files(advice.describe_guessed_arrival)
        # Record versions protect newer rows from a late file of changes, but not from a dump, which deletes by absence.
        if source.stated_order == ARRIVAL and (source.sync or not has_versions):
            planner.warn_of_overtaken_files()
    return plan


def _list_void_reasons(entries: Mapping[str, LedgerEntry]) -> set[str]:
    """List the reasons to skip a dump that no longer hold, because the newer dump was reverted."""
    loaded = [item for entry in entries.values() for item in (*entry.earlier, entry) if not item.skipped]
    standing = {entry.delivery for entry in loaded if not entry.reverted}
    return {f"{OUTDATED} {entry.delivery}" for entry in loaded if entry.delivery not in standing}


def _is_appended(file: File, entry: LedgerEntry, contents: Contents) -> bool:
    """Return whether a file still matches its ledger entry. The file is read only if its size and mtime leave doubt."""
    is_settled = file.modified // 1_000_000 < entry.taken_ms - MTIME_TOLERANCE_MS
    if is_settled and (file.size, file.modified) == (entry.size, entry.modified):
        return True
    return file.size == entry.size and contents.hash(file) == entry.content
