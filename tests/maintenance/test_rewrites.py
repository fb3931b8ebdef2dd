"""Maintenance combines, purges and sorts only when the changes call for it, and streams never see that."""

import itertools
import json
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from pyarrow import parquet

from lakelog.api.binding.access import get_context
from lakelog.latest import layout
from lakelog.maintenance import baselines, facts, keyed_tables, rewrites, small_files, vacuuming
from lakelog.maintenance.baselines import Baseline
from lakelog.metadata.progress import LogPosition, Progress
from lakelog.metadata.published_table import identify_lineage
from lakelog.model.config import ALL_VECTORS
from lakelog.model.ordering import OrderingRule
from lakelog.model.targets import CURRENT
from lakelog.publishing import target
from lakelog.publishing.state import Cursor
from lakelog.storage import history, purging, table_properties
from lakelog.storage.file_changes import FileChanges
from tests.serverless import simulate_serverless
from tests.table_sizes import set_table_size

DAY_MS = 86_400_000
LAG_DAYS = 10
ROWS = 4000
FILES = 4
COMBINING = json.dumps({"lakelog": "maintain", small_files.COMBINED: True})
SETTINGS = {**ALL_VECTORS, "publish.table": True, "max.compaction.lag.ms": LAG_DAYS * DAY_MS}
# The metrics of a replaceWhere that changes one row in a hundred.
REPLACED = {"numFiles": 10, "numRemovedFiles": 1, "numCopiedRows": 990, "numOutputRows": 1000, "numOutputBytes": 10**9}


def build_commit(version, operation="MERGE", *, predicate="[]", tag=None, **metrics):
    metrics = {name: str(number) for name, number in metrics.items()}
    described = {"operationParameters": {"predicate": predicate}, "userMetadata": tag}
    return {"version": version, "operation": operation, "operationMetrics": metrics, **described}


def build_merges(first, count, size=10, removed=0):
    return [
        build_commit(version, numTargetFilesAdded=1, numTargetFilesRemoved=removed, numTargetBytesAdded=size)
        for version in reversed(range(first, first + count))
    ]


@pytest.mark.parametrize(
    ("commits", "expected"),
    [
        (build_merges(0, 15), False),
        (build_merges(0, 16), True),
        (build_merges(0, 16, size=1000), False),
        (build_merges(0, 16, removed=1), False),
        ([*build_merges(31, 15), build_commit(30, "OPTIMIZE"), *build_merges(0, 30)], False),
        ([*build_merges(31, 16), build_commit(30, "OPTIMIZE")], True),
        # Only the step's own OPTIMIZE of a part of the table counts.
        ([build_commit(16, "OPTIMIZE", predicate="segment < 0"), *build_merges(0, 16)], True),
        ([build_commit(16, "OPTIMIZE", predicate="segment >= 0", tag=COMBINING), *build_merges(0, 16)], False),
        # The history has expired.
        (build_merges(30, 1), True),
    ],
)
def test_recent_commits_tell_whether_small_files_have_gathered(commits, expected):
    assert small_files.has_many_small_files(commits, 1000) == expected


def test_each_operation_names_its_file_metrics_differently():
    assert FileChanges.of(build_commit(1, "WRITE", numFiles=3, numRemovedFiles=1, numOutputBytes=9)) == (3, 1, 9)
    assert FileChanges.of(build_commit(1, "OPTIMIZE", numAddedFiles=1, numRemovedFiles=5, numAddedBytes=7)) == (1, 5, 7)
    assert FileChanges.of(build_commit(1, "WRITE", num_added_files=4)) == (1, 0, 0)
    assert FileChanges.of({"operation": "VACUUM END", "operationMetrics": None}) == (0, 0, 0)


def test_files_that_only_get_a_deletion_vector_do_not_count_as_written():
    assert FileChanges.of(build_commit(1, "WRITE", **REPLACED, numRemovedBytes=0)) == (2, 1, 10**7)
    assert FileChanges.of(build_commit(1, "WRITE", **REPLACED, numRemovedBytes=10**9)) == (10, 1, 10**9)


@pytest.mark.parametrize(
    "text", ["", "[]", "{", '{"silver": 1}', '{"silver": {"other": 1}}', '{"s": {"offsets": ["1"], "counted": 1}}']
)
def test_invalid_baselines_count_as_missing(text):
    assert baselines.parse({baselines.PROPERTY: text}) == {}


def test_a_baseline_is_read_as_it_was_stored():
    baseline = Baseline([3, 4], counted=7, purged_at=5, files=2, layout="vectors", z_order=["day"], z_order_bytes=9)
    assert baselines.parse({baselines.PROPERTY: json.dumps({"silver": baseline._asdict()})}) == {"silver": baseline}


@pytest.mark.parametrize(
    ("commits", "retention", "expected"),
    [
        (build_merges(0, 9, size=10**7), None, True),
        (build_merges(0, 10, size=10**7), None, False),
        ([build_commit(10, "VACUUM END"), *build_merges(0, 10, size=10**7)], "interval 30 days", True),
        ([build_commit(1, "WRITE", numFiles=9, numOutputBytes=10**9)], None, True),
        ([build_commit(1, "WRITE", numFiles=9, numRemovedFiles=9, numOutputBytes=10**9)], None, False),
        ([build_commit(1, "WRITE", **REPLACED, numRemovedBytes=0)], None, True),
        ([build_commit(1, "WRITE", **REPLACED, numRemovedBytes=10**9)], None, False),
        # A first load replaces only the control rows.
        ([build_commit(1, "WRITE", numRemovedFiles=1, numRemovedBytes=4000, numOutputBytes=10**9)], None, True),
        (build_merges(0, 1), "interval 6 days", False),
        (build_merges(0, 1), "interval 0 hours", False),
        (build_merges(0, facts.RECENT_COMMITS), None, False),
    ],
)
def test_a_vacuum_waits_unless_old_files_would_pile_up(commits, retention, expected):
    table = SimpleNamespace(commits=commits, size=10**9, detail={"properties": {vacuuming.RETENTION: retention}})
    assert vacuuming.can_wait(table) == expected


@pytest.mark.parametrize(
    ("lag", "interval", "first_day"), [(30, 1, 29), (30, 7, 23), (30, 0, 23), (10, 0, 5), (1, 0, 0)]
)
def test_a_purge_is_due_if_the_next_maintenance_may_be_too_late(lag, interval, first_day):
    due = [rewrites.is_purge_due(day * DAY_MS, lag=lag * DAY_MS, interval=interval * DAY_MS) for day in range(lag)]
    assert due.index(True) == first_day


@pytest.mark.parametrize(("gaps", "day"), [([1], 28), ([1, 2], 27), ([7], 28), ([14], 28), ([20], 20)])
def test_runs_purge_within_the_lag_however_far_apart_they_are(gaps, day):
    age = 0
    for gap in itertools.cycle(gaps):
        age += gap
        if rewrites.is_purge_due(age * DAY_MS, lag=30 * DAY_MS, interval=DAY_MS, idle=gap * DAY_MS):
            break
    assert age == day


@pytest.mark.parametrize(("publishers", "expected"), [([], False), (["new"], False), (["new", "earlier"], True)])
def test_a_table_that_another_topic_has_published_may_hide_rows_of_any_age(monkeypatch, publishers, expected):
    def start(uuid):
        return Progress.start({0: LogPosition(1, 0, None)}, {}, rule=OrderingRule("offset"), uuid=uuid, generation=0)

    cursors = [Cursor("t", uuid, 1, "", identify_lineage(start(uuid)), [1], "") for uuid in publishers]
    commits = [*(build_commit(1, tag=cursor.to_commit_metadata(0)) for cursor in cursors), build_commit(0, "WRITE")]
    monkeypatch.setattr(keyed_tables, "open_table", lambda *_: SimpleNamespace(history=lambda limit: commits))
    table = keyed_tables.PublishedTable(SimpleNamespace(spark=None, target=CURRENT), None)
    table.facts = SimpleNamespace(detail={"tableFeatures": ["deletionVectors"]})
    assert table.predates(start("new")) == expected


@pytest.fixture
def large_tables(monkeypatch):
    set_table_size(monkeypatch, "large")
    monkeypatch.setattr(layout, "compute_file_rows", lambda *_, **__: ROWS // FILES)
    monkeypatch.setattr(small_files, "MIN_LIMIT", 1)
    monkeypatch.setattr(small_files, "MIN_UNORDERED_LIMIT", 1)
    monkeypatch.setattr(small_files, "MIN_SMALL_FILES", 4)


def create_orders(lake, settings=SETTINGS):
    topic = lake.create_topic("t", key="id BIGINT", value="rev INT, note STRING", order_by="rev", settings=settings)
    change(topic, 0, range(ROWS))
    return topic


def change(topic, rev, keys):
    rows = topic.spark.range(keys.start, keys.stop, keys.step, 1)
    topic.append(rows.selectExpr("id", f"{rev} AS rev", f"sha2(concat(id, ' {rev}'), 256) AS note"))
    topic.merge()
    topic.publish()


def list_files(topic, table):
    uris = history.list_input_files(topic.spark.table(table.sql()))
    return {urlsplit(uri).path for uri in uris if "bucket=-1" not in uri}


def count_stored_rows(topic, table):
    """Count the rows in a table's live files, including those that deletion vectors hide."""
    return sum(parquet.read_metadata(path).num_rows for path in list_files(topic, table))


def count_revisions(topic):
    return dict(topic.spark.table(target.locate(get_context(topic).log).sql()).groupBy("rev").count().collect())


def list_data_changes(table, after):
    """List whether each file action of the commits after a version changes data, which a stream would read."""
    commits = [path for path in Path(table.path, "_delta_log").glob("?" * 20 + ".json") if int(path.stem) > after]
    actions = [action for path in commits for line in path.open() for action in json.loads(line).values()]
    return [action["dataChange"] for action in actions if "path" in action]


@pytest.mark.long
@pytest.mark.required
def test_small_files_are_combined_and_hidden_values_purged_without_a_sort(lake, clock, large_tables):
    topic = create_orders(lake)
    both = (topic.silver, target.locate(get_context(topic).log))
    loaded = [list_files(topic, table) for table in both]
    change(topic, 1, range(ROWS - 10, ROWS))
    assert topic.maintain().files == {}

    for rev in (2, 3, 4):
        change(topic, rev, range(ROWS - 10 * rev, ROWS - 10 * rev + 10))
    version = topic.status().published.version
    clock.tick((LAG_DAYS - 2) * DAY_MS)
    combined = topic.maintain().files
    assert (combined["silver"], combined["published"]) == ((4, 1), (4, 1))
    assert all(files < list_files(topic, table) for files, table in zip(loaded, both, strict=True))
    assert [count_stored_rows(topic, table) for table in both] == [ROWS + 40] * 2

    clock.tick(DAY_MS)
    assert topic.maintain().files == {"silver": (1, 1), "published": (1, 1)}
    assert [count_stored_rows(topic, table) for table in both] == [ROWS] * 2
    assert set(list_data_changes(both[1], version)) == {False}
    assert count_revisions(topic) == {0: ROWS - 40, 1: 10, 2: 10, 3: 10, 4: 10}
    assert topic.publish().version is None


@pytest.mark.long
def test_a_table_is_sorted_once_a_fifth_of_its_rows_differ(lake, large_tables):
    topic = create_orders(lake, {**SETTINGS, "publish.history.table": True, "history.keep": True})
    for rev in (1, 2):
        change(topic, rev, range(0, ROWS, 7))
    assert not {"silver", "published"} & set(topic.maintain().files), "the same seventh has changed twice"

    change(topic, 3, range(1, ROWS, 7))
    assert {"silver", "published"} <= set(topic.maintain().files)
    assert [count_stored_rows(topic, table) for table in (topic.silver, target.locate(get_context(topic).log))] == [
        ROWS
    ] * 2
    stored = baselines.parse(table_properties.read(topic.spark, topic.silver))
    assert stored["silver"].offsets == stored["published"].offsets == [topic.ends()[0]]
    assert stored["history"].offsets[0] > ROWS
    assert topic.maintain().files == {}
    assert topic.verify().problems == []


@pytest.mark.long
def test_full_maintenance_sorts_and_purges_after_one_change(lake, cli, large_tables):
    topic = create_orders(lake, {**ALL_VECTORS, "publish.table": True})
    change(topic, 1, range(1))
    assert topic.maintain().files == {}
    assert cli(["maintain", "t", "--full", "--root", lake.root]).code == 0
    assert [count_stored_rows(topic, table) for table in (topic.silver, target.locate(get_context(topic).log))] == [
        ROWS
    ] * 2


@pytest.mark.long
def test_where_reorg_fails_on_executors_a_purge_sorts(lake, clock, monkeypatch, large_tables):
    topic = create_orders(lake)
    change(topic, 1, range(ROWS - 1, ROWS))
    topic.maintain()
    monkeypatch.setattr(purging, "_reorganize", lambda spark, table: None)
    clock.tick(LAG_DAYS * DAY_MS)
    assert topic.maintain().skipped == []
    assert [count_stored_rows(topic, table) for table in (topic.silver, target.locate(get_context(topic).log))] == [
        ROWS
    ] * 2


@pytest.mark.long
def test_a_platform_that_rejects_the_size_limit_keeps_its_sorted_files(lake, clock, large_tables):
    topic = create_orders(lake)
    for rev in range(1, 5):
        change(topic, rev, range(rev, rev + 1))
    with simulate_serverless(topic.spark):
        maintained = topic.maintain()
        assert maintained.files == {}
        assert ["small files are not combined" in reason for reason in maintained.skipped] == [True, True]
        clock.tick(LAG_DAYS * DAY_MS)
        topic.maintain()
    assert [count_stored_rows(topic, table) for table in (topic.silver, target.locate(get_context(topic).log))] == [
        ROWS
    ] * 2


@pytest.mark.long
def test_a_z_order_outlasts_the_history_that_shows_it(lake, monkeypatch, large_tables):
    topic = create_orders(lake)
    table = target.locate(get_context(topic).log)
    history.optimize(topic.spark, table, z_order=["note"], conf={history.MAX_FILE_SIZE: "40000"})
    assert topic.maintain().files == {}
    monkeypatch.setattr(facts, "RECENT_COMMITS", 1)
    change(topic, 1, range(0, ROWS, 3))
    assert "published" in topic.maintain().files
    commits = topic.spark.sql(f"DESCRIBE HISTORY {table.sql()}").filter("operation = 'OPTIMIZE'").collect()
    assert [commit["operationParameters"]["zOrderBy"] for commit in commits] == ['["note"]'] * 2


@pytest.mark.long
def test_a_z_order_does_not_follow_the_topic_to_another_table(lake, spark, tmp_path, large_tables):
    topic = create_orders(lake, {"publish.table": f"{tmp_path}/first"})
    history.optimize(spark, target.locate(get_context(topic).log), z_order=["rev"])
    topic.maintain()
    columns = "id BIGINT, rev INT, note STRING"
    spark.sql(f"CREATE TABLE delta.`{tmp_path}/second` ({columns}) USING delta PARTITIONED BY (rev)")
    topic.configure({"publish.table": f"{tmp_path}/second"})
    topic.publish()
    assert topic.maintain(full=True).skipped == []
    assert baselines.parse(table_properties.read(spark, topic.silver))["published"].z_order is None


@pytest.mark.long
def test_maintenance_and_erasure_purge_a_table_with_liquid_clustering(lake, spark, tmp_path, clock, large_tables):
    name = f"delta.`{tmp_path}/own`"
    spark.sql(
        f"CREATE TABLE {name} (id BIGINT, day INT) USING delta CLUSTER BY (day)"
        " TBLPROPERTIES (delta.enableDeletionVectors = true)"
    )
    spark.sql(f"INSERT INTO {name} SELECT id, int(id % 7) FROM range(0, {ROWS}, 1, 2)")
    spark.sql(f"OPTIMIZE {name}").collect()
    lake.adopt("t", f"{tmp_path}/own", key_columns="id", settings={"max.compaction.lag.ms": LAG_DAYS * DAY_MS})
    topic = lake.topic("t")
    table = target.locate(get_context(topic).log)
    topic.append([{"key": {"id": 5}, "tombstone": True}])
    topic.merge()
    version = topic.publish().version
    topic.maintain()
    assert count_stored_rows(topic, table) == ROWS

    clock.tick(LAG_DAYS * DAY_MS)
    assert topic.maintain().skipped == []
    assert count_stored_rows(topic, table) == ROWS - 1
    assert set(list_data_changes(table, version)) == {False}
    assert topic.publish().version is None

    spark.sql(f"OPTIMIZE {name}").collect()
    topic.erase({"id": 6})
    assert count_stored_rows(topic, table) == spark.table(name).count() == ROWS - 2
    assert spark.sql(f"DESCRIBE DETAIL {name}").first()["clusteringColumns"] == ["day"]
