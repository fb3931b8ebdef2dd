"""Timestamps over Spark's full range, stored as INT64 (by lakelog) or INT96 (by a manual OPTIMIZE)."""

from __future__ import annotations

import datetime
import json
import math
import time
from collections.abc import Callable
from pathlib import Path

import pyarrow
import pyarrow.parquet
import pytest
from deltalake import write_deltalake

from lakelog import Lake
from lakelog.model.names import TableRef
from lakelog.storage.deltars.table import EPOCH, Table
from tests.conftest import CliResult, Clock
from tests.storage.deltars.damages import list_data_files
from tests.table_sizes import set_table_size
from tests.tables import find_int96_files

UTC = datetime.UTC
# The extremes, and values that overflow 64-bit nanoseconds.
TIMES = [
    datetime.datetime(1, 1, 1, tzinfo=UTC),
    datetime.datetime(1600, 1, 1, 0, 0, 0, 1, UTC),
    datetime.datetime(2026, 1, 1, tzinfo=UTC),
    datetime.datetime(2300, 1, 1, tzinfo=UTC),
    datetime.datetime(9999, 12, 31, 23, 59, 59, 999999, UTC),
]
NESTED = "z TIMESTAMP, r ARRAY<TIMESTAMP>, g MAP<STRING, TIMESTAMP>, e STRUCT<u: ARRAY<STRUCT<w: TIMESTAMP>>>"


def test_int96_timestamps(tmp_path: Path) -> None:
    kind = pyarrow.timestamp("us", "UTC")
    within = pyarrow.struct([("u", pyarrow.list_(pyarrow.struct([("w", kind)])))])
    rows = pyarrow.table(
        {
            "z": pyarrow.array(TIMES, kind),
            "r": pyarrow.array([[text, None] for text in TIMES], pyarrow.list_(kind)),
            "g": pyarrow.array([[(text, text)] for text in TIMES], pyarrow.map_(kind, kind)),
            "e": pyarrow.array([{"u": [{"w": text}]} for text in TIMES], within),
        }
    )
    write_deltalake(str(tmp_path / "t"), rows)
    (file,) = list_data_files(tmp_path / "t")
    pyarrow.parquet.write_table(rows, file, use_deprecated_int96_timestamps=True, store_schema=False)
    assert find_int96_files(tmp_path) == [file]
    commit = tmp_path / "t/_delta_log" / f"{0:020}.json"
    lines = [json.loads(line) for line in commit.read_text().splitlines()]
    for line in lines:
        line.get("add", {})["size"] = file.stat().st_size
    commit.write_text("".join(json.dumps(line) + "\n" for line in lines))
    table = Table(TableRef(str(tmp_path / "t")))
    assert pyarrow.Table.from_batches(table.query_batches("SELECT * FROM t ORDER BY z")).cast(rows.schema).equals(rows)
    later = "z > arrow_cast('2200-01-01', 'Timestamp(Microsecond, Some(\"UTC\"))')"
    assert table.query_rows(f"SELECT count(*) AS n FROM t WHERE {later}") == [{"n": 2}]


@pytest.mark.long
def test_read_output_round_trips_in_any_time_zone(
    lake: Lake, cli: Callable[..., CliResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = lake.create_topic("contracts", key="INT", value=f"{NESTED}, n DOUBLE, f ARRAY<FLOAT>")
    numbers = (math.nan, math.inf, -math.inf, 1.5, None)
    topic.append(
        [
            {
                "key": key,
                "value": {
                    "z": text,
                    "r": [text, None],
                    "g": {"until": text},
                    "e": {"u": [{"w": text}]},
                    "n": number,
                    "f": [number],
                },
            }
            for key, (text, number) in enumerate(zip(TIMES, numbers, strict=True))
        ]
    )
    topic.merge()
    printed = []
    try:
        for zone in ("Asia/Kolkata", "America/Los_Angeles"):
            monkeypatch.setenv("TZ", zone)
            time.tzset()
            for command in ("read contracts --format json", "latest contracts --format csv", "latest contracts"):
                native, spark = (
                    cli(f"--root {lake.root} {command} --engine {engine}") for engine in ("native", "spark")
                )
                assert (native.code, native.out) == (0, spark.out), command
                printed.append(native.out)
    finally:
        monkeypatch.undo()
        time.tzset()
    (tmp_path / "again.ndjson").write_text(printed[0])
    assert topic.append(str(tmp_path / "again.ndjson")).records == len(TIMES)
    assert cli(f"--root {lake.root} read contracts --format json --offset 5").out == printed[0]


@pytest.mark.long
def test_engines_agree_on_timestamps_after_optimize(
    lake: Lake, clock: Clock, cli: Callable[..., CliResult], tmp_path: Path
) -> None:
    """Spark writes INT96 by default. lakelog always writes INT64."""
    config = {
        "deletion.vectors": True,
        "segment.bytes": 14,
        "compaction.strategy": "column",
        "compaction.strategy.column": "z",
    }
    topic = lake.create_topic("contracts", key="STRING", value=NESTED, settings=config)
    for times in (TIMES[:2], TIMES[2:]):
        values = [
            (instant, {"z": instant, "r": [instant, None], "g": {"until": instant}, "e": {"u": [{"w": instant}]}})
            for instant in times
        ]
        topic.append(
            [
                {
                    "key": f"{name}{instant.year}",
                    "value": value,
                    "timestamp": (instant - EPOCH) // datetime.timedelta(milliseconds=1),
                }
                for instant, value in values
                for name in ("k", "gone")
            ]
        )
        topic.merge()
    topic.snapshot("kept", keep="400 days")
    topic.export(tmp_path / "out")
    topic.erase("gone1")
    clock.tick(3_600_000)
    topic.maintain()
    assert find_int96_files(tmp_path) == []

    topic.append([{"key": "late", "value": {"z": TIMES[-1]}}])
    with pytest.MonkeyPatch.context() as patch:
        # OPTIMIZE needs a second file, and a tiny table is rewritten as one.
        set_table_size(patch, "large")
        topic.merge()
    commands = ["latest contracts --format csv", "read contracts --format json"]
    queries = [f'sql "SELECT * FROM contracts{view} ORDER BY key" --format json' for view in ("", "_log")]

    def told() -> list[str]:
        outputs = []
        for command in [*commands, *queries]:
            engines = ("native" if command in commands else "duckdb", "spark")
            answers = [cli(f"--root {lake.root} {command} --engine {engine}") for engine in engines]
            assert (answers[0].code, answers[0].out) == (0, answers[1].out), command
            outputs.append(answers[0].out)
        return outputs

    lake.spark.sql(f"OPTIMIZE {topic.silver.sql()}")
    lake.spark.sql(f"OPTIMIZE {topic.bronze.sql()}")
    assert {file.relative_to(lake.root).parts[1] for file in find_int96_files(Path(lake.root))} == {
        "bronze",
        "silver",
    }
    assert all("9999-12-31T23:59:59.999999Z" in output and "0001-01-01T00:00:00Z" in output for output in told())
    assert {row["z"] for row in Lake(lake.root).topic("contracts").latest().collect()} == set(TIMES)
