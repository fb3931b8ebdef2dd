"""Detect external changes to the log from its commit history."""

from __future__ import annotations

import datetime
import json
from collections.abc import Mapping
from typing import Any

import pytest

from lakelog.errors import Damaged
from lakelog.log.notes import foreign_commits, newest_note, restored_between, since_repair
from lakelog.log.tail import is_newest
from lakelog.model.log_state import PartitionState
from lakelog.model.segments import Tail


def commit(
    version: int, operation: str = "WRITE", kind: str | None = None, to: int | None = None, **said: Any
) -> dict[str, Any]:
    note = (
        None if kind is None else json.dumps({"lakelog": kind, "checked": version - 1, "ends": {"0": version}, **said})
    )
    return {
        "version": version,
        "operation": operation,
        "operationParameters": {"version": None if to is None else str(to)},
        "userMetadata": note,
        "timestamp": "then",
        "engineInfo": "Spark",
        "userName": None,
        "userId": None,
    }


def looked_at(*commits: dict[str, Any]) -> tuple[int, dict[str, Any]]:
    rows = sorted(commits, key=lambda row: -row["version"])
    return newest_note("bronze", lambda most: rows[:most], lambda _: True)  # type: ignore[arg-type]


APPENDS = [commit(0, "CREATE TABLE"), *(commit(version, kind="append") for version in range(1, 6))]
BROKEN = [*APPENDS, commit(6, "RESTORE", to=4)]
REPAIR = commit(7, kind="repair")
DONE = commit(8, kind="done")


@pytest.mark.parametrize("to", [1, 4, 6])
def test_reverted_repair_does_not_hide_damage(to: int) -> None:
    """Reverting a repair, finished or not, removes its epoch, so offsets would be reused."""
    with pytest.raises(Damaged, match=r"restored manually: version 8 .*repair"):
        looked_at(*BROKEN, REPAIR, commit(8, "RESTORE", to=to))
    with pytest.raises(Damaged, match="restored manually: version 9"):
        looked_at(*BROKEN, REPAIR, DONE, commit(9, "RESTORE", to=to))


def test_repair_resolves_earlier_damage() -> None:
    with pytest.raises(Damaged, match="restored manually: version 6"):
        looked_at(*BROKEN)
    assert looked_at(*BROKEN, REPAIR)[0] == 7
    assert looked_at(*BROKEN, REPAIR, commit(8, "RESTORE", to=7))[0] == 8, "nothing was reverted"
    assert looked_at(*BROKEN, REPAIR, DONE, commit(9, kind="append"))[0] == 9


def append(version: int, batch: str, *, end: int) -> dict[str, Any]:
    return commit(version, kind="append", batch=batch, tails={"0": [end, 0, 0, None]}, ends={"0": end})


def log_of(batch: str, *, end: int, epoch: int = 0, state: str = "made") -> dict[int, Tail]:
    return {0: Tail(0, end, 0, 0, None, batch, PartitionState(0, 1, state, epoch, ((epoch, 0),)))}


CREATED = commit(0, "CREATE TABLE")
A, B = append(1, "a", end=3), append(2, "b", end=5)
# A restore to just after a, then an append that ends where b did.
CUT = commit(3, "MERGE", kind="restore", epoch=1, state=[0, "cut"], ends={"0": 3})
Z = append(4, "z", end=5)
OLD_CUT = commit(3, "MERGE", kind="restore", epoch=1, ends={"0": 3})
MAINTAINED = commit(3, "OPTIMIZE", kind="maintain", ends={"0": 3})


@pytest.mark.parametrize(
    ("commits", "rows", "sound"),
    [
        ([A, B], log_of("b", end=5), True),
        ([A, B], log_of("a", end=3), False),
        ([A, B, CUT, Z], log_of("z", end=5, epoch=1, state="cut"), True),
        ([A, B, CUT, Z], log_of("b", end=5), False),
        ([A, B, CUT], log_of("a", end=3), False),
        ([A, B, CUT], log_of("a", end=3, epoch=1, state="cut"), True),
        # A commit that assigns no offsets may record a log end that was read before the append.
        ([A, B, MAINTAINED], log_of("b", end=5), True),
        ([A, B, MAINTAINED], log_of("a", end=3), False),
        # A restore by an older release records its epoch but references no rows.
        ([A, B, OLD_CUT], log_of("a", end=3, epoch=1), True),
        ([A, B, OLD_CUT], log_of("b", end=5), False),
    ],
)
def test_timestamp_restore_is_checked_against_latest_rows(
    commits: list[dict[str, Any]], rows: Mapping[int, Tail], sound: bool
) -> None:
    """Equal end offsets do not prove that the log is unchanged."""
    history = sorted([CREATED, *commits, commit(9, "RESTORE")], key=lambda row: -row["version"])

    def look() -> tuple[int, dict[str, Any]]:
        return newest_note("bronze", lambda most: history[:most], lambda said: is_newest(rows, said))  # type: ignore[arg-type]

    if sound:
        assert look()[0] == 9
        return
    with pytest.raises(Damaged, match="restored manually: version 9"):
        look()


def test_legacy_metadata_is_compared_by_ends_and_epoch() -> None:
    assert is_newest(log_of("a", end=3), {"ends": {"0": 3}})
    assert not is_newest(log_of("a", end=3), {"ends": {"0": 3}, "epoch": 1})
    assert not is_newest(log_of("a", end=3), {"ends": {"0": 5}, "epoch": 0})
    assert not is_newest(log_of("a", end=3), {})


@pytest.mark.parametrize(
    ("operation", "is_harmless"),
    [
        *(
            (name, True)
            for name in (
                "OPTIMIZE",
                "VACUUM START",
                "VACUUM END",
                "SET TBLPROPERTIES",
                "UNSET TBLPROPERTIES",
                "ADD COLUMNS",
            )
        ),
        *(
            (name, True)
            for name in (
                "CHANGE COLUMN",
                "CHANGE COLUMNS",
                "UPGRADE PROTOCOL",
                "DROP FEATURE",
                "REORG",
                "ROW TRACKING BACKFILL",
            )
        ),
        *(
            (name, False)
            for name in (
                "WRITE",
                "STREAMING UPDATE",
                "DELETE",
                "UPDATE",
                "MERGE",
                "TRUNCATE",
                "CLONE",
                "CONVERT",
                "DROP COLUMNS",
            )
        ),
        *(
            (name, False)
            for name in (
                "CREATE TABLE",
                "CREATE TABLE AS SELECT",
                "CREATE OR REPLACE TABLE",
                "CREATE OR REPLACE TABLE AS SELECT",
            )
        ),
        *(
            (name, False)
            for name in (
                "REPLACE TABLE",
                "REPLACE TABLE AS SELECT",
                "REPLACE COLUMNS",
                "RENAME COLUMN",
                "UPDATE SCHEMA",
            )
        ),
    ],
)
def test_only_non_data_operations_are_ignored(operation: str, is_harmless: bool) -> None:
    rows = [*APPENDS, commit(6, operation)]
    if is_harmless:
        assert looked_at(*rows)[0] == 6
        return
    with pytest.raises(Damaged, match="another writer changed the log: version 6"):
        looked_at(*rows)


# In the local time zone, like timestamps in PySpark rows.
NOON = datetime.datetime(2026, 5, 6, 12)


def at(
    version: int, minutes: float, operation: str = "WRITE", *, ours: bool = False, text: str | None = None
) -> dict[str, Any]:
    row = commit(version, operation, "append" if ours else None)
    parameters = {"version": None, "timestamp": text}
    return {**row, "timestamp": NOON + datetime.timedelta(minutes=minutes), "operationParameters": parameters}


def as_java_says(minutes: float, *, hours: float) -> str:
    """Format a time as a JVM with the given UTC offset would."""
    told = (NOON + datetime.timedelta(minutes=minutes)).astimezone(datetime.timezone.utc) + datetime.timedelta(
        hours=hours
    )
    return f"{told:%Y-%m-%d %H:%M:%S}.0"


@pytest.mark.parametrize("hours", [-12, -3.5, 0, 5.75, 14])
@pytest.mark.parametrize(
    ("to", "minutes", "found"),
    [
        # Appends at 0 and 1, external commits at 2 and 3. All fall within one time zone step, so one version matches.
        (2.5, (0, 1, 2, 3), (2, 2)),
        (1.5, (0, 1, 2, 3), (1, 1)),
        # With an hour between commits, another time zone gives an earlier or later version.
        (150, (0, 60, 120, 180), (0, 2)),
        # A time after the second-to-last commit.
        (130, (0, 1, 120, 240), (1, 2)),
    ],
)
def test_timestamp_restore_target_bounds(
    hours: float, to: float, minutes: tuple[int, ...], found: tuple[int, int]
) -> None:
    """The bounds hold in any time zone and exclude the commit just before the RESTORE."""
    older = [at(version, minute) for version, minute in enumerate(minutes)][::-1]
    restore = at(4, minutes[-1] + 1, "RESTORE", text=as_java_says(to, hours=hours))
    least, greatest = restored_between(restore, older)
    assert least <= found[0] and greatest == found[1]
    # If the history is incomplete, the target may precede it.
    assert (
        restored_between({**restore, "version": 5}, [{**row, "version": row["version"] + 1} for row in older])[1]
        == found[1] + 1
    )
    # Without timestamps, any earlier version is possible.
    assert restored_between({**restore, "operationParameters": {"version": None}}, older) == (-1, 3)


def test_timestamp_restore_reverts_only_later_commits() -> None:
    log = [{**CREATED, "timestamp": NOON}, at(1, 1, ours=True)]
    for to, is_sound in ((1.5, True), (2.5, False)):
        rows = [*log, at(2, 2, "UPDATE"), at(3, 3), at(4, 4, "RESTORE", text=as_java_says(to, hours=2))]
        if is_sound:
            assert looked_at(*rows)[0] == 4
            continue
        with pytest.raises(
            Damaged, match=r"another writer changed the log: version 2 .*RESTORE to version 1\)"
        ) as found:
            looked_at(*rows)
    assert "A later RESTORE by timestamp may not have reverted it." in str(found.value)


def test_possibly_reverted_repair_resolves_nothing() -> None:
    repaired = {**at(3, 3), "userMetadata": REPAIR["userMetadata"]}
    older = [at(4, 4, "UPDATE"), repaired, at(2, 2, "UPDATE"), at(1, 1, ours=True), {**CREATED, "timestamp": NOON}]
    for text, foreign in ((None, [4, 2]), (as_java_says(3.5, hours=1), []), (as_java_says(2.5, hours=1), [2])):
        rows: Any = [at(5, 5, "RESTORE", text=text), *older]
        assert [row["version"] for row in foreign_commits(since_repair(rows))] == foreign
