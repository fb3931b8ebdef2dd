"""A revert names the keys that still depend on the load, also if the log no longer shows that."""

from __future__ import annotations

import re

import pytest

from lakelog import InvalidRequest, LakelogWarning
from tests.recovery.revert.lakes import append, compact, create, read, revert_accepting, vacuum

pytestmark = pytest.mark.long


@pytest.mark.required
def test_an_insert_only_value_of_the_load_is_reported_and_the_advice_corrects_it(lake):
    topic = create(lake, {"insert.only.columns": "v"})

    def load(v, keys):
        return topic.append([{"id": key, "v": v, "rev": 1} for key in keys])

    load("first", [1])
    bad = load("bad", [1, 2, 3])
    load("good", [1, 2])
    topic.merge()
    with pytest.warns(LakelogWarning, match="does not correct v") as warned:
        assert revert_accepting(topic, bad).derived_keys == [{"id": 2}]
    assert read(topic) == {1: "first", 2: "bad"}

    unset, restore = re.findall(r"lake\.topic.*?}\)", " ".join(str(warning.message) for warning in warned))
    eval(unset, {"lake": lake})
    topic.refresh()
    load("good", [2])
    eval(restore, {"lake": lake})
    assert lake.topic("t").config.text("insert.only.columns") == "v"
    assert dict(topic.latest(fresh=True).select("id", "v").collect()) == {1: "first", 2: "good"}


def test_a_revert_stops_until_the_rows_that_took_its_values_are_loaded_in_full(lake):
    topic = create(lake, {"publish.table": True})
    append(topic, "good", [1, 2])
    bad = append(topic, "bad", [1, 2])
    topic.append([{"id": 1, "rev": 2}], partial=True)
    topic.merge()
    with pytest.raises(InvalidRequest, match=r"for 1 key.*For example: id=1\..*derived_rows:"):
        topic.revert(bad)
    assert read(topic) == {1: "bad", 2: "bad"}
    append(topic, "good", [1], rev=2)
    topic.merge()
    topic.revert(bad)
    published = lake.spark.read.format("delta").load(f"{lake.root}/t/published")
    assert sorted(published.collect()) == [(1, "good", 2), (2, "good", 1)]


def test_partial_updates_are_reported_after_the_load_was_compacted(lake):
    topic = create(lake)
    append(topic, "good", [1, 2, 3])
    topic.merge()
    bad = append(topic, "bad", [1, 3])
    topic.append([{"id": 1, "rev": 2}, {"id": 2, "rev": 2}], partial=True)
    compact(topic)
    exact = topic.revert(bad, dry_run=True)
    assert (exact.changed, exact.derived_keys) == (1, [{"id": 1}])
    # Without the load's record, nothing tells the two updates apart.
    vacuum(topic.bronze)
    cautious = topic.revert(bad, dry_run=True)
    assert (cautious.changed, cautious.derived_keys) == (1, [{"id": 1}, {"id": 2}])


@pytest.mark.parametrize("token", ["dump", None])
def test_a_later_dump_is_noticed_although_it_changed_nothing(lake, token):
    topic = create(lake)
    append(topic, "first", [1])
    second = append(topic, "second", [1])
    topic.merge()
    topic.sync([{"id": 1, "v": "second", "rev": 1}], token=token)
    assert topic.sync([{"id": 1, "v": "second", "rev": 1}]).appended.version is None
    result = topic.revert(second, dry_run=True)
    assert (result.kept, result.changed, result.derived) == (1, 0, 0)
