"""The text output for result objects, tested without Spark."""

from __future__ import annotations

import dataclasses
from types import SimpleNamespace

import pytest

from lakelog.cli.console import output, reports, status
from lakelog.model.results import (
    CleaningStatus,
    Imported,
    Merged,
    PartitionStatus,
    Restored,
    Step,
    Taken,
    TakenBatch,
    TopicDescription,
    TopicStatus,
    Truncated,
)
from lakelog.model.results.result import RuleName

RESTORED = Restored(
    "orders", "friday", "0@5", 2, "keep", 0, {0: 8}, {}, [], [], [], replay={0: (5, 8)}, replay_records=3
)
TRUNCATED = Truncated("orders", "friday", {0: 0}, {0: 5}, 5, 120, 0, [], True)


@pytest.mark.parametrize("dry_run", [True, False])
def test_restore_prints_replay_range(dry_run: bool, capsys: pytest.CaptureFixture[str]) -> None:
    reports.print_restored(dataclasses.replace(RESTORED, dry_run=dry_run))
    lines = capsys.readouterr().out.splitlines()
    assert (
        lines[0]
        == f"orders: {'would restore' if dry_run else 'restored'} to friday (0@5), table version 2; log kept, epoch 0"
    )
    assert lines[-1] == "  the next merge replays 3 records: offsets [5, 8) of partition 0"
    reports.print_restored(dataclasses.replace(RESTORED, replay={}, replay_records=0))
    assert "replays" not in capsys.readouterr().out


def test_truncate_prints_blockers(capsys: pytest.CaptureFixture[str]) -> None:
    refusal = "the group slow is at offset 1 of partition 0. Nothing was changed."
    reports.print_truncated(
        dataclasses.replace(TRUNCATED, blockers=["the group slow is at offset 1 of partition 0"], refusal=refusal)
    )
    assert capsys.readouterr().out.splitlines() == [
        f"orders: would be rejected (LOG_HELD): {refusal}",
        "  once unblocked, it would remove 5 records (120 bytes), and the log would start at 0: 5 (from 0)",
    ]
    reports.print_truncated(TRUNCATED)
    reports.print_truncated(dataclasses.replace(TRUNCATED, dry_run=False, segments=1))
    assert capsys.readouterr().out.splitlines() == [
        "orders: would remove 5 records (120 bytes); the log starts at 0: 5 (from 0)",
        "orders: removed 5 records (120 bytes, 1 complete segment); the log starts at 0: 5 (from 0)",
    ]


def test_merge_prints_late_after_delete(capsys: pytest.CaptureFixture[str]) -> None:
    late = [
        {"partition": 1, "key": key, "offset": offset, "lost_to": 4} for key, offset in (("ann", 7), ({"hex": "ff"}, 9))
    ]
    output.print_merged(
        Merged(
            "orders", 3, {1: 7}, {1: 10}, records=3, inserted=1, late_after_delete=2, late_after_delete_examples=late
        )
    )
    assert capsys.readouterr().out.splitlines() == [
        "orders: merged 3 records into version 3: 1 inserted, 0 updated, 0 deleted, 2 late after delete",
        "  late after delete: partition 1, offset 7, key ann: superseded by the delete at offset 4",
        '  late after delete: partition 1, offset 9, key {"hex": "ff"}: superseded by the delete at offset 4',
    ]


def test_import_prints_counts_and_offsets(capsys: pytest.CaptureFixture[str]) -> None:
    description = TopicDescription("orders", "u", "string", "int", 2, "offset", "bronze", "silver", [], {})
    partitions = [PartitionStatus(0, 6, 8, 6, 6, 0), PartitionStatus(1, 3, 3, 3, 3, 0)]
    status = TopicStatus("orders", "offset", 2, 4, 3, 1, 2, 0, 1, 1, 0, partitions, {})
    imported = Imported.of(description, status)
    reports.print_imported(imported)
    assert capsys.readouterr().out.splitlines() == [
        "created topic orders: key string, value int, 2 partitions, rule offset",
        "  3 live rows, 1 tombstone; the log has offsets [6, 8) of partition 0, [3, 3) of partition 1",
        "  2 records waiting for the next merge",
    ]
    reports.print_imported(
        dataclasses.replace(
            imported, unmerged_records=0, starts=dict.fromkeys(range(6), 0), ends=dict.fromkeys(range(6), 1)
        )
    )
    assert capsys.readouterr().out.splitlines()[1:] == [
        "  3 live rows, 1 tombstone; the log has offsets [0, 1) of partition 0, [0, 1) of partition 1,"
        " [0, 1) of partition 2, [0, 1) of partition 3 and of 2 more",
        "  every record is merged",
    ]
    assert imported.to_dict()["starts"] == {"0": 6, "1": 3}


@pytest.mark.parametrize(
    ("cleaning", "expected"),
    [
        (CleaningStatus(18, 1.0, 0, 0), "log size 18 bytes, dirty ratio 100%"),
        (CleaningStatus(18, 0.0, 0, 0), "log size 18 bytes, nothing to clean now"),
        (CleaningStatus(18, 0.0, 0, 2), "log size 18 bytes, 2 tombstones due"),
        (
            CleaningStatus(18, 0.0, 0, 0, 60_000, 40, 18),
            "log size 18 bytes, nothing to clean now, last clean 60 s ago: 40 bytes -> 18 bytes",
        ),
    ],
)
def test_cleaning_summary(cleaning: CleaningStatus, expected: str) -> None:
    assert status.describe_cleaning(cleaning) == expected


@pytest.mark.parametrize("width", [30, 48, 60, 100])
def test_narrow_table_truncates_nothing(width: int, capsys: pytest.CaptureFixture[str]) -> None:
    rows = [
        [
            "max.record.bytes.between.snapshots",
            "/data/expectations",
            "default",
            "bytes of records between two snapshots",
        ],
        ["a", 1, "topic", "ä"],
    ]
    output.print_table(["setting", "value", "origin", "meaning"], rows, width=width)
    lines = capsys.readouterr().out.splitlines()
    assert max(map(len, lines)) <= width
    letters = sorted("".join(lines).replace(" ", "").replace("─", ""))
    assert letters == sorted(
        "settingvalueoriginmeaning" + "".join(str(cell) for row in rows for cell in row).replace(" ", "")
    )


def test_source_and_run_warnings_are_totalled(capsys: pytest.CaptureFixture[str]) -> None:
    batch = TakenBatch(["a.csv"], 10, 1, 2, {0: (0, 2)}, warnings={"Ignored column note.": 0, RuleName("positive"): 1})
    source = Taken("orders", "./in", 2, 20, 4, {0: (0, 4)}, [batch, batch])
    expected = "Warning: Ignored column note.\nWarning: 2 records failed rule positive\n"
    reports.print_source_result(source)
    assert capsys.readouterr().err == expected
    steps = [Step("append", "done", 1.0, {"sources": [source.to_dict()]}), Step("merge", "failed", 1.0)]
    reports.print_run_warnings(SimpleNamespace(topic="orders", counts={}, steps=steps))
    assert capsys.readouterr() == ("", expected)
