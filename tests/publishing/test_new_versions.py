"""A publish leaves out its test for equal values only if no resend can reach the change data feed."""

import pytest

from lakelog.model.config import ALL_VECTORS
from lakelog.storage import tables
from tests.publishing.tables import read_feed, read_published
from tests.table_sizes import set_table_size


def build_row(key, rev, note="a", *, tombstone=False):
    return {"key": {"id": key}, "value": {"rev": rev, "note": note}, "tombstone": tombstone}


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
    assert read_published(topic) == [(1, 5, "a"), (2, 1, "a"), (3, None, "a")]
