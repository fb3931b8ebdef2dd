"""What a batch broadcasts and shuffles, on either side of the broadcast limits, according to Spark's own metrics."""

import contextlib
import re

import pytest

from lakelog import Lake
from lakelog.latest import compare, layout
from lakelog.model import limits
from lakelog.model.config import ALL_VECTORS, PUBLISHED_VECTORS
from lakelog.model.topic_defaults import PRIVATE_LATEST
from lakelog.publishing import changes, writing
from lakelog.storage.versions import parse_series
from tests.scale.metrics import record_stages
from tests.scale.sizes import lower_limits

pytestmark = pytest.mark.classic("Spark Connect has no stage metrics")
# Spark's default threshold stays, so it takes the table for small, as it does with millions of narrow rows.
ROWS = 20_000
MAX_BROADCAST = 500
SMALL_STRIDE = 100
LARGE_STRIDE = 20
GUARD_BYTES_PER_ROW = 6.5


@contextlib.contextmanager
def record_broadcasts(session):
    """Yield a list that, after the block, has the rows of each broadcast."""
    store = session._jsparkSession.sharedState().statusStore()

    def list_executions():
        session.sparkContext._jsc.sc().listenerBus().waitUntilEmpty()
        count = store.executionsCount()
        return int(store.executionsList(count - 1, 1).head().executionId())

    def to_list(sequence):
        return [sequence.apply(index) for index in range(sequence.size())]

    first = list_executions() + 1
    found = []
    yield found
    for execution in range(first, list_executions() + 1):
        if store.execution(execution).isEmpty():
            continue
        nodes = to_list(store.planGraph(execution).allNodes())
        broadcasts = [node for node in nodes if node.name() == "BroadcastExchange"]
        if not broadcasts:
            continue
        # Py4J would pass a small key as an Integer, which matches no Long.
        values = dict(re.findall(r"(\d+) -> ([\d,]+)\|", store.executionMetrics(execution).mkString("", "|", "|")))
        for node in broadcasts:
            (rows,) = (metric for metric in to_list(node.metrics()) if metric.name() == "number of output rows")
            found.append(int(values.get(str(rows.accumulatorId()), "0").replace(",", "")))


@pytest.fixture
def session(spark, monkeypatch):
    lower_limits(
        monkeypatch,
        BROADCAST_MAX_ROWS=MAX_BROADCAST,
        BROADCAST_MAX_KEYS=MAX_BROADCAST,
        BROADCAST_MAX_BYTES=limits.BROADCAST_MAX_BYTES,
    )
    monkeypatch.setattr(compare, "MAX_LISTED_OFFSETS", MAX_BROADCAST)
    monkeypatch.setattr(changes, "MAX_FILTERED_CHANGES", MAX_BROADCAST)
    monkeypatch.setattr(writing, "MAX_BITMAP_CHANGES", MAX_BROADCAST)
    monkeypatch.setattr(layout, "compute_file_rows", lambda *_, **__: ROWS // 4)
    session = spark.newSession()
    # Adaptive execution would broadcast a table that it has measured, as it may.
    session.conf.set("spark.sql.adaptive.autoBroadcastJoinThreshold", "-1")
    return session


def create_loaded_topic(session, root, value, values, settings):
    config = {"publish.table": True, **settings}
    topic = Lake(session, str(root)).create_topic("t", key="id INT", value=value, order_by="rev", settings=config)
    topic.append(build_changes(session, 1, 1, values))
    topic.merge()
    topic.publish()
    return topic


def build_changes(session, stride, rev, values):
    return session.range(0, ROWS, stride, 2).selectExpr("int(id) AS id", f"{rev} AS rev", *values)


def count_revisions(topic):
    published = topic.spark.read.format("delta").load(f"{topic.root}/t/published")
    return dict(published.groupBy("rev").count().collect())


@pytest.mark.parametrize(
    "settings",
    [
        pytest.param({}, id="no vectors", marks=pytest.mark.long),
        pytest.param(ALL_VECTORS, id="vectors", marks=pytest.mark.long),
        pytest.param({"merge.plan": "plain"}, id="plain", marks=pytest.mark.long),
        pytest.param({**ALL_VECTORS, "merge.plan": "plain"}, id="plain vectors", marks=pytest.mark.long),
    ],
)
def test_no_step_broadcasts_a_narrow_table(session, tmp_path, settings):
    topic = create_loaded_topic(session, tmp_path, "rev INT", [], settings)
    largest = {}

    def measure(name, step):
        with record_broadcasts(session) as found:
            step()
        largest[name] = max(found, default=0)

    for rev, stride in ((2, SMALL_STRIDE), (3, LARGE_STRIDE)):
        topic.append(build_changes(session, stride, rev, []))
        measure(f"merge {stride}", topic.merge)
        measure(f"publish {stride}", topic.publish)
    assert count_revisions(topic) == {1: ROWS - ROWS // LARGE_STRIDE, 3: ROWS // LARGE_STRIDE}
    measure("revert", lambda: topic.revert(topic.loads()[0].id, publish=True))
    assert count_revisions(topic) == {1: ROWS - ROWS // SMALL_STRIDE, 2: ROWS // SMALL_STRIDE}

    assert largest[f"merge {SMALL_STRIDE}"] >= ROWS // SMALL_STRIDE, "a small batch is still broadcast"
    assert {name: rows for name, rows in largest.items() if rows > ROWS // 10} == {}


@pytest.mark.long
@pytest.mark.parametrize("has_vectors", [True, False])
def test_a_large_batch_shuffles_little_more_than_a_merge_by_hand(session, tmp_path, has_vectors):
    session.conf.set("spark.sql.autoBroadcastJoinThreshold", "-1")
    texts = ["md5(string(id * 7 + {0})) AS note", "md5(string(id * 11 + {0})) AS name"]
    first, second = ([text.format(rev) for text in texts] for rev in (1, 2))
    settings = ALL_VECTORS if has_vectors else {**PRIVATE_LATEST, PUBLISHED_VECTORS: False}
    topic = create_loaded_topic(session, tmp_path / "lake", "rev INT, note STRING, name STRING", first, settings)
    by_hand = tmp_path / "by_hand"
    writer = build_changes(session, 1, 1, first).write.format("delta")
    writer.option("delta.enableDeletionVectors", has_vectors).option("delta.enableChangeDataFeed", True)
    writer.save(str(by_hand))
    batch = build_changes(session, LARGE_STRIDE, 2, second)
    batch.createOrReplaceTempView("batch")

    def count_shuffled_bytes(step):
        with record_stages(session.sparkContext) as stages:
            step()
        return sum(task.shuffleWriteMetrics().bytesWritten() for stage in stages.values() for task in stage)

    statement = (
        f"MERGE INTO delta.`{by_hand}` t USING (SELECT id, rev, note, name FROM (SELECT *, row_number() OVER"
        " (PARTITION BY id ORDER BY rev DESC) AS rank FROM batch) WHERE rank = 1) s ON t.id = s.id"
        " WHEN MATCHED AND s.rev > t.rev THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
    )
    peer = count_shuffled_bytes(lambda: session.sql(statement).collect())
    steps = {"append": lambda: topic.append(batch), "merge": topic.merge, "publish": topic.publish}
    shuffled = {name: count_shuffled_bytes(step) for name, step in steps.items()}
    print(f"Shuffled bytes: {shuffled}, and {peer} by hand")

    assert count_revisions(topic) == {1: ROWS - ROWS // LARGE_STRIDE, 2: ROWS // LARGE_STRIDE}
    # Spark 4.3 does not push raise_error below a join, so the merge also shuffles the four columns of its guard.
    guard_bytes = GUARD_BYTES_PER_ROW * ROWS if parse_series(session.version) >= (4, 3) else 0
    assert sum(shuffled.values()) - guard_bytes <= 1.5 * peer, (shuffled, peer)
