"""The log cleaner on a real history: the change history of the kafka repository, cut into small segments."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.conftest import Clock
from tests.latest.git_history import TYPES, append_history, load_history, read_trees
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake

PARTS = 12
DAY = 86_400_000


@pytest.mark.long
def test_cleaned_history_matches_git_tree(lake: Lake, clock: Clock, tmp_path: Path) -> None:
    history = load_history("kafka")
    records, tree = history.records, history.points[-1][1]
    topic = lake.create_topic("history", **TYPES, settings={"segment.bytes": 1000, "delete.retention.ms": DAY})
    edges = [len(records) * part // PARTS for part in range(PARTS + 1)]
    for low, high in zip(edges, edges[1:], strict=False):
        append_history(topic, tmp_path, {0: records[low:high]})
    last = {record["key"]: (offset, record) for offset, record in enumerate(records)}
    winners = {offset for offset, _ in last.values()}
    deleted = {offset for offset, record in last.values() if record["tombstone"]}
    active = edges[-2]
    # A clean closes a segment whose first record is old, or lies in the future.
    clock.now = records[active]["timestamp"]

    planned = topic.clean(dry_run=True)
    cleaned = topic.clean()
    assert cleaned.partitions == planned.partitions, "the dry run matches the real run"
    remaining = {row["offset"] for row in topic.read().select("offset").collect()}
    assert remaining == winners | set(range(active, len(records)))
    assert read_trees(topic)[0] == tree
    fold = {}
    for row in topic.read().select("offset", "key", "value.blob").orderBy("offset").collect():
        fold[row["key"]] = row["blob"]
    assert {key: blob for key, blob in fold.items() if blob is not None} == tree, (
        "the cleaned log alone gives the same tree"
    )
    assert topic.ends() == {0: len(records)}

    before = read_versions(lake.root, topic.name)
    assert topic.clean().records == 0
    assert read_versions(lake.root, topic.name) == before, "a second clean commits nothing"

    clock.now += 2 * DAY
    topic.roll()
    topic.append([{"key": "new", "value": {"commit": "c", "blob": "b", "mode": "m"}}])
    gone = topic.clean(force=True)
    assert gone.expired == sum(offset < active for offset in deleted), "the first clean set their delete horizon"
    clock.now += 2 * DAY
    assert topic.clean(force=True).expired == sum(offset >= active for offset in deleted)
    remaining = {row["offset"] for row in topic.read().select("offset").collect()}
    assert remaining == (winners - deleted) | {len(records)}
    assert read_trees(topic)[0] == {**tree, "new": "b"}
    assert topic.verify().problems == []
