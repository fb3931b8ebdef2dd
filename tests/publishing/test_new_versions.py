"""A publish leaves out its test for equal values only if no resend can reach the change data feed."""

import pytest

from lakelog.metadata.progress import LogPosition, Progress
from lakelog.model.config import ALL_VECTORS
from lakelog.model.ordering import OrderingRule
from lakelog.storage import tables
from tests.publishing.tables import read_feed, read_published
from tests.table_sizes import set_table_size


def build_row(key, rev, note="a", *, tombstone=False):
    return {"key": {"id": key}, "value": {"rev": rev, "note": note}, "tombstone": tombstone}


def test_the_progress_knows_from_which_offset_all_records_have_a_version():
    def list_ends(*ends):
        return {index: LogPosition(end, 0, None) for index, end in enumerate(ends)}

    rule = OrderingRule("column", columns=("rev",))
    loaded = Progress.start(list_ends(5, 5), {}, rule=rule, uuid="u", generation=0)
    risen = loaded.after(list_ends(7, 5), {}, all_versioned=True).after(list_ends(9, 5), {}, all_versioned=True)
    assert [risen.is_versioned_from(since) for since in ([5, 5], [7, 5], [4, 5], [5, 4])] == [True, True, False, False]
    again = risen.after(list_ends(10, 5), {}).after(list_ends(12, 6), {}, all_versioned=True)
    assert [again.is_versioned_from(since) for since in ([10, 5], [9, 5])] == [True, False]


@pytest.mark.long
@pytest.mark.required
def test_only_rising_versions_skip_the_comparison_of_values(lake, monkeypatch):
    set_table_size(monkeypatch, "large")
    config = {**ALL_VECTORS, "publish.table": True}
    topic = lake.create_topic("t", key="id INT", value="rev INT, note STRING", order_by="rev", settings=config)
    statements = []
    merge = tables.merge
    monkeypatch.setattr(tables, "merge", lambda *a, **options: statements.append(options) or merge(*a, **options))

    def publish(*rows):
        topic.append(list(rows))
        topic.merge()
        version = topic.publish().version
        updated = [row[0] for row in read_feed(topic, version) if row[-1] == "update_postimage"]
        return updated, bool(statements) and "AND NOT (struct" in statements[-1]["clauses"]

    publish(build_row(1, 1), build_row(2, 1), build_row(3, None))
    assert publish(build_row(1, 2), build_row(2, 0, "late")) == ([1], False)
    resends = {
        "the same version": [build_row(2, 1)],
        "no version": [build_row(3, None)],
        "after a delete without a version": [build_row(2, None, tombstone=True), build_row(2, 1)],
    }
    for rev, (name, rows) in enumerate(resends.items(), 3):
        assert publish(build_row(1, rev), *rows) == ([1], True), name
    assert publish(build_row(1, 6)) == ([1], False)
    # The delete and the resend are in different merges of one publish.
    topic.append([build_row(2, None, tombstone=True)])
    topic.merge()
    assert publish(build_row(1, 7), build_row(2, 1)) == ([1], True)
    assert read_published(topic) == [(1, 7, "a"), (2, 1, "a"), (3, None, "a")]
