"""Changes to a table that its topic cannot make in place, and what happens where lakelog may not make them."""

import json
import re
from decimal import Decimal

import pytest
from deltalake import DeltaTable

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.api.operations.topics import copying
from lakelog.errors import Conflict, InvalidRecords, InvalidRequest
from lakelog.maintenance import delete
from lakelog.project.settings import load
from lakelog.run.databases import prepare_databases
from lakelog.run.engines import Engines
from lakelog.sources.configured import parse_source
from lakelog.sources.jdbc import rebuild
from lakelog.sources.jdbc.source import JdbcSource
from tests.sources.databases.replicas import LOGIN, read_published, read_rows, run

pytestmark = [pytest.mark.integration, pytest.mark.long]


def test_an_interrupted_rebuild_keeps_history_and_the_table_in_a_catalog(postgres, spark, here, monkeypatch):
    postgres.execute(
        """
        CREATE TABLE t (id int PRIMARY KEY, n numeric, name text); INSERT INTO t VALUES (1, 0.5, 'a');
        COMMENT ON COLUMN t.name IS 'The owner''s name';
        """
    )
    (here / "lakelog.toml").write_text(
        f"""
        root = "rebuilt"
        [databases.shop]
        jdbc = "{postgres.url}"
        user = "reader"
        password = "env:DB_PASSWORD"
        settings = {{"publish.table" = "rebuilt.{{topic}}"}}
        """
    )
    spark.sql("CREATE SCHEMA rebuilt")
    try:
        lake = Lake(spark, "rebuilt")
        lake.run()
        table_id = spark.sql("DESCRIBE DETAIL rebuilt.t").first()["id"]
        spark.sql("ALTER TABLE rebuilt.t SET TBLPROPERTIES ('owner.team' = 'sales')")
        postgres.execute("UPDATE t SET n = 1 / 3.0")
        copy_topic = copying.copy_topic

        def die_before_copying_back(context, old, new, **options):
            if new == "t":
                raise Conflict("The process was stopped.")
            return copy_topic(context, old, new, **options)

        with monkeypatch.context() as patch, pytest.raises(Conflict, match="stopped"):
            patch.setattr(copying, "copy_topic", die_before_copying_back)
            lake.run()
        assert "t" not in lake.topics()
        assert tuple(spark.table("rebuilt.t").first()) == (1, Decimal("0.5"), "a")

        lake.run()
        assert lake.topics() == ["t"]
        assert tuple(spark.table("rebuilt.t").first()) == (1, "0.33333333333333333333", "a")
        detail = spark.sql("DESCRIBE DETAIL rebuilt.t").first()
        assert detail["id"] == table_id
        assert detail["properties"]["owner.team"] == "sales"
        assert spark.table("rebuilt.t").schema["name"].metadata["comment"] == "The owner's name"
        history = spark.sql("SELECT value.n FROM rebuilt.t_log ORDER BY offset").collect()
        assert [Decimal(row[0]) for row in history] == [Decimal("0.5"), Decimal("0.33333333333333333333")]
    finally:
        spark.sql("DROP SCHEMA rebuilt CASCADE")


def test_a_rename_and_new_comments_are_published_without_any_changed_row(postgres, cli, here):
    postgres.execute(
        """
        CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t VALUES (1, 'a');
        COMMENT ON COLUMN t.id IS 'The key'; COMMENT ON COLUMN t.name IS 'A \\ and a ${dollar}';
        """
    )

    def read_comments():
        return {field.name: field.metadata.get("comment") for field in DeltaTable("lake/t/published").schema().fields}

    run(cli, f"replicate {postgres.url} {LOGIN}")
    assert read_comments() == {"id": "The key", "name": "A \\ and a ${dollar}"}
    postgres.execute("ALTER TABLE t RENAME name TO title; COMMENT ON COLUMN t.title IS 'The title'")
    assert "name is now named title. The topic was rebuilt" in run(cli, "run --all").err
    assert read_comments() == {"id": "The key", "title": "The title"}
    assert read_rows("t") == [(1, "a")]
    run(cli, "verify t")


def test_a_run_of_the_topic_finishes_its_rebuild_unless_another_is_at_it(postgres, spark, cli, here, monkeypatch):
    def die_before_copying_back(context, old, new, **options):
        if new == "t":
            raise Conflict("The process was stopped.")
        return copy_topic(context, old, new, **options)

    copy_topic = copying.copy_topic
    postgres.execute("CREATE TABLE t (a text, id int PRIMARY KEY, b int); INSERT INTO t VALUES ('a', 1, 2)")
    run(cli, f"replicate {postgres.url} {LOGIN}")
    postgres.execute("ALTER TABLE t RENAME a TO renamed")
    with monkeypatch.context() as patch:
        patch.setattr(copying, "copy_topic", die_before_copying_back)
        run(cli, "run t", 75)
    with monkeypatch.context() as patch:
        patch.setattr(Engines, "list_running_elsewhere", lambda engines, topics: [*topics])
        assert "t: another run is rebuilding the topic" in run(cli, "run t", 75).err
    assert "t" not in Lake(spark, "./lake").topics()
    run(cli, "run t")
    assert [field.name for field in DeltaTable("lake/t/published").schema().fields] == ["id", "renamed", "b"]


def test_a_named_snapshot_is_not_given_up_for_a_rebuild(postgres, cli, here):
    postgres.execute("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1)")
    run(cli, f"replicate {postgres.url} {LOGIN}")
    run(cli, "snapshot create t --name audit")
    postgres.execute("ALTER TABLE t ALTER n TYPE text; UPDATE t SET n = 'X7'")
    message = run(cli, "run --all", 2).err
    assert "n changed from INT to STRING" in message and "would lose its snapshot audit" in message
    command, section = re.search(r'run `lakelog (.*)`, and set topic = "NEW" under (\[.*?\])', message).groups()
    run(cli, command.replace("NEW", "t2"))
    with (here / "lakelog.toml").open("a") as file:
        file.write(f'{section}\ntopic = "t2"\n')
    run(cli, "run --all")
    assert read_rows("t") == [(1, "X7")]


def test_a_declared_topic_is_told_what_changed(postgres, spark, here):
    postgres.execute("CREATE TABLE t (id int PRIMARY KEY, n int, body text); INSERT INTO t VALUES (1, 1, '')")
    topic = Lake(spark, "./lake").create_topic("t", key="id INT", value="n INT, body STRING")
    settings = {"jdbc": postgres.url, "table": "t", "user": "reader", "password": "env:DB_PASSWORD"}
    source = parse_source(settings, "s", ".")
    source.append(get_context(topic))

    postgres.execute("INSERT INTO t VALUES (3, 1, repeat('z', 1500000))")
    with pytest.raises(InvalidRecords, match=r'largest row of public.t has the key \{"id":3\}.*max.message.bytes'):
        source.append(get_context(topic))
    postgres.execute("DELETE FROM t WHERE id = 3; ALTER TABLE t ALTER n TYPE numeric(4, 1); UPDATE t SET n = 2.5")
    with pytest.raises(InvalidRecords, match=r"In public.t, n changed from INT to DECIMAL\(4,1\). Convert the topic"):
        source.append(get_context(topic))
    postgres.execute("UPDATE t SET n = 2; ALTER TABLE t RENAME id TO t_id")
    with pytest.raises(InvalidRequest, match='set rename_columns = {"t_id" = "id"}'):
        source.append(get_context(topic))
    assert (
        parse_source({**settings, "rename_columns": {"t_id": "id"}}, "s", ".").append(get_context(topic)).records == 1
    )


def test_hidden_rows_are_not_deleted_and_a_truncated_table_is_read_whole(postgres, cli, here):
    postgres.execute(
        """
        CREATE TABLE t (id text PRIMARY KEY, at int); INSERT INTO t VALUES ('a', 1), ('b', 9000);
        CREATE MATERIALIZED VIEW totals AS SELECT 1 AS id;
        """
    )
    first = run(cli, f"replicate {postgres.url} {LOGIN} --cursor at --include t --include totals")
    assert "totals is a view" in first.err

    postgres.execute("ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (id = 'a')")
    for command in ("run --all", "run t"):
        assert "BYPASSRLS" in run(cli, command, 2).err
    assert read_rows("t") == [("a", 1), ("b", 9000)]

    postgres.execute("ALTER ROLE reader BYPASSRLS; TRUNCATE t; INSERT INTO t VALUES ('c', 1), ('d', 9000)")
    run(cli, "run --all")
    assert read_rows("t") == [("c", 1), ("d", 9000)]


def test_a_suite_for_the_old_columns_does_not_stop_a_rebuild(postgres, spark, cli, here):
    postgres.execute("CREATE TABLE t (id int PRIMARY KEY, amount int); INSERT INTO t VALUES (1, 5)")
    run(cli, f"replicate {postgres.url} {LOGIN}")
    suite = here / "suites" / "t" / "merge.json"
    suite.parent.mkdir(parents=True)
    rule = {"type": "expect_column_values_to_not_be_null", "kwargs": {"column": "amount"}}
    suite.write_text(json.dumps({"name": "t.merge", "expectations": [rule]}))
    run(cli, f"topic configure t quality.suites={here / 'suites'}")
    postgres.execute("ALTER TABLE t RENAME amount TO total")

    cli("run --all")
    lake = Lake(spark, "./lake")
    assert lake.topics() == ["t"]
    assert lake.topic("t").config.text("quality.suites") == str(here / "suites")
    suite.write_text(suite.read_text().replace("amount", "total"))
    run(cli, "run --all")
    assert read_published("t").to_pylist() == [{"id": 1, "total": 5}]


def configure(postgres, here, more=""):
    login = f'jdbc = "{postgres.url}"\nuser = "reader"\npassword = "env:DB_PASSWORD"'
    (here / "lakelog.toml").write_text(f'root = "./lake"\n[databases.shop]\n{login}\n{more}')
    return load(config=str(here / "lakelog.toml"))


def test_a_rebuild_that_keeps_failing_stops_only_its_topic(postgres, spark, cli, here, monkeypatch):
    def fail(lake, temporary):
        raise Conflict("The store is busy.")

    postgres.execute("CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE other (id int PRIMARY KEY, n int)")
    settings = configure(postgres, here)
    monkeypatch.setattr(rebuild, "list_interrupted", lambda lake: ["t_rebuild_0123456789ab"])
    monkeypatch.setattr(rebuild, "_finish", fail)

    prepared, (plan,) = prepare_databases(settings, Engines.of(get_context(Lake(spark, "./lake"))))
    assert list(prepared.sources) == ["other"]
    assert plan.error.exit_code == 75
    assert "The store is busy" in plan.build_report().skipped["public.t"]
    assert "is unfinished" in run(cli, "apply", 75).err


def test_a_renamed_key_does_not_conflict_with_key_columns(postgres, spark, here):
    def prepare(key):
        settings = configure(postgres, here, f'key_columns = ["{key}"]')
        prepared, (plan,) = prepare_databases(settings, Engines.of(get_context(Lake(spark, "./lake"))))
        assert isinstance(prepared.sources["t"][0], JdbcSource)
        return plan.build_report().warnings

    postgres.execute("CREATE TABLE t (id int, n int)")
    assert prepare("id") == []
    # The setting may be corrected before the topic follows the rename, or afterwards.
    postgres.execute("ALTER TABLE t RENAME id TO t_id")
    assert prepare("t_id") == []
    postgres.execute("ALTER TABLE t RENAME t_id TO id")
    (warning,) = prepare("t_id")
    assert "keeps its key (id). Correct key_columns" in warning


def test_a_column_is_replaced_by_another_of_its_name(postgres, cli, here):
    postgres.execute(
        """
        CREATE TABLE t (id int PRIMARY KEY, at int, state boolean, price int);
        INSERT INTO t VALUES (1, 1, true, 5), (2, 9000, false, 6);
        """
    )
    run(cli, f"replicate {postgres.url} {LOGIN} --cursor at")
    postgres.execute(
        "ALTER TABLE t ADD cents int; UPDATE t SET cents = 100 * price; ALTER TABLE t DROP price;"
        " ALTER TABLE t RENAME cents TO price"
    )
    run(cli, "run --all")
    assert read_rows("t") == [(1, 1, True, 500), (2, 9000, False, 600)]

    postgres.execute("ALTER TABLE t DROP state")
    run(cli, "run --all")
    postgres.execute("ALTER TABLE t ADD state text DEFAULT 'open'")
    run(cli, "run --all")
    assert read_rows("t") == [(1, 1, "open", 500), (2, 9000, "open", 600)]


@pytest.mark.parametrize("moment", ["before the plan", "before the last drop", "after the last drop"])
def test_a_rebuild_that_stops_at_either_end_is_finished(moment, postgres, cli, here, monkeypatch):
    def stop(*arguments):
        raise Conflict("The process was stopped.")

    def stop_at_the_copy(spark, root, name, deleted, **options):
        if name == "t" or moment == "after the last drop":
            drop(spark, root, name, deleted, **options)
        if name != "t":
            stop()

    drop = delete.drop
    postgres.execute(
        "CREATE TABLE t (id int PRIMARY KEY, tags int[], n int, share int); INSERT INTO t VALUES (1, '{1,2}', 3, 1)"
    )
    run(cli, f"replicate {postgres.url} {LOGIN}")
    postgres.execute(
        """ALTER TABLE t ALTER tags TYPE text[], ALTER n TYPE int[] USING ARRAY[n],
        ALTER share TYPE numeric USING share / 3.0, ADD rest numeric DEFAULT 2 / 3.0"""
    )
    with monkeypatch.context() as patch:
        if moment == "before the plan":
            patch.setattr(rebuild, "_build_plan", stop)
        else:
            patch.setattr(delete, "drop", stop_at_the_copy)
        run(cli, "run --all", 75)
    assert read_rows("t") == [(1, [1, 2], 3, 1)]

    run(cli, "run --all")
    assert read_rows("t") == [(1, ["1", "2"], [3], "0.33333333333333333333", "0.66666666666666666667")]
    if moment == "before the last drop":
        # One run drops the copy's tables, and the next one its name.
        run(cli, "run --all")
    lake = Lake("./lake")
    assert lake.topics() == ["t"]
    earliest = min(lake.topic("t").read().collect(), key=lambda record: record["offset"])
    assert [earliest["value"][name] for name in ("tags", "n", "share")] == [["1", "2"], None, "1"]
