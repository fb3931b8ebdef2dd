"""Each option and source that reads stored rows looks up only those of its batch, or is among the `GROWING_STEPS`.

A case loads a table, changes a few neighboring keys, and shows by the result that the stored rows were found.
"""

import json
import os

import pytest
from pyspark.sql import functions as F

from lakelog import BatchAppender, InvalidRequest
from lakelog.api.binding.access import get_context
from lakelog.api.operations.appending.sync import restrict_to_listed_keys, sync_rows
from lakelog.checks import adopted_keys, key_updates
from lakelog.checks.split_keys import SPLIT_KEYS
from lakelog.model import topic_defaults
from lakelog.model.changes import POSITION_ORDERING
from lakelog.model.mapping import RowMapping
from lakelog.model.results.erasure import BROUGHT_BACK
from lakelog.model.transform import Transform
from lakelog.sources.append import append_from
from lakelog.sources.configured import TableSource
from lakelog.sources.files.directory import DirectorySource
from tests.ingest.change_formats.test_messages import build_maxwell
from tests.ingest.debezium import streams
from tests.ingest.debezium.streams import postgresql, van
from tests.scale.growth import FILES, find_growth, require_listed

pytestmark = [pytest.mark.long, pytest.mark.classic("Spark Connect has no stage metrics")]
ROWS = 2000
CHANGES = 10
VALUE = "rev INT, name STRING"
# A hazard is then still looked for, and the result counts its records.
WARN = {"input.hazards": "warn"}
CASES = {}


def case(play):
    CASES[play.__name__] = play
    return play


def select_rows(bed, first, end, *columns):
    """Return rows for a range of keys. By default, they are those of the first load."""
    return bed.spark.range(first, end, 1, 1).selectExpr("id", *(columns or ("1 AS rev", "'old' AS name")))


def select_newest(bed, *columns):
    return select_rows(bed, bed.rows - CHANGES, bed.rows, *columns)


def select_middle(bed, *columns):
    """Return rows for keys that no page of the log rules out by its highest key."""
    return select_rows(bed, bed.rows // 2, bed.rows // 2 + CHANGES, *columns)


def load(bed, config=None, order_by="rev", rows=None, key="id BIGINT", **options):
    """Create a merged topic, whose log is not in the order of its keys."""
    topic = bed.lake.create_topic("t", key=key, value=VALUE, order_by=order_by, settings=config or {}, **options)
    topic.append((select_rows(bed, 0, bed.rows) if rows is None else rows).orderBy(F.hash("id")))
    topic.merge()
    return topic


def read_newest(bed, topic):
    return topic.get({"id": bed.rows - 1}, fresh=True)


def write_records(bed, name, *records):
    path = bed.folder / "in" / f"{name}.ndjson"
    path.parent.mkdir(exist_ok=True)
    path.write_text("".join(f"{json.dumps(record)}\n" for record in records))
    os.utime(path, (1e9, 1e9))
    return str(path)


# ---- options of an append ----


@case
def partial_update(bed, measure):
    topic = load(bed)
    topic.append(select_rows(bed, bed.rows - 1, bed.rows, "2 AS rev", "'unmerged' AS name"))
    with measure:
        topic.append(select_newest(bed, "3 AS rev"), partial=True)
    assert read_newest(bed, topic)["name"] == "unmerged"


@case
def late_partial_update(bed, measure):
    topic = load(bed, WARN)
    topic.append(select_middle(bed, "3 AS rev"), partial=True)
    topic.merge()
    with measure:
        result = topic.append(select_middle(bed, "2 AS rev", "'late' AS name"), partial=True)
    assert list(result.warnings.values()) == [CHANGES]


def carry(bed, measure, setting, name):
    topic = load(bed, {setting: "name"})
    with measure:
        topic.append(select_newest(bed, "1 AS rev", f"string({name}) AS name"))
    assert read_newest(bed, topic)["name"] == "old"


@case
def kept_column(bed, measure):
    carry(bed, measure, "keep.columns", "NULL")


@case
def insert_only_column(bed, measure):
    carry(bed, measure, "insert.only.columns", "'new'")


@case
def change_only_column(bed, measure):
    carry(bed, measure, "change.only.columns", "'new'")


@case
def soft_delete(bed, measure):
    topic = load(bed, {"soft.delete.column": "gone", "publish.table": True})
    with measure:
        topic.append(select_newest(bed, "2 AS rev", "string(NULL) AS name", "true AS _tombstone"))
    assert topic.read().filter("tombstone AND value.name = 'old'").count() == CHANGES


@case
def where(bed, measure):
    topic = load(bed)
    changes = select_newest(bed, "2 AS rev", "'new' AS name")
    with bed.measure("where"):
        assert topic.append(changes, where="rev > 0").warnings == {}
    with bed.measure("where"), pytest.raises(InvalidRequest, match=f"newest row of {CHANGES // 2:,} keys"):
        topic.append(changes, where="id % 2 = 0")


@case
def tied_delete(bed, measure):
    topic = load(bed, {"input.hazards": "warn"})
    topic.sync(select_rows(bed, 0, bed.rows - CHANGES))
    with measure:
        (warning,) = topic.append(select_newest(bed)).warnings
    assert f"brings back {CHANGES} deleted keys" in warning


@case
def adopted_key(bed, measure):
    adopted_keys.record_newest_version(get_context(load(bed)).log)
    topic = bed.lake.topic("t")
    with measure:
        result = topic.append(select_rows(bed, bed.rows - CHANGES, bed.rows + 1, "0 AS rev", "'late' AS name"))
    assert result.warnings == {adopted_keys.WARNING: 1}


@case
def erased_key(bed, measure):
    topic = load(bed)
    topic.erase({"id": bed.rows - 1})
    with measure:
        assert topic.append(select_newest(bed)).warnings == {BROUGHT_BACK: 1}


@case
def empty_ordering_value(bed, measure):
    topic = load(bed, WARN)
    with measure:
        result = topic.append(select_newest(bed, "if(id % 2 = 0, 2, NULL) AS rev", "'new' AS name"))
    assert list(result.warnings.values()) == [CHANGES // 2]


@case
def padded_key(bed, measure):
    text = "lpad(string(id), 8, '0')"
    rows = select_rows(bed, 0, bed.rows).selectExpr(f"{text} AS id", "rev", "name")
    topic = load(bed, WARN, key="id STRING", rows=rows)
    with measure:
        result = topic.append(select_newest(bed).selectExpr(f"concat({text}, ' ') AS id", "rev", "name"))
    assert list(result.warnings.values()) == [CHANGES]


@case
def split_key(bed, measure):
    bed.lake.create_topic("t", key="id STRING", value="n INT", partitions=2)
    (bed.folder / "metadata").write_text('{"id": "query"}')
    appender = BatchAppender(bed.lake.root, "t", str(bed.folder), decode={"value": "json"})
    columns = ("binary(lpad(string(id), 8, '0')) AS key", "binary(to_json(struct(1 AS n))) AS value")
    appender(select_rows(bed, 0, bed.rows).selectExpr(*columns, "0 AS `partition`"), 0)
    bed.lake.topic("t").merge()
    with measure, pytest.raises(InvalidRequest, match=SPLIT_KEYS):
        appender(select_newest(bed).selectExpr(*columns, "1 AS `partition`"), 1)


@case
def corrected_file(bed, measure):
    topic = load(bed, order_by=None)
    rows = [{"id": bed.rows - back, "rev": 2, "name": "wrong"} for back in (1, 2)]
    wrong = topic.append(write_records(bed, "1", *rows))
    topic.append([{"id": bed.rows - 1, "rev": 3, "name": "later"}])
    topic.merge()
    topic.revert(wrong)
    with measure:
        assert topic.append(write_records(bed, "1", *[{**row, "name": "right"} for row in rows])).records == 1
    assert read_newest(bed, topic)["name"] == "later"


@case
def requeue(bed, measure):
    topic = load(bed, order_by=None)
    wrong = topic.append(select_newest(bed, "2 AS rev"), partial=True)
    topic.merge()
    topic.revert(wrong)
    with measure:
        assert topic.requeue().records == CHANGES
    assert read_newest(bed, topic)["rev"] == 2


@case
def dump(bed, measure):
    topic = load(bed)
    with measure:
        assert topic.sync(select_rows(bed, 0, bed.rows - CHANGES)).deleted == CHANGES


@case
def history(bed, measure):
    topic = load(bed, topic_defaults.HISTORY)
    topic.publish()
    topic.append(select_middle(bed, "2 AS rev", "'new' AS name"))
    topic.merge()
    with measure:
        assert topic.publish().inserted == CHANGES


@case
def due_clean(bed, measure):
    topic = load(bed)
    topic.append(select_newest(bed, "2 AS rev", "'new' AS name"))
    topic.merge()
    topic.roll()
    with measure:
        assert topic.clean(force=True).records == CHANGES


# ---- sources ----


def load_folder(bed, topic, name, *changes):
    """Load a file through a source. A change is a key and its version, or None for a delete without one."""
    values = [{"tombstone": True} if rev is None else {"value": {"rev": rev, "name": "new"}} for _, rev in changes]
    write_records(bed, name, *[{"key": {"id": key}, **value} for (key, _), value in zip(changes, values, strict=True)])
    (taken,) = append_from(get_context(topic), [DirectorySource(str(bed.folder / "in"))])
    return " ".join(taken.warnings)


@case
def revived_key(bed, measure):
    topic = load(bed, {"input.hazards": "warn"})
    load_folder(bed, topic, "1", (bed.rows // 2, None))
    topic.merge()
    with bed.measure("other key than a deleted one"):
        assert load_folder(bed, topic, "2", (bed.rows - 2, 2)) == ""
    with measure:
        assert "brings back 1 deleted key" in load_folder(bed, topic, "3", (bed.rows // 2, 1))


@case
def database_cursor(bed, measure):
    """An incremental read over JDBC passes its rows to this function."""
    topic = load(bed)
    rows = select_newest(bed, "1 AS rev", "if(id % 2 = 0, 'old', 'new') AS name")
    with measure:
        _, difference = sync_rows(get_context(topic), rows, RowMapping(), narrow=restrict_to_listed_keys)
    assert difference.counts["updated"] == difference.counts["unchanged"] == CHANGES // 2


def load_table(bed, removed_rows="delete", **options):
    """Return a merged topic, its source, and the SQL name of the source's table."""
    path = str(bed.folder / "source")
    writer = select_rows(bed, 0, bed.rows).write.format("delta").option("maxRecordsPerFile", ROWS // FILES)
    writer.option("delta.enableChangeDataFeed", "true").save(path)
    source = TableSource(path, removed_rows=removed_rows, **options)
    topic = bed.lake.create_topic("t", key="id BIGINT", value=VALUE, order_by="rev")
    append_from(get_context(topic), [source])
    topic.merge()
    return topic, source, f"delta.`{path}`"


def merge_into_table(bed, measure, **options):
    """Delete one key and lower the ordering value of another."""
    topic, source, table = load_table(bed, **options)
    bed.spark.sql(
        f"MERGE INTO {table} t USING (FROM range({bed.rows - 2}, {bed.rows})) s ON t.id = s.id"
        " WHEN MATCHED AND s.id % 2 = 1 THEN DELETE WHEN MATCHED THEN UPDATE SET rev = 0"
    )
    topic.configure({"input.hazards": "warn"})
    with measure:
        (taken,) = append_from(get_context(topic), [source])
    assert taken.records == 2 and read_newest(bed, topic) is None
    return taken


@case
def delta_source(bed, measure):
    assert "lowered the ordering value of 1 key" in " ".join(merge_into_table(bed, measure).warnings)


@case
def delta_source_with_transform(bed, measure):
    merge_into_table(bed, measure, transform=Transform(lambda rows: rows))


@case
def computed_key(bed, measure):
    merge_into_table(bed, measure, mapping=RowMapping.of(select="abs(id) AS id, rev, name"))


@case
def deleting_commits(bed, measure):
    topic, source, table = load_table(bed)
    bed.spark.sql(f"INSERT INTO {table} VALUES ({bed.rows}, 1, 'new')")
    for back in (1, 2, 3):
        bed.spark.sql(f"DELETE FROM {table} WHERE id = {bed.rows - back}")
    with measure:
        (taken,) = append_from(get_context(topic), [source])
    assert taken.records == 4 and read_newest(bed, topic) is None


@case
def deletes_beside_other_keys(bed, measure):
    topic, source, table = load_table(bed, removed_rows=None)
    bed.spark.sql(f"UPDATE {table} SET rev = 2 WHERE id = 0")
    append_from(get_context(topic), [source])
    topic.append(select_rows(bed, bed.rows, bed.rows + 1))
    for back in (1, 2, 3):
        bed.spark.sql(f"DELETE FROM {table} WHERE id = {bed.rows - back}")
    with measure:
        (taken,) = append_from(get_context(topic), [source])
    assert taken.records == 3 and read_newest(bed, topic) is None
    assert bed.counts["deletes_beside_other_keys"][0]["shuffled"] < 1.5 * bed.rows, "the keys are grouped once"


# ---- change events ----


def load_snapshot(bed, order=None):
    topic = streams.create_vans(bed.lake)
    order = order or (lambda key: key * 7919 % bed.rows)
    rows = [postgresql("r", van(order(key), "old"), 100, snapshot="true") for key in range(bed.rows)]
    streams.append(topic, bed.folder, *rows)
    return topic


@case
def snapshot_in_batches(bed, measure):
    """The keys are in no order, and nothing is merged between the batches."""

    def scatter(key):
        return key * 7919 % 1_000_003

    topic = load_snapshot(bed, scatter)
    batches = [
        [postgresql("r", van(scatter(key), "old"), 100, snapshot="true") for key in range(first, first + CHANGES)]
        for first in range(bed.rows, bed.rows + 3 * CHANGES, CHANGES)
    ]
    # Each batch is searched once, by the next one.
    streams.append(topic, bed.folder, *batches[0])
    with measure:
        streams.append(topic, bed.folder, *batches[1])
    topic.merge()
    with bed.measure("snapshot after a merge"):
        streams.append(topic, bed.folder, *batches[2])
    assert topic.latest(fresh=True).count() == bed.rows + 3 * CHANGES


@case
def unpaired_tombstone(bed, measure):
    topic = load_snapshot(bed)
    key = {"id": bed.rows - 1}
    streams.append(topic, bed.folder, postgresql("u", van(bed.rows - 1, "new"), 200))
    topic.merge()
    with measure:
        streams.append(topic, bed.folder, {"key": key, "value": None})
    assert read_newest(bed, topic) is None


@case
def rekeyed_changes(bed, measure):
    topic = load_snapshot(bed)
    topic.merge()
    change = postgresql("u", van(bed.rows // 2, "new"), 200, commit=300)
    with measure:
        streams.append(topic, bed.folder, {"key": {"serial": 1}, "value": change})
    assert topic.get({"id": bed.rows // 2}, fresh=True)["name"] == "new"


@case
def snapshot_end(bed, measure):
    topic = load_snapshot(bed)
    topic.merge()
    last = postgresql("r", van(bed.rows, "old"), 100, snapshot="last")
    with measure:
        assert streams.append(topic, bed.folder, last) == ""


@case
def truncate(bed, measure):
    topic = load_snapshot(bed)
    topic.merge()
    with measure:
        streams.append(topic, bed.folder, postgresql("t", None, 200), options={"truncate.handling.mode": "delete"})
    assert topic.latest(fresh=True).isEmpty()


@case
def maxwell_inserts(bed, measure):
    def insert(name, keys, offset):
        messages = [build_maxwell("insert", van(key, "old"), position=f"binlog.000001:{offset + key}") for key in keys]
        return topic.append(write_records(bed, name, *messages), decode="maxwell").warnings

    topic = bed.lake.create_topic("t", key="id BIGINT", value="name STRING", settings=POSITION_ORDERING)
    insert("1", range(bed.rows - CHANGES), 100)
    insert("2", range(bed.rows - CHANGES, bed.rows), 100)
    topic.merge()
    with measure, pytest.raises(InvalidRequest, match="insert 1 key that the topic already has"):
        insert("3", range(bed.rows - 1, bed.rows + CHANGES), 200)


def update_through_dms(bed, measure, end):
    """Update the keys from the newest ones up to ``end``, and return the warnings."""
    topic = load(bed, order_by=None)
    rows = [{"id": key, "rev": 2, "name": "new"} for key in range(bed.rows - CHANGES, end)]
    file = write_records(bed, "1", *[{"data": row, "metadata": {"operation": "update"}} for row in rows])
    with measure:
        return topic.append(file, decode="dms").warnings


@case
def dms_update(bed, measure):
    assert update_through_dms(bed, measure, bed.rows) == {}


@case
def dms_unknown_key(bed, measure):
    assert update_through_dms(bed, measure, bed.rows + 1) == {f"{key_updates.UNKNOWN_KEYS} {key_updates.REMEDY}": 1}


@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
@pytest.mark.parametrize("name", CASES)
def test_only_the_listed_steps_grow_with_the_table(spark, tmp_path, monkeypatch, caplog, name):
    def play(bed):
        bed.caplog = caplog
        CASES[name](bed, bed.measure(name))

    require_listed(find_growth(spark, tmp_path, monkeypatch, play, ROWS))
