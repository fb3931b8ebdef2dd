"""With ``soft.delete.column``, a deleted row stays in the published table with its last values and a flag."""

import datetime
import json

import pytest
from deltalake import DeltaTable

from lakelog import InvalidConfig, Lake, NotReady
from lakelog.job.commands.self_test_plans import ROUNDS
from lakelog.latest import plans
from lakelog.model.config import ALL_VECTORS, parse
from lakelog.model.soft_deletes import SETTING, add_soft_delete
from lakelog.recovery.revert import steps
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.quality.folders import rows as row_rule
from tests.quality.folders import write

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
DAY_MS = 86_400_000


def create_topic(lake, flag="gone", *, value="name STRING, rev INT", order_by="rev", partitions=1, config=None):
    settings = {"publish.table": True, SETTING: flag, **(config or {})}
    return lake.create_topic(
        "t", key="id INT", value=value, order_by=order_by, partitions=partitions, settings=settings
    )


def put(key, name, rev):
    return {"key": {"id": key}, "value": {"name": name, "rev": rev}}


def delete(key, rev=None):
    """Without a revision, this is a tombstone as Kafka sends it."""
    return {"key": {"id": key}, "value": rev and {"name": "ignored", "rev": rev}, "tombstone": True}


def read_table(topic):
    rows = topic.spark.read.format("delta").load(f"{topic.root}/{topic.name}/published").toArrow().to_pylist()
    table = {row["id"]: tuple(row.values())[1:] for row in rows}
    assert len(table) == len(rows)
    return table


def publish(topic):
    topic.merge()
    topic.publish()
    return read_table(topic)


@pytest.mark.parametrize(
    ("given", "stored"),
    [
        (" gone ", "gone"),
        ("gone boolean", "gone BOOLEAN"),
        ("deleted_at timestamp", "deleted_at TIMESTAMP"),
        ("none", ""),
    ],
)
def test_the_option_stands_for_the_setting(given, stored):
    assert add_soft_delete({"history.keep": True}, given) == {"history.keep": True, SETTING: stored}
    assert parse({SETTING: stored}) == {SETTING: stored.removesuffix(" BOOLEAN")}


@pytest.mark.parametrize("given", ["gone INT", "a, b", "gone; DROP TABLE t", True])
def test_an_invalid_column_is_rejected(given):
    with pytest.raises(InvalidConfig, match="must be a column name"):
        parse({SETTING: given})


def test_the_option_and_the_setting_must_agree():
    with pytest.raises(InvalidConfig, match=r"contradicts soft\.delete\.column=lost"):
        add_soft_delete({SETTING: "lost"}, "gone")


@pytest.mark.long
def test_a_deleted_row_stays_until_it_is_erased(lake, clock):
    for flag, problem in [("NAME", "names a column of the topic"), ("id", "names a key column")]:
        with pytest.raises(InvalidConfig, match=problem):
            create_topic(lake, flag)
    topic = create_topic(lake)
    without_spark = Lake(lake.root, clock=clock).topic("t")
    without_spark.append([put(key, "old", 10) for key in range(1, 9)])
    with pytest.raises(NotReady, match="soft delete"):
        without_spark.append([delete(1)])
    assert publish(topic) == dict.fromkeys(range(1, 9), ("old", 10, False))

    topic.append(
        [
            *(delete(1, 20), delete(2), delete(3, 5), delete(20, 20), delete(21)),
            # The records of one delivery apply by their rank.
            *(delete(4, 30), put(4, "new", 20), delete(9, 30), put(9, "new", 20)),
            *(delete(5, 20), delete(6, 20), delete(7, 20), delete(8)),
        ]
    )
    expected = {
        1: ("old", 20, True),
        2: ("old", 10, True),
        3: ("old", 10, False),
        4: ("new", 30, True),
        9: ("new", 30, True),
        **dict.fromkeys((5, 6, 7), ("old", 20, True)),
        8: ("old", 10, True),
    }
    assert publish(topic) == expected

    topic.append([delete(5, 40), put(6, "back", 30), put(7, "late", 15), delete(7), delete(8), put(2, "back", 1)])
    expected |= {5: ("old", 40, True), 6: ("back", 30, False), 2: ("back", 1, False)}
    assert publish(topic) == expected
    assert sorted(row["id"] for row in topic.history().filter("_is_current").collect()) == [2, 3, 6]
    topic.merge(rebuild=True)

    topic.roll()
    assert topic.clean(force=True).stamped == 2, "only the deletes of unknown keys expire"
    clock.tick(2 * DAY_MS)
    topic.clean(force=True)
    assert sorted(row["key"]["id"] for row in topic.read().collect()) == sorted(expected)
    assert topic.publish(overwrite=True).updated == 0
    assert read_table(topic) == expected

    topic.erase({"id": 1})
    del expected[1]
    topic.append([delete(1, 50)])
    assert publish(topic) == expected
    assert topic.verify().problems == []


@pytest.mark.long
def test_the_time_of_the_first_delete_and_the_columns_that_stay(lake, clock, tmp_path):
    """The topic has rows before it gets the option, and has no ordering column."""
    suites = write(tmp_path, "t", append=[row_rule("named", "name != 'bad'")])
    config = {"quality.suites": suites, "quality.on.failure": "quarantine", "quality.deletes": "exempt"}
    config["insert.only.columns"] = "rev"
    topic = create_topic(lake, "", order_by=None, config=config)
    topic.append([put(key, "old", 1) for key in range(1, 5)])
    publish(topic)
    topic.configure({SETTING: "gone"})
    assert publish(topic) == dict.fromkeys(range(1, 5), ("old", 1, False))

    topic.configure({SETTING: "deleted_at TIMESTAMP"})
    first = datetime.datetime.fromtimestamp(clock.now / 1000, datetime.UTC)
    assert topic.append([delete(1), delete(2), put(3, "bad", 2), delete(3)]).quarantined == 1
    clock.tick(DAY_MS)
    topic.append([delete(1), put(2, "back", 2), put(3, "back", 2), delete(3), delete(3) | {"timestamp": clock.now + 5}])
    table = {key: (name, rev, time) for key, (name, rev, _, time) in publish(topic).items()}
    second = first + datetime.timedelta(days=1)
    assert table == {1: ("old", 1, first), 2: ("back", 1, None), 3: ("back", 1, second), 4: ("old", 1, None)}
    assert [row["value"]["name"] for row in topic.read().filter("key.id = 3 AND tombstone").collect()].count("old") == 1

    (tmp_path / "keys.ndjson").write_text('{"key": {"id": 4}}\n')
    topic.configure({"input.hazards": "warn"})
    assert "has keys but no values" in " ".join(topic.append(str(tmp_path / "keys.ndjson")).warnings)
    topic.configure({SETTING: ""})
    assert sorted(publish(topic)) == [2]


@pytest.mark.long
def test_a_revert_corrects_what_later_deletes_carry(lake, monkeypatch):
    topic = create_topic(lake)
    topic.append([put(key, "good", 10) for key in range(1, 6)])
    topic.merge()
    bad = topic.append([put(1, "bad", 20), put(2, "bad", 20), put(3, "bad", 90), put(4, "bad", 20), put(9, "bad", 20)])
    topic.append([delete(1, 30), delete(5, 30), delete(2), delete(3, 30), delete(4, 30), delete(9, 30)])
    last = topic.append([put(4, "back", 40)])
    before = publish(topic)
    assert (before[1], before[3], before[9]) == (("bad", 30, True), ("bad", 90, False), ("bad", 30, True))

    # The process dies between the latest table and the log, and the next writer finishes.
    with monkeypatch.context() as patch:
        patch.setattr(steps, "_update_log", lambda *args, **kwargs: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            topic.revert(bad, publish=True)
    expected = {**dict.fromkeys((1, 3, 5), ("good", 30, True)), 2: ("good", 10, True), 4: ("back", 40, False)}
    assert publish(topic) == expected
    assert topic.read().filter("value.name = 'bad'").count() == 0

    assert topic.revert(last, publish=True).derived == 0
    assert read_table(topic) == expected | {4: ("good", 30, True)}
    assert topic.verify().problems == []


@pytest.mark.long
def test_every_plan_publishes_the_same_rows(lake):
    """Each round deletes the key that the round before has changed, and brings back the one that it has deleted."""
    topic = create_topic(lake, partitions=2, config=ALL_VECTORS)
    expected = {}
    loads = []
    for rev, one in enumerate(ROUNDS, 1):
        with plans.force_plans(one.plans), plans.trace_plans() as trace:
            if one.reverts:
                load, expected = loads.pop()
                topic.revert(load, publish=False)
            else:
                records = [put(rev, "new", rev), delete(rev - 1, rev), put(rev - 2, "back", rev)]
                loads.append((topic.append(records), expected))
                flagged = {rev - 1: ("new", rev, True)} if rev > 1 else {}
                expected = expected | flagged | {rev: ("new", rev, False), rev - 2: ("back", rev, False)}
            assert publish(topic) == expected, one.name
        assert one.plans[0] in trace.plans or one.plans[0] is plans.Plan.REPLACE_KEYS, one.name

    # A wrong flag that has lakelog's own tag is found only by comparing the rows.
    published = DeltaTable(f"{topic.root}/t/published")
    tag = next(iter(published.history(1)))["userMetadata"]
    cursor = json.dumps(json.loads(tag) | {"checked": published.version()})
    rows = topic.spark.read.format("delta").load(published.table_uri).filter("id = 4").localCheckpoint()
    writer = rows.selectExpr("id", "name", "rev", "false AS gone").write.format("delta").mode("overwrite")
    writer.options(replaceWhere="id = 4", userMetadata=cursor).save(published.table_uri)
    assert "differs from the latest table in 1 key" in " ".join(topic.verify().problems)


@pytest.mark.long
def test_dumps_over_spark_connect_in_a_catalog(spark, tmp_path):
    folder = tmp_path / "in"
    folder.mkdir()
    for day, rows in enumerate(["1,a 2,b 3,c 4,d", "1,wrong 2,b 3,c 4,d", "2,b 3,c 4,e"], 1):
        (folder / f"people_2024-01-0{day}.csv").write_text("\n".join(["id,name", *rows.split()]) + "\n")
    with create_schema(spark) as schema, connect_to(spark) as client:
        lake = Lake(client, schema)

        def read_rows():
            return sorted(map(tuple, client.table(f"{schema}.people_published").collect()))

        lake.run(lake.init("people", folder, key_columns="id", sync=True, soft_delete="gone", yes=True))
        live = [(2, "b", False), (3, "c", False), (4, "e", False)]
        assert read_rows() == [(1, "wrong", True), *live]
        assert lake.topic("people").revert("people_2024-01-02.csv", publish=True).changed == 1
        assert read_rows() == [(1, "a", True), *live]
