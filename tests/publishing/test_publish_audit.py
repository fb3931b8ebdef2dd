"""`publish` gives readers only the version that it has audited."""

import json

import pytest

from lakelog.job.commands.self_test import SUITE
from lakelog.publishing import state
from lakelog.recovery.restore import restore

pytestmark = pytest.mark.long


@pytest.fixture
def topic(lake, tmp_path):
    suite = tmp_path / "suites" / "t" / "table.json"
    suite.parent.mkdir(parents=True)
    suite.write_text(json.dumps(SUITE))
    settings = {"publish.table": True, "quality.suites": str(tmp_path / "suites")}
    topic = lake.create_topic("t", key="id BIGINT", value="revision BIGINT", settings=settings)
    merge(topic, 1)
    return topic


def merge(topic, revision):
    topic.append([{"id": 1, "revision": revision}])
    topic.merge()


def read_published(topic):
    return dict(map(tuple, topic.spark.read.format("delta").load(f"{topic.root}/t/published").collect()))


def test_concurrent_merge_is_not_published_unchecked(topic, lake, monkeypatch):
    topic.publish()
    assert topic.publish().version is None
    is_due = state.is_due

    def merge_after_the_answer(log):
        answer = is_due(log)
        merge(lake.topic("t"), -1)
        return answer

    monkeypatch.setattr(state, "is_due", merge_after_the_answer)
    assert topic.publish().version is None
    assert read_published(topic) == {1: 1}


def test_interrupted_restore_ends_before_the_audit(topic, monkeypatch):
    topic.snapshot("good")
    merge(topic, 2)

    def die(*arguments, **options):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(restore, "finish", die)
        with pytest.raises(KeyboardInterrupt):
            topic.restore("good")
    topic.publish()
    assert read_published(topic) == {1: 1}
