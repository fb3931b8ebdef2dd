"""A publish uses the rows of the run's merge only if they are all that is pending."""

import contextlib
from unittest import mock

import pytest

from lakelog.latest import handover
from lakelog.publishing import rows
from lakelog.storage import own_session
from tests.scale.losses import list_checkpoints, remove_checkpoint_blocks
from tests.table_sizes import set_table_size

pytestmark = pytest.mark.classic("checkpoints are listed through the JVM")


@contextlib.contextmanager
def as_one_run():
    """Yield a mock that records the publisher's reads of the latest table."""
    with (
        own_session.open_scope(),
        handover.keep_merged_rows(),
        mock.patch.object(rows, "read_stored", wraps=rows.read_stored) as read_stored,
    ):
        yield read_stored


@pytest.mark.parametrize("size", ["tiny", pytest.param("large", marks=pytest.mark.long)])
def test_published_rows_do_not_depend_on_the_handover(spark, lake, monkeypatch, size):
    set_table_size(monkeypatch, size)
    topic = lake.create_topic("t", key="STRING", value="INT", config={"publish.table": True})
    earlier = list_checkpoints(spark)

    def merge(**values):
        topic.append([{"key": key, "value": value} for key, value in values.items()])
        topic.merge()

    def publish():
        return sorted(spark.read.load(topic.publish().table, "delta").collect())

    merge(a=1, b=1)
    topic.publish()

    with as_one_run() as read_stored:
        merge(a=2, b=None, c=2)
        assert publish() == [("a", 2), ("c", 2)]
    assert not read_stored.called

    with as_one_run():
        merge(a=None)
        merge(d=3)
        assert publish() == [("c", 2), ("d", 3)]

    with as_one_run() as read_stored:
        merge(c=4)
        remove_checkpoint_blocks(spark, earlier)
        assert publish() == [("c", 4), ("d", 3)]
    assert read_stored.called
    assert list_checkpoints(spark) <= earlier
