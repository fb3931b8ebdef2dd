"""Awkward names and types replicate exactly, also while the database changes."""

import datetime
import re
from decimal import Decimal

import pytest

from lakelog.api.binding.access import get_context
from tests.sources.databases import schemas
from tests.sources.databases.replicas import (
    LOGIN,
    assert_equal,
    list_appended,
    read_published,
    read_rows,
    run,
    run_json,
)
from tests.sources.databases.servers import MariaDB
from tests.sources.databases.workloads import keep_busy

pytestmark = pytest.mark.long


def replicate_while_busy(server, tables, cli, here):
    """Replicate during a workload with a late commit, then add a column and a table, and compare every table."""
    with keep_busy(server), server.commit_late("INSERT INTO busy VALUES (-1, 0, '2020-01-01')"):
        first = run(cli, f"replicate {server.url} {LOGIN} --name shop --cursor updated_at")
    server.execute(
        "ALTER TABLE numbers ADD added int DEFAULT 7; CREATE TABLE later (id int PRIMARY KEY, n int);"
        " INSERT INTO later VALUES (1, 1);"
    )
    with (here / "lakelog.toml").open("a") as file:
        file.write('compare_every = "0 minutes"\n')
    summary = run_json(cli, "run --all")
    assert list_appended(summary).keys() == {"busy", "later", "numbers"}
    assert next(item for item in summary["runs"] if item["topic"] == "busy")["counts"]["missed"] == 1
    for name, topic, _, _, renamed in [*tables, ("later", "later", "", "", {})]:
        assert_equal(server, name, topic, renamed)
    assert "added" in read_published("numbers").column_names
    return first


@pytest.mark.integration
def test_postgresql(postgres, cli, here):
    postgres.execute(schemas.POSTGRESQL_SETUP)
    schemas.create(postgres, schemas.POSTGRESQL)
    postgres.execute(schemas.POSTGRESQL_AFTER)
    first = replicate_while_busy(postgres, schemas.POSTGRESQL, cli, here)
    assert "Replicated 20 tables" in first.err and "cannot hold, and are STRING: d." in first.err
    assert read_published("links").column_names == ["a", "b"]
    assert [str(kind) for kind in read_published("numbers").schema.types] == [
        *("int32", "decimal128(38, 10)", "string", "decimal128(38, 18)", "string", "float", "double"),
        *("decimal128(5, 0)", "int32"),
    ]
    postgres.execute(
        "DELETE FROM links WHERE a = 3; INSERT INTO links VALUES (4, 4); ALTER TABLE empty ALTER n TYPE bigint"
    )
    postgres.execute("INSERT INTO empty VALUES (1, 2 ^ 40)")
    for topic in ("links", "empty"):
        run(cli, f"run {topic}")
        assert_equal(postgres, topic, topic)


@pytest.mark.integration
def test_mariadb(cli, here):
    with MariaDB() as server:
        schemas.create(server, schemas.MARIADB)
        server.execute(
            """
            CREATE TABLE later_odd (a float, b bit(1), c bit(64), d date, e time(3), f point, g json);
            INSERT INTO later_odd
            VALUES (1.2345678, 1, 18446744073709551615, '0000-00-00', '1:02:03.500', POINT(1, 2), '[1]');
            """
        )
        first = replicate_while_busy(server, schemas.MARIADB, cli, here)
        assert "later_odd is not replicated. It has no primary key" in first.err

        # MySQL's own driver gives the same rows.
        toml = here / "lakelog.toml"
        toml.write_text(toml.read_text().replace("jdbc:mariadb", "jdbc:mysql") + 'tables.kept.types = {d = "STRING"}\n')
        server.execute("ALTER TABLE later_odd ADD id int PRIMARY KEY DEFAULT 1, RENAME odd")
        server.execute("CREATE TABLE kept (id int PRIMARY KEY, d date); INSERT INTO kept VALUES (1, '0000-00-00')")
        summary = run_json(cli, "run --all")
    assert list_appended(summary) == {"odd": 1, "kept": 1} and read_rows("kept") == [(1, "0000-00-00")]
    assert re.findall(r"column (\w+) of \w+\.(\w+) has the zero date", str(summary)) == [("d", "odd")]
    assert read_rows("odd") == [
        (1, 1.2345677614212036, True, Decimal(2**64 - 1), None, "01:02:03.5", "POINT(1 2)", "[1]")
    ]


@pytest.mark.integration
def test_tables_with_problems_load_once_fixed(postgres, cli, here):
    postgres.execute(
        """
        CREATE TABLE "Twin" (id int PRIMARY KEY, n int); CREATE TABLE twin (LIKE "Twin" INCLUDING ALL);
        CREATE TABLE cased (id int PRIMARY KEY, "N" int, n int, _tombstone bool, till date, secret text);
        INSERT INTO "Twin" VALUES (1, 1); INSERT INTO twin VALUES (2, 2);
        INSERT INTO cased VALUES (1, 1, 2, true, 'infinity', 'x'), (2, 0, 0, false, NULL, 'y');
        """
    )
    summary = run_json(cli, f"replicate {postgres.url} {LOGIN} --name shop --prefix s_", 2)
    assert "no table of" in summary["error"]["message"]
    assert summary["runs"] == [] and len(summary["databases"][0]["skipped"]) == 3
    assert summary["databases"][0]["skipped"]["public.cased"].endswith(
        ', under [databases.shop.tables."public.cased"].'
    )
    with (here / "lakelog.toml").open("a") as file:
        file.write(
            """
            tables.Twin = {topic = "other", types = {n = "STRING"}, settings = {"retention.ms" = 5}}
            [databases.shop.tables."public.cased"]
            rename_columns = {N = "upper_n", _tombstone = "gone"}
            exclude_columns = ["secret"]
            where = "n > 0"
            """
        )
    plan = run_json(cli, "apply --dry-run")
    assert [(item["topic"], item["action"]) for item in plan["topics"]] == [
        (name, "create") for name in ("other", "s_cased", "s_twin")
    ]
    assert plan["topics"][0]["changes"]["retention.ms"]["to"] == "5" and not (here / "lake").exists()
    run(cli, "run --all")
    assert (read_rows("other"), read_rows("s_twin")) == ([(1, "1")], [(2, 2)])
    assert read_rows("s_cased") == [(1, 1, 2, True, datetime.date(9999, 12, 31))]
    assert {item["action"] for item in run_json(cli, "apply")["topics"]} == {"none"}


@pytest.mark.integration
def test_infinite_times_warn_once_and_stay_as_text(postgres, cli, here):
    postgres.execute(
        """
        CREATE TABLE t (id int PRIMARY KEY, a date, b timestamptz[], c timestamp, kept timestamp);
        INSERT INTO t VALUES (1, 'infinity', '{-infinity}', '2020-01-01', 'infinity'), (2, NULL, NULL, NULL, NULL);
        """
    )
    (here / "lakelog.toml").write_text(
        f"""
        root = "./lake"
        [databases.app]
        jdbc = "{postgres.url}"
        user = "reader"
        password = "env:DB_PASSWORD"
        tables.t.types = {{kept = "STRING"}}
        """
    )
    warning = r"Warning: .*The column (\w+) of public.t has infinity.* \(1 record\)"
    assert re.findall(warning, run(cli, "run --all").err) == ["a", "b"]
    postgres.execute("UPDATE t SET a = '-infinity', c = 'infinity' WHERE id = 2")
    assert re.findall(warning, run(cli, "run --all").err) == ["c"]
    assert set(read_published("t")["kept"].to_pylist()) == {"infinity", None}


@pytest.mark.integration
def test_parallel_reads_cover_each_row_once(postgres, spark, here, monkeypatch):
    from lakelog.sources.configured import parse_source
    from lakelog.sources.jdbc import reading

    monkeypatch.setattr(reading, "ROWS_PER_CONNECTION", 10)
    postgres.execute(
        "CREATE VIEW v AS SELECT nullif(i * i - 900, 0) AS n, md5(i::text) AS t FROM generate_series(1, 99) i"
    )
    source = parse_source(
        {"jdbc": postgres.url, "table": "V", "user": "reader", "password": "env:DB_PASSWORD"}, "s", "."
    )
    reader = reading.JdbcTableReader(spark, source)
    for key in ("n", "t"):
        rows = reader.read(reader.measure([key]), {}).selectExpr("t", "spark_partition_id()").collect()
        assert len(rows) == len({row[0] for row in rows}) == 99 and {row[1] for row in rows} == {0, 1, 2, 3}


@pytest.mark.integration
@pytest.mark.classic("holds a snapshot through the JVM")
def test_parallel_reads_share_a_snapshot_or_go_on_without_it(postgres, lake, here, monkeypatch, caplog):
    from lakelog.sources.configured import parse_source
    from lakelog.sources.jdbc import loading, reading, shared_snapshot

    def export_and_move_a_key(*arguments):
        snapshot = export(*arguments)
        postgres.execute("UPDATE t SET id = 100 WHERE id = 1")
        return snapshot

    def load():
        loading.load_table(get_context(topic), source)
        return sorted(row["id"] for row in topic.latest(fresh=True).collect())

    export = shared_snapshot._export_snapshot
    monkeypatch.setattr(reading, "ROWS_PER_CONNECTION", 10)
    postgres.execute("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT generate_series(1, 40), 0")
    settings = {"jdbc": postgres.url, "table": "t", "user": "reader", "password": "env:DB_PASSWORD"}
    source = parse_source(settings, "s", ".")
    topic = lake.create_topic("t", key="id INT", value="n INT")
    monkeypatch.setattr(shared_snapshot, "_export_snapshot", export_and_move_a_key)
    assert load() == list(range(1, 41))

    # Behind a load balancer, the snapshot is another server's.
    monkeypatch.setattr(shared_snapshot, "_export_snapshot", lambda *arguments: "00000099-00000099-1")
    assert load() == [*range(2, 41), 100]
    assert "repeated without it" in caplog.text


@pytest.mark.classic("creates the database through the JVM")
def test_another_database_through_a_named_driver(spark, cli, here):
    url, driver = f"jdbc:derby:{here}/derby", "org.apache.derby.iapi.jdbc.AutoloadedDriver"

    def write(values, mode):
        rows = spark.sql(f"SELECT * FROM VALUES {values} t(ID, TOTAL, `Changed At`)")
        rows.write.jdbc(f"{url};create=true", "ORDERS", mode, {"driver": driver})

    write("(1, 1.5, TIMESTAMP_NTZ '2020-01-01'), (2, 2.5, TIMESTAMP_NTZ '2020-01-02')", "overwrite")
    (here / "lakelog.toml").write_text(
        f"""
        root = "./lake"
        [databases.app]
        jdbc = "{url}"
        driver = "{driver}"
        include = ["ORDERS"]
        key_columns = ["ID"]
        cursor = "Changed At"
        """
    )
    run(cli, "run --all")
    write("(3, 3.5, TIMESTAMP_NTZ '2020-01-03'), (4, 4.5, TIMESTAMP_NTZ '2019-01-01')", "append")
    run(cli, "run --all")
    assert [row[:2] for row in read_rows("orders")] == [(1, Decimal("1.5")), (2, Decimal("2.5")), (3, Decimal("3.5"))]
    assert run_json(cli, "compare orders", 3)["missing"] == 1
