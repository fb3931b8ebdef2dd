"""An end-to-end scenario, shared by the tests for clusters, object stores and restricted sessions."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING

from lakelog.sources.configured import DirectorySource
from tests.job.runs import run

if TYPE_CHECKING:
    from lakelog import Lake

CONFIG = {"compaction.strategy": "column", "compaction.strategy.column": "updated_at", "min.cleanable.dirty.ratio": "0"}
KEY, VALUE = "order_id BIGINT", "status STRING, updated_at TIMESTAMP"


def _make_record(order: int, status: str | None, minute: int) -> dict:
    value = None if status is None else {"status": status, "updated_at": f"2026-05-06T10:{minute:02}:00Z"}
    return {"key": {"order_id": order}, "value": value, "tombstone": status is None}


def read_live(lake: Lake) -> dict[int, str]:
    """Query the latest status of each order."""
    return {row["order_id"]: row["status"] for row in lake.sql("SELECT order_id, status FROM orders").collect()}


def check_main_path(lake: Lake, folder: Path) -> None:
    """Create, append, merge, snapshot, restore, clean, check, run and verify, asserting each result.

    ``lake`` must be empty. ``folder`` is a local directory for input files that the workers can read too.
    """
    orders = lake.create_topic("orders", key=KEY, value=VALUE, partitions=2, settings=CONFIG)
    orders.append([_make_record(number, "new", 0) for number in range(20)])
    assert orders.merge().inserted == 20

    file = folder / "orders.ndjson"
    file.write_text(
        "".join(json.dumps(_make_record(number, "shipped", 9)) + "\n" for number in range(10)), encoding="utf-8"
    )
    assert orders.append(str(file), token="orders.ndjson").records == 10
    assert orders.append(str(file), token="orders.ndjson").repeated
    orders.append(
        lake.spark.sql(
            "SELECT id AS order_id, 'late' AS status, TIMESTAMP '2026-05-06 10:05:00' AS updated_at FROM range(0, 10)"
            " UNION ALL SELECT 100, 'new', TIMESTAMP '2026-05-06 10:05:00'"
        )
    )
    merged = orders.merge()
    assert (merged.inserted, merged.updated, merged.late) == (1, 10, 10)
    expected = {**dict.fromkeys(range(10, 20), "new"), **dict.fromkeys(range(10), "shipped"), 100: "new"}
    assert read_live(lake) == expected

    good = orders.snapshot("good", keep="90 days")
    orders.append([_make_record(number, "broken", 30) for number in range(15)])
    orders.merge()
    assert read_live(lake) != expected
    assert sum(end - first for first, end in orders.restore("good").leaving.values()) == 15
    assert read_live(lake) == expected
    assert lake.topic("orders").latest(at=good.name).count() == len(expected)

    orders.append([_make_record(number, "done", 40) for number in range(5)])
    orders.append([_make_record(100, None, 41)])
    orders.merge()
    cleaned = orders.clean(force=True)
    assert cleaned.records > 0
    del expected[100]
    assert read_live(lake) == {**expected, **dict.fromkeys(range(5), "done")}
    assert orders.check().ok

    inbox = folder / "inbox"
    inbox.mkdir()
    (inbox / "1.ndjson").write_text(json.dumps(_make_record(200, "new", 50)) + "\n", encoding="utf-8")
    for taken in (1, 0):
        report = run(lake, "orders", [DirectorySource(str(inbox))])
        assert (report.outcome, report.exit_code, report.counts.get("appended", 0)) == ("done", 0, taken), report.error
    assert read_live(lake)[200] == "new"
    verified = orders.verify()
    assert verified.ok, verified.problems
