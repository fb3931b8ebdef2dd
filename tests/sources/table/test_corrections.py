"""A bad batch of events is reverted, and an overwrite corrects it. The good rows that both have must end up loaded."""

import pytest

from lakelog import InvalidRequest, Lake, LakelogWarning
from lakelog.api.binding.access import get_context
from lakelog.sources.append import append_from
from lakelog.sources.table import TableSource
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sources.table.bronze import FEED, Bronze, deny_commit_files
from tests.sources.table.writers import ForeignTable, create_topic, load

pytestmark = pytest.mark.long


def test_a_day_is_corrected_after_later_days(lake, tmp_path):
    table = ForeignTable(tmp_path / "raw")
    table.write({1: 10})
    table.write({2: 20}, day=2, mode="overwrite", predicate="day = 2")
    table.write({9: -1}, day=3)
    table.write({4: 40}, day=4)
    topic = create_topic(lake)
    source = TableSource(str(table.path), starting_version=0, removed_rows="ignore")
    append_from(get_context(topic), [source])
    topic.revert("raw@v1", "raw@v2")
    table.write({2: 20, 3: 30}, day=2, mode="overwrite", predicate="day = 2")
    assert load(topic, source) == {1: 10, 2: 20, 3: 30, 4: 40}


def test_an_appended_batch_is_corrected_in_a_protected_catalog_over_spark_connect(spark, monkeypatch):
    deny_commit_files(monkeypatch)
    with create_schema(spark) as schema, connect_to(spark) as client:
        options = {"properties": FEED, "starting_version": 0, "removed_rows": "ignore"}
        bronze = Bronze(Lake(client, schema), f"{schema}.raw", **options)
        bronze.insert("(1, 10, 1, 'I', 1), (2, -1, 1, 'I', 1)")
        bronze.run()
        bronze.topic.revert(f"{schema}.raw@v1")
        bronze.sql("INSERT INTO {} REPLACE WHERE day = 1 VALUES (1, 10, 1, 'I', 1)")
        bronze.run()
        assert bronze.read_published() == {1: 10}


def test_a_revert_after_the_correction_stops_and_the_advice_works(lake, tmp_path):
    table = ForeignTable(tmp_path / "raw")
    for batch in ({1: 10, 2: -1}, {1: 10}, {3: 30}):
        table.write(batch, mode="overwrite")
    topic = create_topic(lake)
    source = TableSource(str(table.path), starting_version=0, removed_rows="ignore")
    append_from(get_context(topic), [source])
    finding = r"raw was overwritten .* in version 1\. .* append them"
    with pytest.warns(LakelogWarning, match=finding):
        topic.revert("raw@v0", dry_run=True)
    with pytest.raises(InvalidRequest, match=finding) as stop:
        topic.revert("raw@v0")
    table.write({1: 10})
    topic.resume(accept=stop.value.details["accept"])
    with pytest.warns(LakelogWarning, match=finding):
        topic.revert("raw@v0")
    assert load(topic, source) == {1: 10, 3: 30}


@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_a_replacement_loads_the_correction_of_a_skipped_version(lake, tmp_path):
    table = ForeignTable(tmp_path / "raw")
    table.write({1: 10})
    table.write({2: 20, 3: -1}, mode="overwrite")
    options = {"starting_version": 0, "removed_rows": "ignore"}
    source = TableSource(str(table.path), **options)
    lake.init("t", table.path, key_columns="id", order_by="none", **options)
    append_from(get_context(lake.topic("t")), [source])
    lake.topic("t").revert("raw@v1")
    table.write({2: 20, 4: 40}, mode="overwrite")
    lake.init("t", table.path, key_columns="id", order_by="none", replace=True, **options)
    assert load(lake.topic("t"), source) == {1: 10, 2: 20, 4: 40}


@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_a_reload_after_a_replacement_stops_before_the_reverted_version(lake, tmp_path):
    table = ForeignTable(tmp_path / "raw")
    table.write({1: 10, 2: 20})
    table.write({1: 11}, mode="overwrite")
    options = {"starting_version": 0, "removed_rows": "delete", "reload_without_feed": True}
    source = TableSource(str(table.path), **options)
    lake.init("t", table.path, key_columns="id", order_by="none", **options)
    append_from(get_context(lake.topic("t")), [source])
    table.write({1: -1}, mode="overwrite")
    append_from(get_context(lake.topic("t")), [source])
    lake.topic("t").revert("raw@v2")
    lake.init("t", table.path, key_columns="id", order_by="none", replace=True, **options)
    assert load(lake.topic("t"), source) == {1: 11}
