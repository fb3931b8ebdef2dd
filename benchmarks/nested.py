"""The first run of nested JSON events, with and without one unusual field: ``python -m benchmarks nested``.

The target for each unusual field is 1.3 times the CPU time of the file without it. The script reads the same file with
Spark's JSON reader, and writes each key's newest row.
"""

from __future__ import annotations

import json
import statistics
import tempfile
import warnings
from collections.abc import Callable
from pathlib import Path

from benchmarks.measure import measure_block
from benchmarks.table import Line, show
from lakelog import Lake, LakelogWarning, local_session

EVENTS = 20_000
# The fields that each case adds to an event, given its number.
CASES: dict[str, Callable[[int], dict]] = {
    "usual fields": lambda number: {},
    "a seventh level": lambda number: {"a": {"b": {"c": {"d": {"e": {"f": {"g": number}}}}}}},
    "an empty object": lambda number: {"metadata": {}},
    "$browser and @type": lambda number: {"$browser": "Firefox", "@type": "Order"},
    "names that are data": lambda number: {"stock": {f"sku{number % 996}": 3}},
}


def build_event(number: int) -> dict:
    """Return an order of a web shop."""
    address = {"street": f"{number % 900} Main Street", "city": "Leeds", "geo": {"lat": 53.8, "lon": -1.55}}
    price = {"amount": number % 9000 / 100, "currency": "EUR"}
    return {
        "id": number,
        "updated_at": f"2026-01-01T10:{number % 60:02}:00Z",
        "status": "paid",
        "customer": {"name": f"Customer {number % 5000}", "is_new": number % 2 == 0, "address": address},
        "items": [{"sku": f"A{line}", "qty": line + 1, "price": price, "tags": ["sale"]} for line in range(3)],
        "context": {"page": {"url": f"/orders/{number}", "title": "Checkout"}, "screen": {"w": 1280, "h": 720}},
    }


def measure_case(spark, case: str, events: int) -> dict[str, dict[str, float]]:
    """Return the times of lakelog's first run and of the script, and check that their tables agree."""
    times: dict[str, dict[str, float]] = {"run": {}, "script": {}}
    with tempfile.TemporaryDirectory(prefix="lakelog-bench-") as work, warnings.catch_warnings():
        warnings.simplefilter("ignore", LakelogWarning)
        file = Path(work, "in", "events.jsonl")
        file.parent.mkdir()
        file.write_text("".join(json.dumps(build_event(n) | CASES[case](n)) + "\n" for n in range(events)))
        lake = Lake(spark, f"{work}/lake")
        config = lake.init("events", file.parent, key_columns="id", order_by="updated_at", delete_when="none")
        with measure_block(Path(work), times["run"]):
            lake.run(config)
        published = spark.read.format("delta").load(f"{work}/lake/events/published")
        with measure_block(Path(work), times["script"]):
            rank = "row_number() OVER (PARTITION BY id ORDER BY updated_at DESC) AS rank"
            rows = spark.read.json(str(file), published.schema).selectExpr("*", rank).filter("rank = 1").drop("rank")
            rows.write.format("delta").save(f"{work}/script")
        digest = "bit_xor(xxhash64(to_json(struct(*)))) AS digest"
        if published.selectExpr(digest).first() != rows.selectExpr(digest).first():
            raise SystemExit(f"{case}: the published rows differ from the script's.")
    return times


def main(repeats: int) -> None:
    """Measure every case in one session, after a run that warms it up."""
    spark = local_session()
    measure_case(spark, "an empty object", EVENTS)
    rounds = [{case: measure_case(spark, case, EVENTS) for case in CASES} for _ in range(repeats)]

    def compute_median(case: str, step: str, name: str = "cpu_s") -> float:
        return statistics.median(times[case][step][name] for times in rounds)

    lines = [
        Line(
            case,
            cpu=compute_median(case, "run"),
            wall=compute_median(case, "run", "wall_s"),
            base=compute_median("usual fields", "run"),
            more=f"script: {compute_median(case, 'script'):.1f} CPU s",
        )
        for case in CASES
    ]
    show(f"First run of {EVENTS:,} nested events", lines)
    spark.stop()
