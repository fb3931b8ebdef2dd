"""Change streams of several tools, appended and merged with the commands that a user would type."""

import json
import lzma
from datetime import date, datetime
from decimal import Decimal
from pathlib import Path

import pytest

from lakelog.checks.key_updates import REMEDY, UNKNOWN_KEYS
from lakelog.model.changes import POSITION_ORDERING
from tests.ingest.change_formats import maxwell_server

DATA = Path(__file__).parents[2] / "data" / "change-formats"
VANS = "--key 'id BIGINT' --value 'name STRING, seats INT'"


@pytest.fixture
def run(lake, cli, monkeypatch):
    monkeypatch.chdir(DATA)
    monkeypatch.setenv("LAKELOG_ROOT", str(lake.root))

    def run_command(command):
        result = cli(command)
        assert result.code == 0, result.err
        return " ".join((result.out + result.err).split())

    return run_command


def read_rows(lake, columns):
    topic = lake.topic("vans")
    topic.merge()
    return sorted(map(tuple, topic.latest().selectExpr(*columns.split()).collect()))


@pytest.mark.long
def test_goldengate_updates_keep_the_other_columns(lake, run):
    run(f"topic create vans {VANS}")
    run("append vans ogg.ndjson --decode ogg")
    assert read_rows(lake, "id name seats") == [(1, "Van Alpha", 5), (8, "Van Beta", 2)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("files", "decode", "key", "columns", "expected", "skipped"),
    [
        (
            "maxwell.ndjson",
            "maxwell",
            "--key-columns id",
            "id name checked",
            [(1, "Van Alpha", None), (7, "Van Beta", date(2026, 2, 1))],
            "bootstrap markers",
        ),
        ("canal.ndjson", "canal", "", "id name", [(1, "Van Ace"), (9, "Van Beta")], "DDL statements"),
        (
            "dms.ndjson firehose.json",
            "value=dms,table=vans",
            "--key-columns id",
            "id name",
            [(1, "Van Ace"), (2, "Van Beta"), (5, "Van Echo"), (6, "Van Fox")],
            "control messages",
        ),
        ("dynamodb-batch.json", "dynamodb", "", "id name seats", [(1, "Van Ace", 5), (2, "Van Beta", None)], ""),
        ("mongodb.ndjson", "mongodb", "", "_id name", [("65f000000000000000000001", "Van Ace")], ""),
    ],
    ids=["maxwell", "canal", "dms", "dynamodb", "mongodb"],
)
def test_topic_like_the_messages_gets_their_rows(lake, run, files, decode, key, columns, expected, skipped):
    run(f"topic create vans --like {files.split()[0]} --decode {decode} {key} --yes")
    assert skipped in run(f"append vans {files} --decode {decode}")
    assert read_rows(lake, columns) == expected


@pytest.mark.long
def test_update_without_an_earlier_row_names_the_option(lake, run, cli, tmp_path):
    (tmp_path / "update.ndjson").write_text((DATA / "ogg.ndjson").read_text().splitlines()[3])
    run(f"topic create vans {VANS}")
    error = " ".join(cli(f"append vans {tmp_path}/update.ndjson --decode ogg").err.split())
    assert "value.name is not in the update" in error and "absent.columns to null" in error
    assert "appended 1 record" in run(f"append vans {tmp_path}/update.ndjson --decode ogg,absent.columns=null")


@pytest.mark.long
def test_truncate_without_a_position_deletes_what_arrived_before_it(lake):
    def append(*changes):
        messages = [
            {
                "table": "vans",
                "type": kind,
                "isDdl": not ids,
                "data": [{"id": key, "name": kind} for key in ids] or None,
            }
            for kind, *ids in changes
        ]
        path = Path(lake.root).with_name(f"{len(changes)}.ndjson")
        path.write_text("\n".join(map(json.dumps, messages)))
        return topic.append(path, decode={"value": "canal", "truncate.handling.mode": "delete"})

    topic = lake.create_topic("vans", key="id BIGINT", value="name STRING")
    append(("INSERT", "1", "2"))
    assert append(("INSERT", "3"), ("TRUNCATE",), ("INIT", "2", "4")).records == 5
    assert read_rows(lake, "id name") == [(2, "INIT"), (4, "INIT")]


@pytest.mark.long
def test_retyped_column_is_replayed_into_text(lake, run):
    run("topic create vans --key 'id BIGINT' --value 'bay STRING'")
    for mapping in ("", "--select 'id, string(bay) AS bay'"):
        run(f"append vans retyped-1.ndjson retyped-2.ndjson --decode debezium {mapping}")
    rows = lake.topic("vans").read().orderBy("offset").selectExpr("key.id", "value.bay").collect()
    assert list(map(tuple, rows)) == [(1, "12"), (2, "12B")] * 2


@pytest.mark.long
def test_seventh_digit_is_dropped_on_request(lake, run, cli):
    created = run("topic create vans --like datetime2.ndjson --decode debezium --key-columns Id --yes")
    assert "nanosecond.handling.mode=truncate" in created and "no log positions" not in created
    assert "nanosecond.handling.mode to truncate" in " ".join(
        cli("append vans datetime2.ndjson --decode debezium").err.split()
    )
    run("append vans datetime2.ndjson --decode value=debezium,nanosecond.handling.mode=truncate")
    assert read_rows(lake, "Id SeenAt") == [(1, datetime.fromisoformat("2026-02-02 02:40:00.123456"))]


@pytest.mark.long
def test_mapping_keeps_every_digit(lake, run, tmp_path):
    path = tmp_path / "messages.ndjson"
    rows = ('{"id":1,"price":5}', '{"id":2,"price":1234567890.12345678}', '{"id":3,"price":0.5}')
    path.write_text("".join(f'{{"table":"vans","type":"insert","data":{row}}}\n' for row in rows))
    run("topic create vans --key 'id BIGINT' --value 'cost DECIMAL(20,8)'")
    run(f"append vans {path} --decode maxwell --select 'id, CAST(price AS DECIMAL(20,8)) AS cost'")
    assert read_rows(lake, "id cost") == [(1, 5), (2, Decimal("1234567890.12345678")), (3, Decimal("0.5"))]


@pytest.mark.long
def test_maxwell_capture_equals_mysql(lake, tmp_path):
    """The messages arrive in two batches, and then an earlier part of them arrives again."""
    capture = json.loads(lzma.decompress(maxwell_server.CAPTURE.read_bytes()))
    lines = capture["lines"]
    last_bootstrap = max(index for index, line in enumerate(lines) if "bootstrap-complete" in line)
    middle = (last_bootstrap + len(lines)) // 2
    for number, part in enumerate((lines[:middle], lines[middle:] + lines[last_bootstrap:middle])):
        (tmp_path / f"{number}.ndjson").write_text("\n".join(part), encoding="utf-8")
    for table, value in maxwell_server.VALUES.items():
        topic = lake.create_topic(table, key="id BIGINT", value=value, settings=POSITION_ORDERING)
        for number in range(2):
            topic.append(tmp_path / f"{number}.ndjson", decode={"value": "maxwell", "table": table})
        topic.merge()
        assert maxwell_server.read_topic(topic, table) == capture["expected"][table]


@pytest.mark.long
def test_dms_update_of_an_unknown_key_warns_without_a_full_load_unless_it_has_a_before_image(lake, tmp_path):
    changes = [("insert", 1, {}), ("update", 1, {}), ("update", 2, {"before": {"id": 1}}), ("update", 3, {})]
    messages = [
        {"data": {"id": key, "name": "Ace"}, "metadata": {"operation": kind}, **rest} for kind, key, rest in changes
    ]
    file = tmp_path / "changes.ndjson"
    file.write_text("\n".join(map(json.dumps, messages)))
    topic = lake.create_topic("vans", key="id BIGINT", value="name STRING")
    assert topic.append(str(file), decode="dms").warnings == {f"{UNKNOWN_KEYS} {REMEDY}": 1}
