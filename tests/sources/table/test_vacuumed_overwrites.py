"""A restore tells which batches of a staging table can be loaded again."""

import pytest
from deltalake import DeltaTable

from lakelog.api.binding.access import get_context
from lakelog.log.loads import Appends
from lakelog.log.source_positions import TableVersion
from lakelog.sources.append import append_from
from lakelog.sources.table import TableSource
from tests.sources.table.writers import ForeignTable, create_topic


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_overwrite_without_a_feed_expires_with_the_version_before_it(lake, tmp_path):
    table = ForeignTable(tmp_path / "staging")
    table.write({1: 10})
    table.write({2: 20}, mode="overwrite")
    topic = create_topic(lake)
    source = TableSource(str(table.path), starting_version=1, removed_rows="ignore")
    append_from(get_context(topic), [source])
    DeltaTable(table.path).vacuum(0, dry_run=False, enforce_retention_duration=False)
    table.write({3: 30}, mode="overwrite")
    append_from(get_context(topic), [source])

    entries = Appends(get_context(topic).log).entries
    assert len(entries) == 2
    assert [TableVersion.of(entry).version for entry in source.select_expired(get_context(topic).log, entries)] == [1]
