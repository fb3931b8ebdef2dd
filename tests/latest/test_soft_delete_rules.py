"""The values and the time of a soft delete: seeded cases, each through one action, beside a model in plain Python."""

import datetime
import json
import random
from dataclasses import replace
from typing import NamedTuple

import pyarrow
import pytest

from lakelog.api.binding.access import get_context
from lakelog.api.operations.appending.parsing import parse_input
from lakelog.checks.sync import compare_dump
from lakelog.ingest.inputs.opening import FileOptions, open_input
from lakelog.latest import soft_deletes
from lakelog.model import derived
from lakelog.model.config import TopicConfig, parse
from lakelog.model.mapping import RowMapping
from lakelog.model.names import TableRef
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types
from lakelog.model.soft_deletes import SETTING, SOURCE, STORED, VALUES
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames
from tests.ingest.debezium.streams import postgresql, write_lines

KEYS = 400
ORDER = ("major", "minor")
COLUMNS = ("a", "b", *ORDER)
HEADERS = pyarrow.list_(pyarrow.struct([("key", pyarrow.string()), ("value", pyarrow.binary())]))
VALUE = pyarrow.struct([(name, pyarrow.int32()) for name in COLUMNS])
TIMESTAMP = pyarrow.timestamp("us", "UTC")
DAY_MICROS = 86_400_000_000
# The first of January 2024.
START_MICROS = 19723 * DAY_MICROS


class Record(NamedTuple):
    """``flagged`` is the content of the header of that name. A record with ``marked`` is a soft delete already."""

    key: int
    offset: int
    delivery: int
    value: dict | None
    tombstone: bool
    flagged: dict | None = None
    marked: int | None = None
    shown_order: dict | None = None

    @property
    def micros(self):
        return 1000 + self.offset


def describe_topic(spark, order, choice, **settings):
    if order:
        settings |= {"compaction.strategy": "column", "compaction.strategy.column": ",".join(order)}
    config = TopicConfig(parse({SETTING: "deleted_at TIMESTAMP", VALUES: choice, **settings}))
    value = ", ".join(f"{name} INT" for name in COLUMNS)
    types = Types(frames.parse_type(spark, "id INT", what="key"), frames.parse_type(spark, value, what="value"))
    table = TableRef(path="/unused")
    return TopicLog("t", "/unused", "id", spark, table, table, types, 1, config, OrderingRule.from_config(config))


def to_frame(log, records):
    def list_headers(record):
        texts = {
            derived.FLAGGED: None if record.flagged is None else json.dumps(record.flagged),
            soft_deletes.DELETED: record.marked and str(record.marked),
            soft_deletes.SHOWN_ORDER: record.shown_order and json.dumps(record.shown_order),
        }
        return [{"key": name, "value": text.encode()} for name, text in texts.items() if text] or None

    table = pyarrow.table(
        {
            "partition": pyarrow.array([0] * len(records), pyarrow.int32()),
            "key": pyarrow.array([{"id": item.key} for item in records], pyarrow.struct([("id", pyarrow.int32())])),
            "offset": [item.offset for item in records],
            "delivery": [item.delivery for item in records],
            "value": pyarrow.array([item.value for item in records], VALUE),
            "tombstone": [item.tombstone for item in records],
            "headers": pyarrow.array(map(list_headers, records), HEADERS),
            "timestamp": pyarrow.array([item.micros for item in records], TIMESTAMP),
        }
    )
    return log.spark.createDataFrame(table).coalesce(1).withColumn("version", log.rule.version())


def draw_value(generator):
    return {name: generator.choice([None, 1, 2, 3] if name in ORDER else [None, *range(1, 9)]) for name in COLUMNS}


def draw_history(generator, key, order):
    """Draw a key's records. Only the first can be a stored soft delete."""
    records = []
    delivery = 0
    for offset in range(generator.randint(1, 6)):
        delivery += generator.random() < 0.6
        record = Record(key, offset, delivery, draw_value(generator), tombstone=True)
        kind = generator.choice(["upsert", "upsert", "delete", "null", "flagged", "flagged", "stored"])
        if kind == "upsert":
            record = record._replace(tombstone=False)
        elif kind == "null":
            record = record._replace(value=None)
        elif kind == "flagged":
            fields = {"micros": generator.choice([None, 1, 2]), "keeps": generator.choice([None, [], [], ["b"]])}
            record = record._replace(flagged={name: cell for name, cell in fields.items() if cell is not None})
        elif kind == "stored" and not offset:
            shown = dict.fromkeys(order, 7) if generator.random() < 0.5 else None
            record = record._replace(delivery=-1, marked=500, shown_order=shown)
        records.append(record)
    return records


def read_version(value, order):
    """Return a key that sorts like the version, with NULLs first, or None without one."""
    cells = [(value or {}).get(name) for name in order]
    return [cell or 0 for cell in cells] if any(cells) else None


def play(records, order, choice):
    """Return the published row and the time that each winning delete leaves, by its offset."""
    ranks = {}
    barrier = -1
    for record in records:
        version = read_version(record.value, order)
        if order and record.tombstone and version is None:
            barrier = record.offset
        ranks[record.offset] = (barrier, version or [], record.offset)
    results = {}
    row = time = best = None
    is_live = False
    for record in sorted(records, key=lambda item: (item.delivery, ranks[item.offset])):
        if best is not None and ranks[record.offset] < best:
            continue
        best = ranks[record.offset]
        if not record.tombstone:
            row = record.value
            is_live = True
            continue
        flagged = (record.flagged if choice == SOURCE else None) or {}
        if is_live or row is None or "micros" in flagged:
            time = record.marked or flagged.get("micros") or record.micros
        is_live = False
        if record.marked:
            row = record.value | (record.shown_order or {})
        elif row is None:
            row = record.value if "keeps" in flagged else None
        else:
            taken = [name for name in COLUMNS if name not in (*order, *flagged.get("keeps", COLUMNS))]
            taken += [name for name in order if (record.value or {}).get(name) is not None]
            row = row | {name: record.value[name] for name in taken}
        if row is not None:
            results[record.offset] = (row, time)
    return results


@pytest.mark.parametrize(("order", "choice"), [((), SOURCE), (ORDER[:1], STORED), (ORDER, SOURCE)])
def test_what_a_delete_carries(spark, order, choice):
    generator = random.Random(len(order))
    histories = [draw_history(generator, key, order) for key in range(KEYS)]
    log = describe_topic(spark, order, choice)
    carried = soft_deletes.carry_values(log, to_frame(log, [record for history in histories for record in history]))
    records = carried.filter("carried IS NOT NULL").selectExpr(
        "key", "offset", "version", "tombstone", "timestamp", "carried.*", "CAST(NULL AS TIMESTAMP) AS delete_horizon"
    )
    records = records.withColumn("keeps_rank", log.rule.version().eqNullSafe(records["version"]))
    shown = soft_deletes.show_deleted(log, soft_deletes.find_flag(log), records).selectExpr(
        "key.id", "offset", "value", "unix_micros(value.deleted_at)", "keeps_rank AND is_flagged AND NOT tombstone"
    )

    found = {
        (key, offset): ({name: value[name] for name in COLUMNS}, time, is_valid)
        for key, offset, value, time, is_valid in shown.collect()
    }
    expected = {
        (key, offset): (*result, True)
        for key, history in enumerate(histories)
        for offset, result in play(history, order, choice).items()
    }
    assert len(expected) > KEYS / 2
    assert found == expected


def draw_dumped_row(generator, stored):
    """Draw a row that often repeats the stored one, and the day in its flag."""
    value = draw_value(generator) | {"minor": None}
    if stored is not None and generator.random() < 0.5:
        value = stored.value | generator.choice([{}, {}, {"b": 9}, {"a": 9}])
    elif generator.random() < 0.3:
        value |= {"a": None, "b": None}
    return value, generator.choice([None, 0, 0, 1])


def compare_flagged(value, day, stored):
    """Return the outcome of a dump's flagged row and its record's value, or None if it changes nothing."""
    has_values = value["a"] is not None or value["b"] is not None
    old = stored.value if stored else dict.fromkeys(COLUMNS)
    is_newer = (value["major"] or 0) > (old["major"] or 0)
    if stored and not stored.tombstone:
        outcome = "deleted"
    elif stored and stored.marked:
        # The column b is insert-only.
        differs = (
            is_newer or stored.marked != START_MICROS + day * DAY_MICROS or (has_values and value["a"] != old["a"])
        )
        outcome = "updated" if differs else None
    else:
        outcome = "inserted" if has_values else None
    return outcome and (outcome, value | {"major": (value if is_newer else old)["major"]}, has_values)


def test_what_the_flagged_rows_of_a_dump_change(spark, tmp_path):
    generator = random.Random(0)
    stored = {}
    for key in range(KEYS):
        if kind := generator.choice([None, "live", "deleted", "flagged", "flagged"]):
            marked = START_MICROS if kind == "flagged" else None
            value = draw_value(generator) | {"minor": None}
            stored[key] = Record(key, 0, 0, value, tombstone=kind != "live", marked=marked)
    dumped = {key: draw_dumped_row(generator, stored.get(key)) for key in range(KEYS)}
    flagged = {key: (value, day) for key, (value, day) in dumped.items() if day is not None}

    def format_time(day):
        time = datetime.datetime(2024, 1, 1 + day, tzinfo=datetime.UTC)
        seconds = int(time.timestamp())
        return generator.choice([time.isoformat(), str(time.date()), seconds, seconds * 1000, seconds * 10**9])

    lines = [["id", *COLUMNS, "deleted_at"]]
    lines += [[key, *value.values(), None if day is None else format_time(day)] for key, (value, day) in dumped.items()]
    path = tmp_path / "dump.csv"
    path.write_text("".join(",".join("" if cell is None else str(cell) for cell in line) + "\n" for line in lines))
    log = describe_topic(spark, ORDER[:1], SOURCE, **{"insert.only.columns": "b"})
    mapping = RowMapping.of(delete_when="deleted_at IS NOT NULL")
    _, dump = parse_input(log, open_input(spark, str(path), FileOptions(), log.types), mapping, "fail")
    difference = compare_dump(log, dump, to_frame(log, list(stored.values())), now=START_MICROS // 1000)

    deletes = difference.request.rows.filter("tombstone").select("key.id", "value", derived.read_flagged()).collect()
    outcomes = {key: result for key in flagged if (result := compare_flagged(*flagged[key], stored.get(key)))}
    assert {key: (value.asDict(), *header) for key, value, header in deletes} == {
        key: (value, START_MICROS + flagged[key][1] * DAY_MICROS, ["b"] if has_values else None)
        for key, (_, value, has_values) in outcomes.items()
    }
    assert {outcome for outcome, _, _ in outcomes.values()} == {"inserted", "updated", "deleted"}
    assert difference.counts["deleted"] == sum(outcome == "deleted" for outcome, _, _ in outcomes.values())


@pytest.mark.parametrize(("is_whole", "expected"), [(True, [(2, 3, None)]), (False, [])])
def test_a_whole_dump_notes_the_flagged_rows_that_it_lacks(spark, is_whole, expected):
    log = describe_topic(spark, ORDER[:1], SOURCE)
    value = {"a": 1, "b": 1, "major": 3, "minor": None}
    flagged = Record(1, 0, 0, value, tombstone=True, flagged={"keeps": []}, marked=START_MICROS)
    stored = [flagged, flagged._replace(key=2), flagged._replace(key=3, flagged=None)]
    rows = spark.sql("SELECT 1 AS id, 1 AS a, 1 AS b, 3 AS major, int(NULL) AS minor, true AS deleted_at")
    mapping = RowMapping.of(delete_when="deleted_at")
    _, dump = parse_input(log, open_input(spark, rows, FileOptions(), log.types), mapping, "fail")
    difference = compare_dump(log, dump, to_frame(log, stored), now=START_MICROS // 1000, is_whole=is_whole)

    records = difference.request.rows.select("tombstone", "key.id", "value.major", derived.read_flagged()).collect()
    assert list(map(tuple, records)) == [(True, *record) for record in expected]
    assert not any(difference.counts.values())


def find_whole_rows(log, source, options):
    """Return the keys whose flagged record sets the values of its row."""
    mapping = RowMapping.of(delete_when="deleted_at IS NOT NULL")
    _, request = parse_input(log, open_input(log.spark, str(source), options, log.types), mapping, "ignore")
    rows = request.rows.select("key.id", "problem", derived.read_flagged()).collect()
    assert [(problem, header is None) for _, problem, header in rows] == [(None, False)] * 2
    return sorted(key for key, _, header in rows if header["keeps"] is not None)


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("name STRING, _synced INT, batch INT, dt STRING", [1]),
        ("name STRING, other INT", [1, 2]),
        ("_synced INT", [1, 2]),
        ("dt STRING", [1, 2]),
    ],
)
def test_facts_about_a_delivery_are_no_values(spark, tmp_path, value, expected):
    (tmp_path / "dt=1").mkdir()
    lines = ["id,name,other,_synced,batch,deleted_at", "1,a,7,7,7,2024-01-04", "2,,7,7,7,2024-01-04"]
    (tmp_path / "dt=1" / "rows.csv").write_text("\n".join(lines))
    log = describe_topic(spark, (), SOURCE, **{"change.only.columns": "batch"})
    log = replace(log, types=Types(log.types.key, frames.parse_type(spark, value, what="value")))
    assert find_whole_rows(log, tmp_path, FileOptions(form="csv")) == expected


def test_the_placeholders_of_a_delete_event_are_no_values(lake, tmp_path):
    rows = {"u": {"id": 1, "seats": 4}, "d": {"id": 2, "seats": 0}}
    messages = [
        {"key": {"id": row["id"]}, "value": postgresql(op, row | {"deleted_at": "2024-01-04"}, row["id"])}
        for op, row in rows.items()
    ]
    options = FileOptions(decode={"key": "debezium", "value": "debezium"})
    settings = {SETTING: "deleted_at", VALUES: SOURCE, "publish.exclude.columns": "deleted_at"}
    topic = lake.create_topic("t", key="id INT", value="seats INT, deleted_at STRING", settings=settings)
    assert find_whole_rows(get_context(topic).log, write_lines(tmp_path, *messages), options) == [1]
