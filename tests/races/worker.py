"""A writer process. It takes a JSON plan as its argument and prints one JSON line per result.

The plan has ``root``, ``topic``, the writer's ``name``, ``mode`` (plain, conditional, merge or clean) and a ``count``
of calls. Optional keys: ``partition``; ``max_records`` per merge; ``moving`` to count only merges and cleans that did
work; ``pause`` in seconds after each append; ``keys`` to reuse keys after that many appends; ``beside`` to continue
until the named writers have finished.

The process prints ``ready`` and waits for ``go`` on stdin, so that writers start together.
"""

from __future__ import annotations

import itertools
import json
import sys
import time
from pathlib import Path

from lakelog import Conflict, Lake, LakelogError, local_session
from tests.conftest import QUICK_SPARK


def emit(content: dict) -> None:
    sys.stdout.write(json.dumps(content) + "\n")
    sys.stdout.flush()


def append(topic, plan: dict, number: int) -> None:
    """Append one batch. A rejected conditional append retries at the offset reported in the error."""
    partition, conditional = plan.get("partition", 0), plan["mode"] == "conditional"
    name = f"{plan['name']}-{number % plan.get('keys', number + 1)}"
    records = [{"key": f"{name}-{index}", "value": f"{number:010}", "partition": partition} for index in range(3)]
    expected = topic.ends()[partition] if conditional else -1
    while True:
        began = time.monotonic()
        try:
            appended = topic.append(records, expected_offset={partition: expected} if conditional else None)
        except LakelogError as error:
            if error.name != "EXPECTED_OFFSET_MISMATCH":
                raise
            emit(
                {
                    "refused": number,
                    "expected": error.expected,
                    "actual": error.actual,
                    "span": [began, time.monotonic()],
                }
            )
            expected = error.actual
        else:
            reported = {
                "append": number,
                "partition": partition,
                "offsets": appended.offsets[partition],
                "expected": expected,
            }
            return emit({**reported, "span": [began, time.monotonic()]})


def get_marker_path(plan: dict, name: str) -> Path:
    """Return the marker file that a writer creates when it finishes."""
    return Path(f"{plan['root']}.{name}.ended")


def merge(topic, plan: dict) -> None:
    """Merge once. With ``moving``, retry for up to two minutes until there are records to merge."""
    until = time.monotonic() + 120
    while time.monotonic() < until:
        merged = topic.merge(max_records=plan.get("max_records"))
        if merged.records or not plan.get("moving"):
            return emit({"merged": merged.to_dict()})
        time.sleep(0.2)


def clean(topic, plan: dict) -> None:
    """Roll and clean, reporting conflicts. With ``moving``, retry for up to two minutes until records are removed."""
    until = time.monotonic() + 120
    while time.monotonic() < until:
        try:
            topic.roll()
            cleaned = topic.clean(force=True)
        except Conflict as error:
            emit({"stopped": [error.exit_code]})
            continue
        emit(
            {
                "cleaned": cleaned.records,
                "stopped": [part.error_code for part in cleaned.partitions if part.error is not None],
            }
        )
        if cleaned.records or not plan.get("moving"):
            return


def main() -> None:
    plan = json.loads(sys.argv[1])
    spark = local_session("worker", master="local[1]", memory="1g", config=QUICK_SPARK)
    lake = Lake(spark, plan["root"])
    topic = lake.topic(plan["topic"])
    emit({"ready": plan["name"]})
    sys.stdin.readline()
    try:
        for number in itertools.count():
            if number >= plan["count"] and all(get_marker_path(plan, name).exists() for name in plan.get("beside", ())):
                break
            if plan["mode"] in ("merge", "clean"):
                {"merge": merge, "clean": clean}[plan["mode"]](topic, plan)
            else:
                append(topic, plan, number)
                time.sleep(plan.get("pause", 0))
    except LakelogError as error:
        emit({"error": error.name, "retry": error.retryable, "message": str(error)})
    finally:
        get_marker_path(plan, plan["name"]).touch()
    emit({"end": plan["name"]})


if __name__ == "__main__":
    main()
