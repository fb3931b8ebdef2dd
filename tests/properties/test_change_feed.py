"""The change feed equals the differences between the states of a plain Python model."""

import json
from collections import Counter

import pytest

from lakelog import InvalidRequest, Lake, NotFound
from lakelog.api.binding.access import get_context
from lakelog.storage import tables

COLUMNS = ("_commit_version", "_change_type", "key", "revision", "tags", "_offset")


class Model:
    """A topic under the column rule, and its live rows at each version of the latest table that it knows."""

    def __init__(self, topic):
        self.topic, self.writer = topic, Lake(topic.root, clock=get_context(topic).clock).topic(topic.name)
        self.log, self.states = [], {0: {}}

    def write(self, *records):
        """Append and merge (key, revision, is_delete) records."""
        self.log += records
        self.writer.append(
            {"key": key, "revision": revision, "tags": {"r": revision}, "_tombstone": gone, "_partition": key % 2}
            for key, revision, gone in records
        )
        self.topic.merge()
        return self.record_state()

    def record_state(self, by_offset=False):
        winners, ends = {}, Counter()
        for key, revision, gone in self.log:
            if by_offset or revision >= winners.get(key, (-1,))[0]:
                winners[key] = revision, ends[key % 2], gone
            ends[key % 2] += 1
        version = tables.read_latest_version(self.topic.spark, self.topic.silver)
        self.states[version] = {key: (rev, {"r": rev}, at) for key, (rev, at, gone) in winners.items() if not gone}
        return version

    def assert_feed(self, since, until):
        versions, expected = [version for version in self.states if since <= version <= until], []
        for previous, version in zip(versions, versions[1:], strict=False):
            old, new = self.states[previous], self.states[version]
            for key in (key for key in old | new if old.get(key) != new.get(key)):
                if key in old:
                    expected.append((version, "update_preimage" if key in new else "delete", key, *old[key]))
                if key in new:
                    expected.append((version, "update_postimage" if key in old else "insert", key, *new[key]))
        rows = self.topic.changes(since, until).select(*COLUMNS).collect()
        # An operation can make several commits, of which the model knows the last.
        actual = [(min(version for version in versions if version >= row[0]), *row[1:]) for row in rows]
        assert sorted(actual) == sorted(expected)
        return expected


def create_model(lake, **settings):
    config = {"compaction.strategy": "column", "compaction.strategy.column": "revision", **settings}
    value = "revision INT, tags MAP<STRING, INT>"
    return Model(lake.create_topic("t", key="INT", value=value, partitions=2, settings=config))


def apply_feed(copy, feed):
    rows = {row["key"]: tuple(row) for row in copy}
    for *row, change, _ in feed.orderBy("_commit_version").collect():
        if change == "delete":
            rows.pop(row[0], None)
        elif change != "update_preimage":
            rows[row[0]] = tuple(row)
    return sorted(rows.values())


@pytest.mark.long
def test_merges_and_the_command(lake, cli):
    model = create_model(lake)
    first = model.write((1, 1, False), (2, 1, False), (3, 5, False))
    last = model.write((1, 2, False), (2, 2, True), (3, 4, False), (4, 1, False), (5, 1, True))
    assert len(model.assert_feed(0, last)) == 7
    printed = cli(f"--root {lake.root} changes t --since {first} --format json")
    assert [(row["key"], row["_change_type"]) for row in map(json.loads, printed.out.splitlines())] == [
        (2, "delete"),
        (4, "insert"),
        (1, "update_preimage"),
        (1, "update_postimage"),
    ], printed.err
    assert model.assert_feed(last, last) == []
    with pytest.raises(InvalidRequest, match="after until"):
        model.topic.changes(last, first)
    with pytest.raises(NotFound):
        model.topic.changes(last + 1)


@pytest.mark.long
def test_new_column_rule_change_and_erasure(lake):
    model = create_model(lake)
    topic = model.topic
    first = model.write((1, 5, False), (1, 4, False), (2, 1, False), (3, 1, False))
    topic.configure({"compaction.strategy": "offset"}, value="revision INT, tags MAP<STRING, INT>, note STRING")
    copy = topic.latest(at=first).collect()
    topic.merge(rebuild=True)
    topic.erase(2)
    assert apply_feed(copy, topic.changes(first)) == sorted(map(tuple, topic.latest().collect()))
    rows = topic.changes(0).filter("key = 2").select(*COLUMNS[1:]).collect()
    assert list(map(tuple, rows)) == [("delete", 2, None, None, None)]
