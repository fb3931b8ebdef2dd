"""The owner of a table of current rows repairs a row without a key. That must not leave the topic stuck."""

import pytest

from lakelog.model.mapping import RowMapping
from lakelog.sources.table import TableSource
from tests.sources.table.writers import ForeignTable, create_topic, load

pytestmark = pytest.mark.long


@pytest.mark.parametrize("has_feed", [True, False])
def test_the_removal_of_a_row_without_a_key_deletes_nothing(lake, tmp_path, has_feed):
    table = ForeignTable(tmp_path / "raw", has_feed=has_feed)
    topic = create_topic(lake)
    mapping = RowMapping(where="id IS NOT NULL")
    source = TableSource(str(table.path), removed_rows="delete", reload_without_feed=True, mapping=mapping)
    table.write({1: 10, 2: 20, None: 30})
    assert load(topic, source) == {1: 10, 2: 20}
    table.write({1: 10, 3: 30}, mode="overwrite")
    assert load(topic, source) == {1: 10, 3: 30}


def test_a_topic_that_only_keeps_its_log_reloads_the_newest_overwrite(lake, tmp_path):
    table = ForeignTable(tmp_path / "raw")
    topic = create_topic(lake)
    topic.configure({"history.keep": True})
    source = TableSource(str(table.path), removed_rows="delete", reload_without_feed=True)
    table.write({1: 10})
    load(topic, source)
    table.write({1: 11, None: 20}, mode="overwrite")
    table.write({1: 11, 2: 20}, mode="overwrite")
    assert load(topic, source) == {1: 11, 2: 20}
