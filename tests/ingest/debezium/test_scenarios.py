"""Captured scenarios through append and merge. Scenarios with the same ordering share a topic."""

import json
import re
from collections import defaultdict
from datetime import date

import pytest

from lakelog import InvalidRecords
from lakelog.checks.cdc_order import REDELIVERED
from lakelog.ingest.files.lines import read_lines
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.model.changes import POSITION_ORDERING, SNAPSHOT_END
from lakelog.model.records import Types, parse_declared_type
from tests.ingest.debezium.captures import (
    OPTIONS,
    REPLICABLE,
    SCENARIOS,
    build_change,
    build_records,
    list_columns,
    read_expected,
)
from tests.printed import drop_lake_options
from tests.quality.folders import rows as row_rule
from tests.quality.folders import write
from tests.tiers import mark_long, require_in_ci

RULES = {
    "header": POSITION_ORDERING,
    "offset": {},
    "timestamp": {"compaction.strategy": "timestamp"},
    "column": {"compaction.strategy": "column", "compaction.strategy.column": "updated_at"},
}
# The captures are newer than the clock of the tests.
ANY_TIME = {"message.timestamp.after.max.ms": str(2**63 - 1)}
TRUNCATE = OPTIONS["truncate"]
# The captures are from many tables and servers, and share a topic only to save time.
ALL_TABLES = {"table": "*", "snapshot.missing.keys": "keep"}


def rename_column(name, column):
    """Return a column's name in a shared topic, where each type needs its own."""
    if column == "val":
        return "val_" + re.sub(r"\W", "", list_columns(name)[-1][2])
    return "uuid" if (name, column) == ("key_uuid", "id") else column


def read_messages(name):
    """Return a scenario's messages for a shared topic, with the scenario's name in each key."""
    messages = []
    for line in SCENARIOS[name]["lines"]:
        message = json.loads(re.sub(r'"(val|id)"', lambda match: f'"{rename_column(name, match[1])}"', line))
        message["key"].get("payload", message["key"])["scenario"] = name
        messages.append(message)
    return messages


def assert_replicated(lake, names, config):
    """Load scenarios into one topic, compare it with PostgreSQL, and return the warnings."""
    columns = {f"{rename_column(name, column)} {ddl}" for name in names for column, _, ddl in list_columns(name)}
    key = "scenario STRING, id BIGINT, region STRING, uuid STRING"
    topic = lake.create_topic("orders", key=key, value=", ".join(sorted(columns)), settings={**config, **ANY_TIME})
    phases, warnings = (defaultdict(list), defaultdict(list)), []
    for name in names:
        messages, (cut,) = read_messages(name), SCENARIOS[name]["cuts"] or [0]
        options = json.dumps(OPTIONS.get(name, {})).replace(".val", f".{rename_column(name, 'val')}")
        if cut:
            phases[0][options] += messages[:cut]
        phases[1][options] += messages[cut:]
    for batches in filter(None, phases):
        for options, messages in batches.items():
            warnings += topic.append(build_records(lake.spark, messages, json.loads(options) | ALL_TABLES)).warnings
        topic.merge()
    rows = topic.latest().orderBy("id", "region", "uuid").toArrow().to_pylist()
    for name in names:
        own = [column for column, _, _ in SCENARIOS[name]["key"] + list_columns(name)]
        actual = [
            {column: row[rename_column(name, column)] for column in own} for row in rows if row["scenario"] == name
        ]
        assert actual == read_expected(name), name
    return " ".join(warnings)


def create_topic(lake, rule, **arguments):
    value = "status STRING, updated_at TIMESTAMP"
    return lake.create_topic("orders", key="id BIGINT", value=value, settings={**RULES[rule], **ANY_TIME}, **arguments)


def read_statuses(topic):
    topic.merge()
    return dict(topic.latest().select("id", "status").collect())


@pytest.mark.long
def test_scenarios_equal_postgresql_under_position_ordering(lake):
    names = [name for name in REPLICABLE if name not in OPTIONS]
    assert_replicated(lake, names, POSITION_ORDERING)


@pytest.mark.long
@pytest.mark.parametrize("rule", require_in_ci(["column", "timestamp", "offset", "header"], "column"))
def test_scenarios_equal_postgresql_under_their_own_ordering(lake, rule):
    names = [name for name in REPLICABLE if SCENARIOS[name]["config"] == RULES[rule] and name != "truncate"]
    warnings = assert_replicated(lake, names, RULES[rule])
    if rule != "offset":
        assert (REDELIVERED in warnings) == (rule != "header")


@pytest.mark.long
@pytest.mark.parametrize("rule", ["timestamp", *mark_long("header")])
@pytest.mark.parametrize("size", ["small", "large"])
@pytest.mark.required
def test_tombstone_in_a_later_batch_ranks_with_its_delete(lake, rule, size, monkeypatch):
    if size == "large":
        monkeypatch.setattr("lakelog.checks.cdc_history.BROADCAST_MAX_ROWS", 0)
    topic = create_topic(lake, rule)
    messages = [json.loads(line) for line in SCENARIOS["reinsert_noschema"]["lines"]]
    # The snapshot lacks key 1, which only its tombstone is to delete here.
    topic.append(build_records(lake.spark, [*messages[:6], build_change("c", 1, 5)], {"snapshot.missing.keys": "keep"}))
    # Kafka's compaction has removed the delete events of keys 1 and 2.
    tombstones = [{**messages[6], "key": {"id": key}} for key in (1, 2)]
    topic.append(build_records(lake.spark, [*messages[6:], *tombstones, build_change("c", 2, 9)]))
    expected = {row["id"]: row["status"] for row in read_expected("reinsert_noschema")}
    assert read_statuses(topic) == {**expected, 2: "live"}


@pytest.mark.long
@pytest.mark.parametrize("rule", ["header", *mark_long("offset", "timestamp", "column")])
def test_truncate_deletes_earlier_rows_in_any_arrival_order(lake, rule):
    topic = create_topic(lake, rule, partitions=3)
    *snapshot, truncate, insert = (json.loads(line) for line in SCENARIOS["truncate"]["lines"])
    position = truncate["value"]["payload"]["source"]["lsn"]
    topic.append(build_records(lake.spark, [*snapshot, insert, build_change("c", 1, position - 3)]))
    topic.append(build_records(lake.spark, [truncate, build_change("c", 2, position - 2)], TRUNCATE))
    late = [build_change("c", 3, position - 1), snapshot[0], build_change("c", 1, position + 1, "again")]
    topic.append(build_records(lake.spark, late, TRUNCATE))
    assert read_statuses(topic) == {**{row["id"]: row["status"] for row in read_expected("truncate")}, 1: "again"}


@pytest.mark.long
@pytest.mark.required
def test_truncate_of_an_empty_topic_is_remembered(lake):
    topic = create_topic(lake, "header")
    truncate = build_change("t", None, 50)
    topic.append(build_records(lake.spark, [truncate], TRUNCATE))
    late = [build_change("c", 1, 40), build_change("c", -128, 60, "new"), build_change("r", -128, 55, "redelivered")]
    topic.append(build_records(lake.spark, late, TRUNCATE))
    assert read_statuses(topic) == {-128: "new"}
    topic.append(build_records(lake.spark, [truncate], TRUNCATE))
    assert read_statuses(topic) == {-128: "new"}


@pytest.mark.long
def test_truncate_with_mapping_and_quarantine(lake, tmp_path):
    suites = write(tmp_path, "orders", append=[row_rule("positive", "id > 0")])
    config = {**POSITION_ORDERING, "quality.suites": suites, "quality.on.failure": "quarantine"}
    config["quarantine.raw"] = "input"
    topic = lake.create_topic("orders", key="id BIGINT", value="status STRING", settings={**config, **ANY_TIME})
    unavailable = build_change("u", 3, 40, "__debezium_unavailable_value")
    messages = [build_change("r", 1, 10), build_change("t", None, 20), build_change("c", 2, 30), unavailable]
    topic.append(
        build_records(lake.spark, messages, TRUNCATE), select=["id", "upper(status) AS status"], where="id > 0"
    )
    assert read_statuses(topic) == {2: "LIVE"}
    (raw,) = (json.loads(row["raw"]) for row in topic.quarantined().collect())
    assert (raw["offset"], json.loads(raw["value"])) == (3, unavailable["value"])


@pytest.mark.long
def test_placeholder_without_an_accepted_row_is_quarantined_and_stops_nothing(lake, tmp_path):
    suites = write(tmp_path, "orders", append=[row_rule("known", "status != 'bad'")])
    config = {**POSITION_ORDERING, "quality.suites": suites, "quality.on.failure": "quarantine", "publish.table": True}
    topic = lake.create_topic("orders", key="id BIGINT", value="status STRING", settings={**config, **ANY_TIME})
    # Key 2's insert fails the rule, and key 3 has none.
    inserts = [build_change("c", 1, 10), build_change("c", 2, 20, "bad")]
    updates = [build_change("u", key, 30 + key, "__debezium_unavailable_value") for key in (1, 2, 3)]
    result = topic.append(build_records(lake.spark, [*inserts, *updates]))
    assert (result.records, result.quarantined) == (2, 3)
    topic.merge()
    assert lake.spark.read.format("delta").load(topic.publish().table).collect() == [(1, "live")]


@pytest.mark.long
def test_run_reports_quarantined_messages_and_added_columns(lake, cli, tmp_path):
    quality = {"quality.suites": write(tmp_path, "orders", append=[]), "quality.on.failure": "quarantine"}
    topic = lake.create_topic(
        "orders", key="id BIGINT", value="status STRING", settings={**quality, "unknown.columns": "add"}
    )
    (tmp_path / "in").mkdir()
    # The update comes first, so there is no value for its placeholder.
    (tmp_path / "in" / "messages.ndjson").write_text("\n".join(reversed(SCENARIOS["toast_noschema"]["lines"])))
    (tmp_path / "lakelog.toml").write_text('topics.orders.sources = [{directory = "./in", decode = "debezium"}]')
    result = cli(f"--root {lake.root} --config {tmp_path / 'lakelog.toml'} run orders")
    assert (result.code, read_statuses(topic)) == (0, {1034: "sutime"}), result.err
    assert "1 record quarantined. See `lakelog quarantine list orders`." in drop_lake_options(result.err)
    assert "val string. If the messages have no schemas" in result.err


@pytest.mark.long
def test_file_errors_name_the_line_and_the_option(lake, tmp_path):
    topic, path = create_topic(lake, "offset"), tmp_path / "values.ndjson"
    path.write_text("\n\n".join(json.dumps(json.loads(line)["value"]) for line in SCENARIOS["truncate"]["lines"]))

    def append(options):
        decoding = Decoding.of({"value": "debezium", **options}, "decode")
        return topic.append(KafkaRecords.from_lines(read_lines(lake.spark, [str(path)]), decoding))

    with pytest.raises(InvalidRecords, match=r"values.ndjson, line 5: .*truncate.handling.mode"):
        append({})
    result = append({"truncate.handling.mode": "skip"})
    assert result.offsets == {0: (0, 3)}
    assert [count for warning, count in result.warnings.items() if "TRUNCATE was skipped" in warning] == [1]


@pytest.mark.long
def test_types_are_inferred_from_all_messages(spark):
    records = build_records(spark, [json.loads(line) for line in SCENARIOS["add_column"]["lines"]])
    types = records.infer_types()
    assert (types.key.simpleString(), types.value.simpleString()) == (
        "struct<id:bigint>",
        "struct<status:string,val:int>",
    )


@pytest.mark.long
def test_json_column_becomes_a_variant(spark):
    records = build_records(spark, [json.loads(line) for line in SCENARIOS["type_jsonb"]["lines"]])
    types = Types(parse_declared_type("BIGINT", what="key"), parse_declared_type("val VARIANT", what="value"))
    changes = records.request(types).rows.filter(f"event != '{SNAPSHOT_END}'")
    rows = changes.selectExpr("key", "try_variant_get(value.val, '$.n', 'int')").collect()
    assert dict(rows) == {1034: 1034, 1932: 2202, 2202: None, 4180: None}


@pytest.mark.long
@pytest.mark.required
def test_placeholders_of_every_type_equal_postgresql(lake):
    names = ["toast_types", "toast_types_noschema"]
    value = ", ".join(f"{column} {ddl}" for column, _, ddl in list_columns(names[0]))
    config = {**POSITION_ORDERING, **ANY_TIME}
    topic = lake.create_topic("t", key="scenario STRING, id BIGINT", value=value, settings=config)
    for messages in zip(*map(read_messages, names), strict=True):
        topic.append(build_records(lake.spark, list(messages), ALL_TABLES))
    for name in names:
        (expected,) = read_expected(name)
        expected["big_blobs"] = [bytes.fromhex(text[2:]) for text in expected["big_blobs"]]
        expected["big_days"] = list(map(date.fromisoformat, expected["big_days"]))
        expected["big_pairs"] = json.dumps(expected["big_pairs"], separators=(",", ":"))
        # Debezium sends these arrays as NULL instead of a placeholder.
        expected |= dict.fromkeys(("big_doubles", "big_amounts", "big_flags"))
        row = topic.get({"scenario": name, "id": 1}, fresh=True)
        assert [column for column in expected if row[column] != expected[column]] == [], name


@pytest.mark.long
def test_placeholder_is_filled_from_an_earlier_batch(lake):
    topic = lake.create_topic(
        "t", key="id BIGINT", value="status STRING, size INT", settings={**POSITION_ORDERING, **ANY_TIME}
    )
    insert, update = (build_records(lake.spark, [json.loads(line)]) for line in SCENARIOS["toast"]["lines"])
    select = "id, status, length(val) AS size"
    with pytest.raises(InvalidRecords, match=r"value.val holds .* no earlier row; .*REPLICA IDENTITY FULL"):
        topic.append(update, select=select)
    topic.append(insert, select=select)
    topic.append(update, select=select)
    topic.merge()
    (row,) = read_expected("toast")
    assert topic.latest().select("status", "size").collect() == [(row["status"], len(row["val"]))]
