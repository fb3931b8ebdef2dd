"""A step that loses its local checkpoints is repeated, and writes each record once."""

from __future__ import annotations

import functools
import uuid

import pytest

from lakelog import Conflict, Damaged, FencedEpoch, Lake
from lakelog.compaction import rewrite
from lakelog.log import append, bronze, guard
from lakelog.model import limits
from lakelog.quality import engine
from lakelog.quality.merge_gate import MergeGate
from lakelog.recovery.revert import changes
from lakelog.storage import checkpoint_scope, lost_executors
from tests.interleaving import run_before_first_call
from tests.platforms.connect_server import connect_to
from tests.quality import folders
from tests.scale.losses import list_checkpoints, remove_checkpoint_blocks, run_before_writes
from tests.table_sizes import set_table_size

pytestmark = pytest.mark.classic("blocks are removed through the JVM")
LOST = "[CHECKPOINT_RDD_BLOCK_ID_NOT_FOUND] Checkpoint block rdd_7_0 not found!"


@pytest.fixture
def lose(spark):
    """Remove the blocks of the checkpoints that this test has made."""
    return functools.partial(remove_checkpoint_blocks, spark, list_checkpoints(spark))


def count_repeats(caplog):
    return sum("an executor was lost" in message for message in caplog.messages)


def create_topic(lake, config=None):
    return lake.create_topic("t", key="id BIGINT", value="batch INT", settings=config)


def build_batch(spark, batch, first=0):
    return spark.range(first, first + 10, 1, 2).selectExpr("id", f"{batch} AS batch")


def count_batches(rows):
    return dict(rows.groupBy("batch").count().collect())


def read_log(topic):
    return [row[0] for row in topic.read().orderBy("offset").select("key.id").collect()]


def test_repeats_are_replicated_and_limited():
    replicas = []

    def fail(is_repeat):
        replicas.append(checkpoint_scope.get_replicas())
        raise RuntimeError(LOST)

    with pytest.raises(Conflict, match="orders: Spark lost intermediate rows") as caught:
        lost_executors.repeat_if_lost("orders", fail)
    assert (caught.value.name, caught.value.exit_code, replicas) == ("EXECUTOR_LOST", 75, [1, 2, 2, 2])


def test_append_with_an_unknown_outcome_is_not_repeated():
    assert not lost_executors.is_lost(Damaged(f"the append failed ({LOST})", name="OUTCOME_UNKNOWN"))


def check_main_steps(lake, lose, monkeypatch):
    topic = create_topic(lake, {"publish.table": True})
    topic.append(build_batch(lake.spark, 1))
    topic.merge()
    table = topic.publish().table
    run_before_writes(monkeypatch, ["bronze", "silver", table], lose)

    assert topic.append(build_batch(lake.spark, 2, first=6)).offsets == {0: (10, 20)}
    merged = topic.merge()
    published = topic.publish()

    assert (merged.inserted, merged.updated) == (published.inserted, published.updated) == (6, 4)
    assert read_log(topic) == [*range(10), *range(6, 16)]
    assert count_batches(lake.spark.table(f"delta.`{table}`" if "/" in table else table)) == {1: 6, 2: 10}
    return topic


@pytest.mark.long
def test_append_merge_publish_and_clean_are_repeated(lake, lose, monkeypatch, caplog):
    set_table_size(monkeypatch, "large")
    before = list_checkpoints(lake.spark)
    topic = check_main_steps(lake, lose, monkeypatch)
    assert count_repeats(caplog) == 3
    topic.roll()
    run_before_first_call(monkeypatch, rewrite, "rewrite", lose)
    assert topic.clean(force=True).records == 4
    assert (count_repeats(caplog), read_log(topic)) == (4, list(range(16)))
    assert list_checkpoints(lake.spark) <= before


@pytest.mark.long
def test_steps_are_repeated_over_spark_connect(spark, lose, monkeypatch, caplog):
    monkeypatch.setattr(limits, "SINGLE_TASK_MAX_RECORDS", 5)
    with connect_to(spark) as client:
        client.conf.set("spark.sql.adaptive.enabled", "true")
        schema = f"lost_{uuid.uuid4().hex}"
        client.sql(f"CREATE SCHEMA {schema}")
        check_main_steps(Lake(client, schema), lose, monkeypatch)
    # Spark itself recomputes the rows of the merge and the publish, which read fixed table versions.
    assert count_repeats(caplog) == 1


@pytest.mark.long
def test_loss_after_the_commit_does_not_append_again(lake, monkeypatch):
    topic = create_topic(lake)
    insert = guard.insert

    def fail_afterwards(*arguments, **options):
        insert(*arguments, **options)
        raise RuntimeError(LOST)

    monkeypatch.setattr(guard, "insert", fail_afterwards)
    assert topic.append(build_batch(lake.spark, 1)).offsets == {0: (0, 10)}
    assert read_log(topic) == list(range(10))


@pytest.mark.long
def test_files_may_be_split_differently_for_the_write(spark, tmp_path, monkeypatch):
    session = spark.newSession()
    session.range(0, 12, 1, 4).selectExpr("id", "1 AS batch").write.parquet(str(tmp_path / "in"))
    topic = create_topic(Lake(session, str(tmp_path / "lake")))
    # The default of this setting is the current number of cores.
    run_before_first_call(monkeypatch, bronze, "append", lambda: session.conf.set("spark.sql.files.minPartitionNum", 4))
    topic.append(sorted(map(str, (tmp_path / "in").glob("*.parquet"))))
    assert read_log(topic) == list(range(12))


@pytest.mark.long
def test_iterator_is_read_once(lake, lose, monkeypatch, caplog):
    topic = create_topic(lake)
    run_before_writes(monkeypatch, ["bronze"], lose)
    topic.sync({"id": number, "batch": 1} for number in range(5))
    assert (count_repeats(caplog), sorted(read_log(topic))) == (1, list(range(5)))


@pytest.mark.long
def test_repeat_is_fenced_by_a_restore(lake, lose, monkeypatch):
    topic = create_topic(lake)
    topic.snapshot("empty")
    topic.append(build_batch(lake.spark, 1))

    def lose_and_restore_later():
        lose()
        run_before_first_call(monkeypatch, append, "stage_batch", lambda: lake.topic("t").restore("empty"))

    run_before_writes(monkeypatch, ["bronze"], lose_and_restore_later)
    with pytest.raises(FencedEpoch):
        topic.append(build_batch(lake.spark, 2))
    assert read_log(topic) == []


@pytest.mark.long
def test_loss_is_not_blamed_on_a_suite(lake, lose, tmp_path, monkeypatch, caplog):
    rules = [folders.rows("small", "id < 14"), folders.stock("expect_column_values_to_be_unique", column="id")]
    suites = folders.write(tmp_path / "suites", "t", append=rules, merge=rules[:1])
    topic = create_topic(lake, {"quality.suites": suites, "quality.on.failure": "quarantine"})
    topic.append(build_batch(lake.spark, 1))
    topic.merge()
    run_before_first_call(monkeypatch, engine, "run", lose)
    run_before_writes(monkeypatch, ["bronze"], lose)
    run_before_first_call(monkeypatch, MergeGate, "admit", lose)

    assert topic.append(build_batch(lake.spark, 2, first=6)).quarantined == 2
    topic.merge()

    assert (count_repeats(caplog), topic.quarantined().count()) == (3, 2)
    assert count_batches(topic.latest()) == {1: 6, 2: 8}
    assert all(verdict.ok for verdict in topic.verdicts())


@pytest.mark.long
def test_bulk_load_resumes_and_revert_finishes(lake, lose, tmp_path, monkeypatch, caplog):
    topic = create_topic(lake)
    path = tmp_path / "a.csv"
    path.write_text("id,batch\n" + "".join(f"{number},1\n" for number in range(10)))
    actions = iter([lambda: None, lose])
    run_before_writes(monkeypatch, ["bronze", "bronze"], lambda: next(actions)())
    assert topic.load(str(path), identity="a", chunk=4).offsets == {0: (0, 10)}
    assert (count_repeats(caplog), read_log(topic)) == (1, list(range(10)))

    appended = topic.append(build_batch(lake.spark, 2, first=6))
    topic.merge()
    run_before_first_call(monkeypatch, changes, "commit", lose)
    assert topic.revert(appended).records == 10
    assert (count_repeats(caplog), count_batches(topic.latest())) == (2, {1: 10})
