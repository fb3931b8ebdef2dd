"""One lakelog.toml serves every environment and every checkout."""

import json
import shutil
from types import SimpleNamespace

import pytest

from lakelog import InvalidConfig, InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.model.config import TopicConfig
from lakelog.project.settings import load
from lakelog.sources import loaded_with
from lakelog.sources.checkouts import keep_identities
from lakelog.sources.configured import parse_source
from lakelog.sources.locations import describe_source
from lakelog.storage.deltars import stores


@pytest.fixture
def read(tmp_path):
    def read(text, **options):
        (tmp_path / "lakelog.toml").write_text(text)
        return load(folder=tmp_path, **options)

    return read


def test_locations_come_from_the_environment(read, monkeypatch, tmp_path):
    variables = {"LAKE": "main.lake", "IN": "s3a://drop/", "OUT": "main.sales", "BROKER": "127.0.0.1:9", "NEAR": "./x"}
    for name, value in {**variables, "DB": "jdbc:postgresql://127.0.0.1/shop"}.items():
        monkeypatch.setenv(name, value)
    settings = read("""
        root = "env:LAKE"
        [databases.shop]
        jdbc = "env:DB"
        [topics.a]
        settings = {"publish.table" = "env:OUT.{topic}", "quality.suites" = "env:NEAR"}
        sources = [
            "env:IN/a", "env:NEAR", {table = "env:OUT.raw"}, {kafka = "a", bootstrap_servers = "env:BROKER"},
        ]
    """)
    assert settings.root == "main.lake"
    assert settings.topics["a"].settings == {"publish.table": "main.sales.{topic}", "quality.suites": f"{tmp_path}/x"}
    locations = ["s3a://drop/a", f"{tmp_path}/x", "main.sales.raw", "kafka://127.0.0.1:9/a"]
    assert list(map(str, settings.sources["a"])) == locations
    assert settings.databases["shop"].connection.url == "jdbc:postgresql://127.0.0.1/shop"


@pytest.mark.parametrize(
    ("text", "place"),
    [
        ('root = "env:UNSET"', "root"),
        ('[topics.a]\nsources = ["env:UNSET/a"]', r"topics.a.sources\[0\].directory"),
        ('[defaults.settings]\npublish.table = "env:UNSET.{topic}"', "defaults.settings.publish.table"),
        ('[session.config]\n"spark.remote" = "env:UNSET"', "spark.remote"),
        ('[session.config]\n"spark.hadoop.fs.s3a.secret.key" = "env:UNSET"', "secret.key"),
    ],
)
def test_unset_variable_is_an_error(read, monkeypatch, text, place):
    monkeypatch.setenv("UNSET", "")
    with pytest.raises(InvalidConfig, match=f"{place} refers to the environment variable UNSET, which is not set"):
        read(text)


def test_overridden_root_needs_no_variable(read):
    assert read('root = "env:UNSET"', root="main.lake").root == "main.lake"


def test_init_keeps_the_reference(monkeypatch, tmp_path):
    monkeypatch.setenv("IN", "./in")
    monkeypatch.setenv("RAW", "main.raw")
    assert describe_source("env:IN/a", {}, tmp_path) == {"directory": "env:IN/a"}
    assert describe_source("env:RAW.a", {}, tmp_path) == {"table": "env:RAW.a"}


def test_spark_and_delta_rs_get_the_values_of_references(read, monkeypatch, tmp_path):
    monkeypatch.setenv("KEY_ID", "test-id")
    monkeypatch.setattr(stores, "_access", list(stores._access))
    (tmp_path / "key").write_text("test-secret\n")
    settings = read(f"""
        root = "./lake"
        [session.config]
        "spark.hadoop.fs.s3a.access.key" = "env:KEY_ID"
        "spark.hadoop.fs.s3a.secret.key" = "file:{tmp_path}/key"
        "spark.sql.warehouse.dir" = "file:{tmp_path}/key"
    """)
    assert list(settings.spark.values()) == ["test-id", "test-secret", f"file:{tmp_path}/key"]
    settings.connect_store()
    assert stores._access[0][0]["spark.hadoop.fs.s3a.secret.key"] == "test-secret"
    assert "test-secret" not in repr(settings)


def test_source_names_a_topic_of_the_lake_in_use(read, tmp_path):
    text = 'root = "./lake"\n[topics.orders]\n[topics.totals]\nsources = [{topic = "orders", where = "qty > 0"}]\n'
    (source,) = read(text).sources["totals"]
    assert (source.table, source.mapping.where) == (f"{tmp_path}/lake/orders/published", "qty > 0")
    assert source.removed_rows == "delete"
    assert (
        read(text.replace("where =", 'removed_rows = "ignore", where =')).sources["totals"][0].removed_rows == "ignore"
    )
    assert read(text, root="main.lake").sources["totals"][0].table == "main.lake.orders_published"
    named = f'{text}[defaults.settings]\npublish.table = "main.sales.{{topic}}"'
    assert read(named).sources["totals"][0].table == "main.sales.orders"


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ('{topic = "totals"}', "cannot read itself"),
        ('{topic = "hidden"}', "has no published table"),
        ('{topic = "./orders"}', "not a valid topic name"),
        ('{topic = "orders", kafka = "orders"}', "has both topic and kafka"),
    ],
)
def test_invalid_topic_source_is_rejected(read, source, message):
    with pytest.raises(InvalidConfig, match=message):
        read(f'root = "a.b"\n[topics.hidden]\nsettings.publish.table = false\n[topics.totals]\nsources = [{source}]')


@pytest.mark.parametrize(
    ("own_root", "root", "table", "is_foreign"),
    [
        ("./lake", "main.shop", "./lake/orders/published", True),
        ("./lake", "main.shop", "./lake/orders/history", True),
        ("./lake", "main.shop", "./lake/undeclared/published", True),
        ("main.dev", "main.shop", "main.dev.orders_periods", True),
        ("env:LAKE", None, "./lake/orders/published", True),
        ("env:UNSET", "main.shop", "./lake/orders/published", True),
        ("env:UNSET", "./lake", "./lake/orders/published", False),
        ("env:LAKE", None, "/data/shared/orders/published", False),
        ("./lake", None, "./lake/orders/history", False),
        ("./lake", "main.shop", "./other/orders/published", False),
        ("./lake", "main.shop", "./lake/raw", False),
    ],
)
def test_a_table_of_the_development_lake_is_no_source_for_another(read, monkeypatch, own_root, root, table, is_foreign):
    monkeypatch.setenv("LAKE", "main.shop")
    text = f'root = "{own_root}"\n[topics.orders]\n[topics.totals]\nsources = [{{table = "{table}"}}]\n'
    assert ("totals" in read(text, root=root).foreign) is is_foreign


@pytest.mark.parametrize(("newer", "stops"), [("sha2(email, 256)", True), ("lower(email)", False)])
def test_an_outdated_checkout_does_not_take_back_a_hash(monkeypatch, newer, stops):
    def declare(**options):
        return [parse_source({"directory": "/in", **options}, "source", "/")]

    loads = []
    monkeypatch.setattr(loaded_with, "_measure_log", lambda topic: len(loads))
    monkeypatch.setattr(loaded_with, "_read_position", lambda topic, *identities: "".join(loads))
    properties = loaded_with.start_record(declare())
    topic = SimpleNamespace(name="people", uuid="1", properties=properties, config=TopicConfig({}), accepted=[])
    for sources in (declare(), declare(select=f"id, {newer} AS email")):
        topic.properties |= loaded_with.extend_record(topic, sources)
        loads.append("file")

    # Each step back needs an acceptance of its own.
    for _ in range(2):
        if stops:
            with pytest.raises(
                InvalidConfig, match=r"has replaced: select of /in was .*sha2.*, and is not set"
            ) as stop:
                loaded_with.extend_record(topic, declare())
            topic.accepted += stop.value.details["accept"]
        for sources in (declare(), declare(select=f"id, {newer} AS email")):
            changes = loaded_with.extend_record(topic, sources)
            assert changes
            topic.properties |= changes
            loads.append("file")


def test_salt_is_not_recorded():
    def describe(salt):
        select = f"id, 'DE' AS country, sha2(concat('{salt}', email), 256) AS email"
        return loaded_with.describe_options(parse_source({"directory": "/in", "select": select}, "source", "/"))

    assert "pepper" not in json.dumps(describe("pepper"))
    assert describe("pepper") != describe("cumin")
    assert describe("pepper")["select"][:2] == ["id", "'DE' AS country"]


@pytest.mark.long
def test_moved_checkout_continues_and_knows_how_rows_were_loaded(spark, tmp_path):
    lake = Lake(spark, str(tmp_path / "lake"))
    first = tmp_path / "release1"
    (first / "in").mkdir(parents=True)
    (first / "in/1.csv").write_text("id,qty\n1,5\n2,6\n")
    text = '[topics.t]\nkey = "id INT"\nvalue = "qty INT"\nsources = [{directory = "./in", select = "id, SELECTED"}]\n'

    def declare(folder, selected):
        (folder / "lakelog.toml").write_text(text.replace("SELECTED", selected))
        return folder / "lakelog.toml"

    def list_changes(folder, selected):
        context = get_context(lake.topic("t"))
        sources = load(config=str(declare(folder, selected))).sources["t"]
        changes = loaded_with.list_changes(context, keep_identities(context, sources))
        return [(change.option, change.before[-1]) for change in changes]

    lake.apply(declare(first, "qtty AS qty"))
    with pytest.raises(InvalidRequest, match="qtty"):
        lake.run(first / "lakelog.toml")
    lake.run(declare(first, "qty"))
    second = shutil.copytree(first, tmp_path / "release2")
    shutil.rmtree(first)
    assert list_changes(second, "qty -- in pieces") == []
    assert list_changes(second, "qty * 2 AS qty") == [("select", "qty")]

    (second / "in/2.csv").write_text("id,qty\n2,7\n")
    (report,) = lake.run(second / "lakelog.toml")
    assert report.counts["appended"] == 1
    assert sorted((row.id, row.qty) for row in lake.topic("t").latest().collect()) == [(1, 5), (2, 14)]
    assert list_changes(second, "qty * 2 AS qty") == [("select", "qty")]
    assert list_changes(second, "qty") == [("select", "qty * 2 AS qty")]
