"""Recovery checks for interrupted appends, with and without a quality gate."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from lakelog import ExpectedOffsetMismatch, Lake, Topic
from tests.races.operations.state import (
    ASIDE,
    ENDS,
    FLOWS,
    LATER,
    LOW,
    MENDED,
    MERGED,
    MORE,
    WAITING,
    Operation,
    create,
    holds,
    records,
)


def is_appended_once(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """After the producer retries, the records are in the log exactly once."""
    del begun
    topic = lake.topic("t")
    if other_first:
        topic.merge()
    written = topic.ends() != ENDS
    if operation.name == "expected" and written:
        try:
            operation.call(lake)
        except ExpectedOffsetMismatch as error:
            assert f"starting at offset {ENDS[0]}." in str(error)
        else:
            raise AssertionError("an expected offset held twice")
    elif operation.name == "token":
        assert operation.call(lake).repeated == written
    elif operation.name == "bulk" or not written:
        # A plain append is not idempotent, so the producer checks the log end before retrying.
        operation.call(lake)
    topic.merge()
    holds(topic, MERGED, WAITING, MORE)


def kept_aside(topic: Topic) -> list[tuple[Any, ...]]:
    """List the quarantine as (partition, key, v, rules)."""
    return sorted(
        (row["partition"], bytes(row["key"]), row["value"]["v"], row["rules"][0])
        for row in topic.quarantined().collect()
    )


def is_put_aside_once(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """After a retry, valid records are in the log once and invalid ones are in quarantine once."""
    del begun
    topic = lake.topic("t")
    if other_first:
        topic.merge()
    if operation.name == "aside" or topic.ends() == ENDS:
        operation.call(lake)
    wanted = [(index, record.key, record.value[0], "low") for index, batch in ASIDE.items() for record in batch]
    assert kept_aside(topic) == sorted(wanted)
    topic.merge()
    holds(topic, MERGED, WAITING, FLOWS)
    topic.requeue(fix={"v": "v - 100"})
    topic.merge()
    holds(topic, MERGED, WAITING, FLOWS, MENDED)


def is_requeued_once(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """After the next requeue, the records are in the log once and no longer in quarantine."""
    del begun
    topic, ends = lake.topic("t"), {0: 8, 1: 4}
    before = topic.ends() != ends
    if other_first:
        topic.append(records(LATER))
    operation.call(lake)
    assert kept_aside(topic) == []
    if not other_first:
        topic.append(records(LATER))
    topic.merge()
    holds(topic, MERGED, WAITING, FLOWS, *([MENDED, LATER] if before or not other_first else [LATER, MENDED]))


def gated(lake: Lake) -> Topic:
    """Create the template topic with a gate that quarantines invalid records."""
    folder = Path(lake.root).parent / "suites"
    (folder / "t").mkdir(parents=True)
    (folder / "t" / "append.json").write_text(json.dumps({"name": "t.append", "expectations": [LOW]}))
    topic = create(lake)
    topic.append(records(MERGED))
    topic.merge()
    topic.append(records(WAITING))
    topic.configure({"quality.suites": str(folder), "quality.on.failure": "quarantine"})
    return topic


def split(lake: Lake, token: str | None = None) -> Any:
    """Append a batch that is partly quarantined."""
    both = {index: [*FLOWS[index][:1], *ASIDE[index], *FLOWS[index][1:]] for index in FLOWS}
    return lake.topic("t").append(records(both), token=token)


def bulk(lake: Lake) -> Any:
    file = Path(lake.root).parent / "more.ndjson"
    file.write_text("".join(json.dumps(record) + "\n" for record in records(MORE)), encoding="utf-8")
    return lake.topic("t").load(str(file), identity="more", chunk=2)
