"""The states of a topic have one list, and every way to name one reaches the same rows."""

import datetime
import json
import os
import time
import uuid
from pathlib import Path

import pytest

from lakelog import InvalidRequest, Lake, LakelogWarning, NotFound
from lakelog.api.binding.access import get_context
from lakelog.publishing import target
from lakelog.storage.statement import override_conf
from tests.platforms.connect_server import connect_to
from tests.snapshots.topics import append_records, copy_backdated, create_topic, read_live

GOOD = {1: 10, 2: 20}
BAD = {1: 0, 2: 20, 3: 30}


def load_orders(lake, inbox):
    """Publish a good and a bad file. A comment in between makes them published versions 1 and 3."""
    inbox.mkdir()
    for name, rows in (("good.csv", "1,10\n2,20\n"), ("wrong.csv", "1,0\n3,30\n")):
        (inbox / name).write_text(f"id,amount\n{rows}")
        os.utime(inbox / name, (1, 1))
        lake.run(lake.init("orders", inbox, key_columns="id", order_by="none"))
        topic = lake.topic("orders")
        if name == "good.csv":
            lake.spark.sql(
                f"ALTER TABLE {target.locate(get_context(topic).log).sql()} ALTER COLUMN amount COMMENT 'in cents'"
            )
    return topic


def to_amounts(rows):
    return {row["id"]: row["amount"] for row in rows.collect()}


def shift_now(**delta):
    return datetime.datetime.now(datetime.UTC) + datetime.timedelta(**delta)


@pytest.fixture(scope="module")
def shop(spark, tmp_path_factory):
    folder = tmp_path_factory.mktemp("timeline")
    lake = Lake(spark, str(folder / "lake"))
    load_orders(lake, folder / "in")
    return lake


@pytest.mark.long
def test_versions_are_listed_with_and_without_spark(shop, cli):
    versions = Lake(shop.root).topic("orders").versions()
    assert versions == shop.topic("orders").versions()
    assert [
        (v.version, v.published_version, v.operation, [Path(name).name for name in v.files], v.inserted, v.updated)
        for v in versions
    ] == [
        (2, 3, "merge", ["wrong.csv"], 1, 1),
        (1, 1, "merge", ["good.csv"], 2, 0),
        (0, None, "create", [], None, None),
    ]
    assert all(version.restorable for version in versions)
    line = cli(f"versions orders --root {shop.root}").out.splitlines()[3].split()
    assert line[3:9] == ["1", "merge", "+2", "~0", "-0", "yes"]
    assert to_amounts(Lake(shop.root).topic("orders").latest(f"{line[1]}T{line[2]}Z")) == GOOD
    listed = json.loads(cli(f"versions orders --root {shop.root} -n 1 --json").out)
    assert listed["versions"] == [versions[0].to_dict()]


@pytest.mark.long
@pytest.mark.parametrize("engine", ["spark", "duckdb"])
def test_delta_syntax_works_on_a_topic(shop, engine):
    history = shop.sql("describe history orders limit 2;", engine=engine).collect()
    assert [(row["version"], row["published_version"]) for row in history] == [(2, 3), (1, 1)]
    when = shop.topic("orders").versions()[1].time.isoformat()
    for clause in ("@v1", " VERSION AS OF 'published:2'", f" TIMESTAMP AS OF '{when}'"):
        assert to_amounts(shop.sql(f"SELECT orders.* FROM orders{clause}", engine=engine)) == GOOD
    changed = "SELECT id, amount FROM orders EXCEPT SELECT id, amount FROM orders VERSION AS OF 1"
    assert to_amounts(shop.sql(changed, engine=engine)) == {1: 0, 3: 30}
    with pytest.raises(InvalidRequest, match=r"Topic.restore\(\)"):
        shop.sql("RESTORE orders TO VERSION AS OF 1", engine=engine)
    with pytest.warns(LakelogWarning, match="at does not apply to orders_log"):
        shop.sql("SELECT * FROM orders_log", at=1, engine=engine)


@pytest.mark.long
def test_published_version_is_a_point(shop, cli):
    assert "\n1,10," in cli(f"latest orders --at published:2 --format csv --root {shop.root}").out
    assert to_amounts(shop.sql(f"SELECT * FROM delta.`{shop.root}/orders/published`", at=1)) == GOOD
    for number, problem in ((0, "precedes the first publish"), (9, "is not in the history")):
        with pytest.raises(NotFound, match=problem):
            shop.topic("orders").latest(f"published:{number}")


@pytest.mark.long
def test_time_without_a_zone_stays_utc(shop, monkeypatch):
    when = shop.topic("orders").versions()[1].time.replace(tzinfo=None)
    with override_conf(shop.spark, {"spark.sql.session.timeZone": "Asia/Tokyo"}):
        with pytest.warns(LakelogWarning, match=r"Asia/Tokyo. Write \S+\+09:00"):
            assert to_amounts(shop.topic("orders").latest(when)) == GOOD
        shop.topic("orders").latest(f"{when.isoformat()}Z")
    try:
        with monkeypatch.context() as patch, pytest.warns(LakelogWarning, match="machine's time zone is JST"):
            patch.setenv("TZ", "JST-9")
            time.tzset()
            assert to_amounts(Lake(shop.root).topic("orders").latest(when)) == GOOD
    finally:
        time.tzset()


@pytest.mark.long
def test_restore_points_out_a_wrong_target(shop):
    orders = shop.topic("orders")
    for restore in (orders.restore, shop.restore):
        with pytest.raises(InvalidRequest, match="is in the future"):
            restore(shift_now(hours=5))
    warnings = " ".join(orders.restore(2, dry_run=True).warnings)
    assert "restore to published:2" in warnings
    assert "changes no row" in warnings
    advised = orders.restore("published:2", dry_run=True)
    assert (advised.version, advised.changed, advised.removed) == (1, 1, 1)
    assert "versions()" not in " ".join(advised.warnings)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*published table")
def test_undone_states_stay_on_the_timeline(lake, tmp_path):
    orders = load_orders(lake, tmp_path / "in")
    orders.snapshot("before")
    orders.restore("published:2")
    orders.revert("good.csv", publish=False)
    reverted, restored, bad, *_ = orders.versions()
    assert (reverted.operation, restored.operation, restored.updated, restored.deleted) == ("revert", "restore", 1, 1)
    assert (Path(bad.files[0]).name, bad.snapshots) == ("wrong.csv", ["before"])
    assert [to_amounts(orders.latest(state.version)) for state in (reverted, restored, bad)] == [{}, GOOD, BAD]
    lake.spark.sql(f"DELETE FROM {target.locate(get_context(orders).log).sql()}")
    with pytest.raises(NotFound, match="rows from another writer"):
        orders.latest(f"published:{restored.published_version + 1}")


@pytest.mark.long
@pytest.mark.parametrize(
    ("interval", "maintains"),
    [(3, False), (3, True), (10, True)],
)
def test_retention_counts_from_the_replacement(lake, clock, interval, maintains):
    """With an interval of 3, the next commit writes a checkpoint, and Delta deletes all commits before it."""
    topic = create_topic(lake)
    lake.spark.sql(f"ALTER TABLE {topic.silver.sql()} SET TBLPROPERTIES ('delta.checkpointInterval' = '{interval}')")
    append_records(topic, a="good")
    good = topic.merge().version
    lake = copy_backdated(lake, clock, 33)
    topic = lake.topic("t")
    append_records(topic, a="bad")
    topic.merge()
    if maintains:
        topic.roll()
        topic.clean(force=True)
        topic.maintain()

    assert Path(topic.silver.path, "_delta_log", f"{good:020}.json").exists() == (interval == 10)
    assert [version.restorable for version in topic.versions()] == [True, True, False][: 3 if interval == 10 else 2]
    for reader in (topic, Lake(lake.root).topic("t")):
        assert read_live(reader, good) == {"a": "good"}
        with pytest.raises(NotFound):
            reader.latest(0)
    topic.restore(shift_now(days=-1))
    assert read_live(topic) == {"a": "good"}


@pytest.mark.long
def test_restore_of_a_quiet_topic_can_be_undone(lake, clock):
    topic = create_topic(lake)
    append_records(topic, a="1")
    topic.merge()
    append_records(topic, a="1")
    topic.merge()
    assert "changes no row" in " ".join(topic.restore(1, dry_run=True).warnings)
    append_records(topic, a="2")
    topic.merge()
    topic = copy_backdated(lake, clock, 20).topic("t")
    assert "changes no row" not in " ".join(topic.restore(1).warnings)
    # A version from today has the replaced rows, so they outlast the commits from before the restore's checkpoint.
    assert read_live(topic, 4) == {"a": "2"}
    assert read_live(topic) == {"a": "1"}


@pytest.mark.long
def test_every_name_in_a_catalog_over_connect(spark, tmp_path):
    schema = f"shop_{uuid.uuid4().hex[:8]}"
    with connect_to(spark) as client:
        client.sql(f"CREATE SCHEMA {schema}")
        lake = Lake(client, schema)
        orders = load_orders(lake, tmp_path / "in")
        published = target.locate(get_context(orders).log)
        bad, good, _ = orders.versions()
        assert (bad.published_version, good.published_version) == (3, 1)
        assert lake.sql(f"DESCRIBE HISTORY {schema}.orders").count() == 3
        when = bad.time - datetime.timedelta(milliseconds=1)
        for name, at in (
            (f"{schema}.orders", when),
            (f"spark_catalog.`{schema}`.ORDERS", "published:2"),
            (published, when),
            (published, 1),
            (f"{schema}.orders VERSION AS OF 1", None),
        ):
            assert to_amounts(lake.sql(f"SELECT * FROM {name}", at=at)) == GOOD, name
        assert lake.sql(f"SELECT * FROM {orders.silver} WHERE NOT tombstone", at=1).count() == 2
        client.sql(f"CREATE VIEW {schema}.report COMMENT 'Mine' AS SELECT * FROM {schema}.orders")
        with pytest.warns(LakelogWarning, match=f"does not apply to {schema}.report"):
            lake.sql(f"SELECT * FROM {schema}.report", at=1)
        with pytest.raises(InvalidRequest, match="time travel"):
            lake.sql(f"SELECT * FROM {schema}.orders_fresh", at=1)

        def read_comments():
            return {table.name: table.description for table in client.catalog.listTables(schema) if table.namespace}

        comments = read_comments()
        assert all(comments.values()), comments
        assert f"query {published}." in comments["orders"]
        assert "Query this table." in comments["orders_published"]
        client.sql(f"CREATE OR REPLACE VIEW {schema}.orders_log COMMENT 'Mine' AS SELECT 1 AS n")
        client.sql(f"COMMENT ON TABLE {published} IS 'Mine'")
        client.sql(f"COMMENT ON TABLE {orders.bronze} IS NULL")
        lake.upgrade()
        assert read_comments() == comments | {"orders_log": "Mine", "orders_published": "Mine"}
        orders.configure({"publish.table": "false"})
        assert "Query this view." in read_comments()["orders"]
        client.sql(f"DROP SCHEMA {schema} CASCADE")


@pytest.mark.long
def test_a_published_version_is_restored_after_its_merge_has_left_the_history(lake, clock):
    topic = create_topic(lake, publish_table=True)
    lake.spark.sql(f"ALTER TABLE {topic.silver.sql()} SET TBLPROPERTIES ('delta.checkpointInterval' = '4')")
    for value in ("old", "good"):
        append_records(topic, a=value)
        merged = topic.merge().version
        topic.publish()
    topic = copy_backdated(lake, clock, 33).topic("t")
    append_records(topic, a="bad")
    topic.merge()
    assert not Path(topic.silver.path, "_delta_log", f"{merged:020}.json").exists()
    with pytest.raises(NotFound, match="no longer in the history"):
        topic.restore("published:1")
    topic.restore("published:2", publish=False)
    assert read_live(topic) == {"a": "good"}
