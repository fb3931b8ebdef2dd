"""Detect external changes to the log from its commit history."""

from __future__ import annotations

import datetime
import json
from collections.abc import Mapping
from typing import Any

import pytest

from lakelog.errors import Damaged
from lakelog.metadata.commit_metadata import (
    estimate_restore_target,
    filter_since_repair,
    find_external_changes,
    read_latest_metadata,
)
from lakelog.metadata.tail import matches_tails
from lakelog.model.log_state import PartitionState
from lakelog.model.segments import Tail


def make_commit(
    version: int, operation: str = "WRITE", kind: str | None = None, to: int | None = None, **kwargs: Any
) -> dict[str, Any]:
    note = (
        None
        if kind is None
        else json.dumps({"lakelog": kind, "checked": version - 1, "ends": {"0": version}, **kwargs})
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


def check_history(*commits: dict[str, Any]) -> tuple[int, dict[str, Any]]:
    rows = sorted(commits, key=lambda row: -row["version"])
    return read_latest_metadata("bronze", lambda most: rows[:most], lambda _: True)  # type: ignore[arg-type]


APPENDS = [make_commit(0, "CREATE TABLE"), *(make_commit(version, kind="append") for version in range(1, 6))]
BROKEN = [*APPENDS, make_commit(6, "RESTORE", to=4)]
REPAIR = make_commit(7, kind="repair")
DONE = make_commit(8, kind="done")


@pytest.mark.parametrize("to", [1, 4, 6])
def test_reverted_repair_does_not_hide_damage(to: int) -> None:
    """Reverting a repair, finished or not, removes its epoch, so offsets would be reused."""
    with pytest.raises(Damaged, match=r"restored manually: version 8 .*repair"):
        check_history(*BROKEN, REPAIR, make_commit(8, "RESTORE", to=to))
    with pytest.raises(Damaged, match="restored manually: version 9"):
        check_history(*BROKEN, REPAIR, DONE, make_commit(9, "RESTORE", to=to))


def test_repair_resolves_earlier_damage() -> None:
    with pytest.raises(Damaged, match="restored manually: version 6"):
        check_history(*BROKEN)
    assert check_history(*BROKEN, REPAIR)[0] == 7
    assert check_history(*BROKEN, REPAIR, make_commit(8, "RESTORE", to=7))[0] == 8, "nothing was reverted"
    assert check_history(*BROKEN, REPAIR, DONE, make_commit(9, kind="append"))[0] == 9


def make_append(version: int, batch: str, *, end: int) -> dict[str, Any]:
    return make_commit(version, kind="append", batch=batch, tails={"0": [end, 0, 0, None]}, ends={"0": end})


def make_tails(batch: str, *, end: int, epoch: int = 0, state: str = "made") -> dict[int, Tail]:
    return {0: Tail(0, end, 0, 0, None, batch, PartitionState(0, 1, state, epoch, ((epoch, 0),)))}


CREATED = make_commit(0, "CREATE TABLE")
A, B = make_append(1, "a", end=3), make_append(2, "b", end=5)
# A restore to just after a, then an append that ends where b did.
CUT = make_commit(3, "MERGE", kind="restore", epoch=1, state=[0, "cut"], ends={"0": 3})
Z = make_append(4, "z", end=5)
OLD_CUT = make_commit(3, "MERGE", kind="restore", epoch=1, ends={"0": 3})
MAINTAINED = make_commit(3, "OPTIMIZE", kind="maintain", ends={"0": 3})


@pytest.mark.parametrize(
    ("commits", "rows", "sound"),
    [
        ([A, B], make_tails("b", end=5), True),
        ([A, B], make_tails("a", end=3), False),
        ([A, B, CUT, Z], make_tails("z", end=5, epoch=1, state="cut"), True),
        ([A, B, CUT, Z], make_tails("b", end=5), False),
        ([A, B, CUT], make_tails("a", end=3), False),
        ([A, B, CUT], make_tails("a", end=3, epoch=1, state="cut"), True),
        # A commit that assigns no offsets may record a log end that was read before the append.
        ([A, B, MAINTAINED], make_tails("b", end=5), True),
        ([A, B, MAINTAINED], make_tails("a", end=3), False),
        # A restore by an older release records its epoch but references no rows.
        ([A, B, OLD_CUT], make_tails("a", end=3, epoch=1), True),
        ([A, B, OLD_CUT], make_tails("b", end=5), False),
    ],
)
def test_timestamp_restore_is_checked_against_latest_rows(
    commits: list[dict[str, Any]], rows: Mapping[int, Tail], sound: bool
) -> None:
    """Equal end offsets do not prove that the log is unchanged."""
    history = sorted([CREATED, *commits, make_commit(9, "RESTORE")], key=lambda row: -row["version"])

    def look() -> tuple[int, dict[str, Any]]:
        return read_latest_metadata(
            "bronze", lambda most: history[:most], lambda metadata: matches_tails(rows, metadata)
        )  # type: ignore[arg-type]

    if sound:
        assert look()[0] == 9
        return
    with pytest.raises(Damaged, match="restored manually: version 9"):
        look()


def test_legacy_metadata_is_compared_by_ends_and_epoch() -> None:
    assert matches_tails(make_tails("a", end=3), {"ends": {"0": 3}})
    assert not matches_tails(make_tails("a", end=3), {"ends": {"0": 3}, "epoch": 1})
    assert not matches_tails(make_tails("a", end=3), {"ends": {"0": 5}, "epoch": 0})
    assert not matches_tails(make_tails("a", end=3), {})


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
    rows = [*APPENDS, make_commit(6, operation)]
    if is_harmless:
        assert check_history(*rows)[0] == 6
        return
    with pytest.raises(Damaged, match="another writer changed the log: version 6"):
        check_history(*rows)


# In the local time zone, like timestamps in PySpark rows.
NOON = datetime.datetime(2026, 5, 6, 12)


def set_time(
    version: int, minutes: float, operation: str = "WRITE", *, ours: bool = False, text: str | None = None
) -> dict[str, Any]:
    row = make_commit(version, operation, "append" if ours else None)
    parameters = {"version": None, "timestamp": text}
    return {**row, "timestamp": NOON + datetime.timedelta(minutes=minutes), "operationParameters": parameters}


def format_jvm_time(minutes: float, *, hours: float) -> str:
    """Format a time as a JVM with the given UTC offset would."""
    commit_time = (NOON + datetime.timedelta(minutes=minutes)).astimezone(datetime.UTC) + datetime.timedelta(
        hours=hours
    )
    return f"{commit_time:%Y-%m-%d %H:%M:%S}.0"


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
    older = [set_time(version, minute) for version, minute in enumerate(minutes)][::-1]
    restore = set_time(4, minutes[-1] + 1, "RESTORE", text=format_jvm_time(to, hours=hours))
    least, greatest = estimate_restore_target(restore, older)
    assert least <= found[0] and greatest == found[1]
    # If the history is incomplete, the target may precede it.
    assert (
        estimate_restore_target({**restore, "version": 5}, [{**row, "version": row["version"] + 1} for row in older])[1]
        == found[1] + 1
    )
    # Without timestamps, any earlier version is possible.
    assert estimate_restore_target({**restore, "operationParameters": {"version": None}}, older) == (-1, 3)


def test_timestamp_restore_reverts_only_later_commits() -> None:
    log = [{**CREATED, "timestamp": NOON}, set_time(1, 1, ours=True)]
    for to, is_sound in ((1.5, True), (2.5, False)):
        rows = [
            *log,
            set_time(2, 2, "UPDATE"),
            set_time(3, 3),
            set_time(4, 4, "RESTORE", text=format_jvm_time(to, hours=2)),
        ]
        if is_sound:
            assert check_history(*rows)[0] == 4
            continue
        with pytest.raises(
            Damaged, match=r"another writer changed the log: version 2 .*RESTORE to version 1\)"
        ) as caught:
            check_history(*rows)
    assert "A later RESTORE by timestamp may not have reverted it." in str(caught.value)


def test_possibly_reverted_repair_resolves_nothing() -> None:
    repaired = {**set_time(3, 3), "userMetadata": REPAIR["userMetadata"]}
    older = [
        set_time(4, 4, "UPDATE"),
        repaired,
        set_time(2, 2, "UPDATE"),
        set_time(1, 1, ours=True),
        {**CREATED, "timestamp": NOON},
    ]
    for text, foreign in ((None, [4, 2]), (format_jvm_time(3.5, hours=1), []), (format_jvm_time(2.5, hours=1), [2])):
        rows: Any = [set_time(5, 5, "RESTORE", text=text), *older]
        assert [row["version"] for row in find_external_changes(filter_since_repair(rows))] == foreign
