"""A database that is followed through a replication slot."""

import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.errors import LakelogWarning
from lakelog.run.leases import lease
from lakelog.run.leases.holder import LeaseHolder
from lakelog.sources.databases import slot_feed
from lakelog.sources.jdbc import slot, slot_loading
from tests.platforms.connect_server import connect_to
from tests.sources.databases.replicas import LOGIN, assert_equal, list_appended, read_rows, run, run_json
from tests.sources.databases.servers import USER, PostgreSQL

pytestmark = pytest.mark.integration

LARGE = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 500) i)"
KINDS = """id bigint PRIMARY KEY, "Unit Price" numeric(9, 3), free numeric, ratio real, flag bool, day date,
    at timestamptz, code char(4), data bytea, tags text[], host inet, body text"""
ROW = f"""19.999, 1.5, 0.1, true, '1582-10-10', '1883-01-01 00:00+05:30', 'ab', '\\x00ff', ARRAY['a,"b', NULL],
    '10.0.0.1', {LARGE}"""
RENAMED = {"unit_price": "Unit Price"}
on_one_version = pytest.mark.parametrize("each_postgres", [PostgreSQL], indirect=True)


@pytest.fixture
def postgres(each_postgres):
    return each_postgres


def replicate(cli, server, options=""):
    return run(cli, f"replicate {server.url} --user cdc --name shop --slot lakelog {options}")


def run_all(cli, code=0):
    """Run, and return the summary and the topics that queried their whole table."""
    summary = run_json(cli, "run --all", code)
    reads = {
        item["topic"]
        for item in summary["runs"]
        for step in item["steps"][:1]
        for source in (step["report"] or {}).get("sources", ())
        if any("all rows" in batch["names"] for batch in source["batches"])
    }
    return summary, reads


def read_slot(server, column):
    return int(server.execute(f"SELECT {column} - '0/0' FROM pg_replication_slots"))


def test_changes_come_from_the_log(postgres, cli, here):
    postgres.execute(f"CREATE TABLE items ({KINDS}); INSERT INTO items SELECT i, {ROW} FROM generate_series(1, 3) i")
    replicate(cli, postgres)
    with postgres.commit_late("UPDATE items SET code = 'late' WHERE id = 3"):
        postgres.execute(
            f"""INSERT INTO items VALUES (4, {ROW}); UPDATE items SET flag = false WHERE id IN (1, 4);
            UPDATE items SET id = 5 WHERE id = 2; INSERT INTO items (id) VALUES (6), (7)"""
        )
    postgres.execute("DELETE FROM items WHERE id = 7")
    before = read_slot(postgres, "confirmed_flush_lsn")
    summary, reads = run_all(cli)
    assert reads == set()
    assert list_appended(summary) == {"items": 9}
    assert_equal(postgres, "items", "items", RENAMED)
    assert read_slot(postgres, "confirmed_flush_lsn") > before
    assert re.search(r"its replication slot kept .* of log", run(cli, "status items").out)


@pytest.mark.long
def test_administrator_gets_the_statements(postgres, cli, here):
    """The application's tables keep working, and one that the log cannot serve is queried."""
    postgres.execute(
        """CREATE TABLE items (id int PRIMARY KEY, n int); CREATE TABLE child () INHERITS (items);
        CREATE TABLE links (id int NOT NULL UNIQUE, n int); INSERT INTO links VALUES (1, 1)"""
    )
    command = f"replicate {postgres.url} {LOGIN} --slot lakelog"
    for statement in (f'ALTER ROLE "{USER}" REPLICATION;', "CREATE PUBLICATION .*?;"):
        postgres.execute(re.search(statement, run(cli, f"{command} --dry-run", 2).err)[0])
    assert "REPLICA IDENTITY FULL" in run(cli, f"{command} --dry-run").err
    assert postgres.execute("SELECT count(*) FROM pg_replication_slots") == "0\n"
    run(cli, command)
    postgres.execute("UPDATE child SET n = 1; UPDATE links SET n = 2; INSERT INTO items VALUES (1, 1)")
    assert run_all(cli)[1] == {"links"}
    assert read_rows("links") == [(1, 2)]
    assert read_rows("items") == [(1, 1)]


@pytest.mark.long
def test_events_that_the_log_does_not_describe(postgres, cli, here, monkeypatch):
    monkeypatch.setattr(slot, "WAIT_SECONDS", 0.5)
    postgres.execute(
        """CREATE TABLE events (id int, day int, n int, PRIMARY KEY (id, day)) PARTITION BY LIST (day);
        CREATE TABLE day1 PARTITION OF events FOR VALUES IN (1);
        CREATE TABLE day2 PARTITION OF events FOR VALUES IN (2);
        INSERT INTO events SELECT i, 1, 0 FROM generate_series(1, 2000) i"""
    )
    replicate(cli, postgres)

    postgres.execute(
        """UPDATE events SET day = 2 WHERE id = 1; CREATE TABLE day3 PARTITION OF events FOR VALUES IN (3);
        CREATE TABLE added (id int PRIMARY KEY, n int)"""
    )
    # This insert precedes the table's publication, and commits after its first read.
    with postgres.commit_late("INSERT INTO added VALUES (1, 1)"):
        assert run_all(cli)[1] == {"added"}
    assert_equal(postgres, "events", "events")

    postgres.execute("TRUNCATE day1; INSERT INTO events VALUES (7, 3, 0)")
    assert run_all(cli)[1] == {"added", "events"}
    assert read_rows("added") == [(1, 1)]
    assert read_rows("events") == [(1, 2, 0), (7, 3, 0)]

    postgres.execute(
        """ALTER TABLE added DROP CONSTRAINT added_pkey; DELETE FROM events WHERE id = 1;
        SELECT pg_drop_replication_slot('lakelog')"""
    )
    summary, reads = run_all(cli)
    assert any("was lost or dropped" in warning for warning in summary["databases"][0]["warnings"])
    assert read_rows("events") == [(7, 3, 0)]
    assert postgres.execute("UPDATE added SET n = 2 RETURNING n") == "2\n"


@pytest.mark.long
def test_slot_advances_past_quiet_and_failing_topics(spark, postgres, cli, here, monkeypatch):
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY, body text); CREATE TABLE noise (body text)")
    Path("lakelog.toml").write_text(
        f"""root = "./lake"
        [databases.shop]
        jdbc = "{postgres.url}"
        user = "cdc"
        slot = "lakelog"
        include = ["items"]
        tables.items = {{where = "body != 'hidden'"}}"""
    )
    run_all(cli)

    # Several chunks, and then a crash that moves the slot back.
    with monkeypatch.context() as patch:
        patch.setattr(slot_feed, "CHUNK_MESSAGES", 6)
        postgres.execute(
            """INSERT INTO items VALUES (1, 'a'), (2, 'b'), (3, 'hidden'), (4, 'd');
            UPDATE items SET body = 'hidden' WHERE id = 2"""
        )
        assert list_appended(run_all(cli)[0]) == {"items": 4}
    assert read_rows("items") == [(1, "a"), (4, "d")]
    postgres.crash()
    postgres.execute("INSERT INTO noise SELECT repeat('x', 1000) FROM generate_series(1, 20000)")
    end = int(postgres.execute("SELECT pg_current_wal_flush_lsn() - '0/0'"))
    assert list_appended(run_all(cli)[0]) == {}
    assert read_slot(postgres, "confirmed_flush_lsn") >= end

    def fail(*arguments, **options):
        raise RuntimeError("An executor was lost.")

    postgres.execute("DELETE FROM items WHERE id = 4; INSERT INTO items VALUES (5, 'e')")
    held = read_slot(postgres, "confirmed_flush_lsn")
    with monkeypatch.context() as patch:
        patch.setattr(slot_loading, "append_changes", fail)
        (entry,) = run_all(cli, 1)[0]["runs"][0]["backlog"]
        assert entry["count"] == 2
        assert entry["retained_bytes"] > 0
        assert read_slot(postgres, "confirmed_flush_lsn") == held
        patch.setattr(slot_feed, "HOLD_MS", 0)
        run_all(cli, 1)
        assert read_slot(postgres, "confirmed_flush_lsn") > held
    assert run_all(cli)[1] == {"items"}
    assert read_rows("items") == [(1, "a"), (5, "e")]


@pytest.mark.long
def test_renamed_enum_value_and_generated_identity(postgres, cli, here):
    postgres.execute(
        """CREATE TYPE state AS ENUM ('new'); CREATE TABLE items (id int PRIMARY KEY, state state);
        INSERT INTO items VALUES (1, 'new'); CREATE TABLE sums (n int, id int GENERATED ALWAYS AS (n + 1) STORED);
        ALTER TABLE sums ADD PRIMARY KEY (id)"""
    )
    assert "public.sums is queried in each run" in replicate(cli, postgres).err
    assert postgres.execute("SELECT tablename FROM pg_publication_tables") == "items\n"
    postgres.execute("ALTER TYPE state RENAME VALUE 'new' TO 'open'")
    run_all(cli)
    assert read_rows("items") == [(1, "open")]


@pytest.mark.long
def test_slot_waits_for_other_runs(spark, postgres, cli, here, monkeypatch):
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY); CREATE TABLE quiet (id int PRIMARY KEY)")
    replicate(cli, postgres)

    # A topic with a schedule of its own.
    monkeypatch.setattr(slot_feed, "HOLD_MS", 0)
    postgres.execute("INSERT INTO items VALUES (1)")
    run(cli, "run quiet")
    summary, reads = run_all(cli)
    assert reads == set()
    assert list_appended(summary) == {"items": 1}

    # A topic whose table another process is reading in full.
    postgres.execute("TRUNCATE items; INSERT INTO items VALUES (2)")
    with monkeypatch.context() as patch:
        patch.setattr(LeaseHolder, "here", lambda: LeaseHolder("elsewhere", 1))
        lease.acquire(get_context(Lake(spark, "./lake")), "items", "other-run")
    held = read_slot(postgres, "confirmed_flush_lsn")
    run_all(cli, 75)
    assert read_slot(postgres, "confirmed_flush_lsn") == held


@pytest.mark.long
def test_no_slot_is_left_unnoticed(postgres, cli, here, monkeypatch):
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY)")
    config = Path("lakelog.toml")
    run(cli, f"replicate {postgres.url} --user cdc --name shop --slot lakelog --include itmes", 2)
    assert postgres.execute("SELECT FROM pg_replication_slots UNION ALL SELECT FROM pg_publication") == ""

    config.write_text(config.read_text().replace("itmes", "items"))
    run_all(cli)
    with monkeypatch.context() as patch:
        patch.setattr(slot_feed, "RETAINED_WARNING_BYTES", -1)
        postgres.execute("ALTER PUBLICATION lakelog SET (publish = 'insert')")
        assert "of log on the server" in run(cli, "run --all", 2).err

    config.write_text(config.read_text().replace('slot = "lakelog"', ""))
    (warning,) = run_all(cli)[0]["databases"][0]["warnings"]
    assert warning.startswith("The slot lakelog is no longer read")
    postgres.execute(warning.partition("Run ")[2])
    assert run_all(cli)[0]["databases"][0]["warnings"] == []


@pytest.mark.long
def test_infinite_dates_in_a_catalog(spark, postgres, here):
    postgres.execute(
        "CREATE TABLE items (id int PRIMARY KEY, day date); INSERT INTO items VALUES (1, NULL), (2, NULL), (3, NULL)"
    )
    Path("lakelog.toml").write_text(
        f'root = "followed"\ndatabases.shop = {{jdbc = "{postgres.url}", user = "cdc", slot = "lakelog"}}'
    )
    spark.sql("CREATE SCHEMA followed")
    try:
        lake = Lake(spark, "followed")
        lake.run()
        postgres.execute("UPDATE items SET day = 'infinity' WHERE id < 3; DELETE FROM items WHERE id = 1")
        (report,) = lake.run()
        (batch,) = report.steps[0].report["sources"][0]["batches"]
        assert batch["names"][0].startswith("log ")
        ((warning, count),) = batch["warnings"].items()
        assert "The column day of public.items has infinity" in warning
        assert count == 2
        rows = spark.table(report.published["table"]).selectExpr("id", "string(day)").collect()
        assert sorted(map(tuple, rows)) == [(2, "9999-12-31"), (3, None)]
    finally:
        spark.sql("DROP SCHEMA followed CASCADE")


@pytest.mark.long
def test_integers_and_dates_widen_in_place(postgres, spark, cli, here):
    postgres.execute(
        """CREATE TABLE items (id int PRIMARY KEY, n int, big bigint, day date);
        INSERT INTO items VALUES (1, 1, 9223372036854775807, '2026-05-06'), (2, 2, 2, '1582-10-10')"""
    )
    replicate(cli, postgres)
    identity = Lake(spark, "./lake").topic("items").uuid
    postgres.execute(
        """UPDATE items SET n = 7 WHERE id = 1;
        ALTER TABLE items ALTER n TYPE numeric(12, 2), ALTER big TYPE numeric(24, 4), ALTER day TYPE timestamp;
        INSERT INTO items VALUES (3, 0.25, 0.0625, '2026-05-07 10:30:00.5')"""
    )
    run_all(cli)
    topic = Lake(spark, "./lake").topic("items")
    assert topic.uuid == identity
    assert topic.types.value.simpleString() == "struct<n:decimal(12,2),big:decimal(24,4),day:timestamp_ntz>"
    assert_equal(postgres, "items", "items")
    postgres.execute("UPDATE items SET day = day + interval '1 hour' WHERE id = 2")
    assert list_appended(run_all(cli)[0]) == {"items": 1}
    assert_equal(postgres, "items", "items")


@pytest.mark.long
@on_one_version
def test_tables_whose_log_would_give_wrong_rows_are_queried(postgres, cli, here):
    postgres.execute(
        """CREATE UNLOGGED TABLE unlogged (id int PRIMARY KEY, n int);
        CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE, n int); ALTER TABLE deferred REPLICA IDENTITY FULL;
        CREATE TABLE derived (id int PRIMARY KEY, n int, twice int GENERATED ALWAYS AS (2 * n) STORED);
        CREATE TABLE filtered (id int PRIMARY KEY, n int);
        CREATE TABLE keyless (id int NOT NULL UNIQUE, n int) PARTITION BY RANGE (id);
        CREATE TABLE keyless_rest PARTITION OF keyless DEFAULT;
        CREATE TABLE parts (id int PRIMARY KEY, n int) PARTITION BY RANGE (id);
        CREATE TABLE parts_rest PARTITION OF parts DEFAULT;
        CREATE TABLE plain (id int PRIMARY KEY, n int);
        CREATE PUBLICATION lakelog FOR TABLE deferred, derived, filtered WHERE (id < 0), parts, plain"""
    )
    reasons = {
        "unlogged": "Its rows are unlogged",
        "deferred": "Its key is deferrable",
        "derived": "The log does not have the values of twice",
        "filtered": "The publication has only some of its rows",
        "keyless": "A partitioned table needs a primary key",
        "parts": "The publication lacks publish_via_partition_root",
    }
    for table in reasons:
        postgres.execute(f"INSERT INTO {table} VALUES (1, 1), (2, 2), (3, 3)")
    warnings = replicate(cli, postgres).err
    for table in reasons:
        postgres.execute(f"UPDATE {table} SET n = 9 WHERE id = 1; DELETE FROM {table} WHERE id = 3")
    postgres.execute("UPDATE deferred SET id = 3 - id; INSERT INTO plain VALUES (1, 1)")

    assert run_all(cli)[1] == set(reasons)
    assert read_rows("plain") == [(1, 1)]
    for table, reason in reasons.items():
        assert_equal(postgres, table, table)
        assert f"public.{table} is queried in each run, and not read from the slot. {reason}" in warnings


@pytest.mark.long
@on_one_version
def test_number_that_outgrows_its_column_keeps_its_digits(postgres, cli, here):
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY, n numeric); INSERT INTO items VALUES (1, 0.5), (2, 2)")
    replicate(cli, postgres)
    postgres.execute("INSERT INTO items VALUES (3, 1 / 3.0); DELETE FROM items WHERE id = 2")
    assert run_all(cli)[1] == {"items"}
    assert read_rows("items") == [(1, "0.5"), (3, "0.33333333333333333333")]
    postgres.execute("UPDATE items SET n = 2 / 3.0 WHERE id = 1")
    assert run_all(cli)[1] == set()
    assert_equal(postgres, "items", "items")


@pytest.mark.long
def test_slot_whose_log_the_server_removed_is_replaced(postgres, cli, here):
    postgres.execute(
        """CREATE TABLE items (id int PRIMARY KEY, n int); INSERT INTO items VALUES (1, 1), (2, 2);
        ALTER SYSTEM SET max_slot_wal_keep_size = '16MB'; SELECT pg_reload_conf()"""
    )
    replicate(cli, postgres)
    postgres.execute("DELETE FROM items WHERE id = 2")
    postgres.execute("UPDATE items SET n = n + 1; SELECT pg_switch_wal(); CHECKPOINT;" * 4)
    assert postgres.execute("SELECT wal_status FROM pg_replication_slots") == "lost\n"
    assert "was lost or dropped" in run(cli, "run --all").err
    assert read_rows("items") == [(1, 5)]
    postgres.execute("INSERT INTO items VALUES (3, 3)")
    assert run_all(cli)[1] == set()
    assert read_rows("items") == [(1, 5), (3, 3)]


@pytest.mark.long
def test_overtaken_run_brings_back_no_older_row(spark, postgres, cli, here, monkeypatch):
    def overtake_at(owner, name):
        step = getattr(owner, name)

        def let_another_run_pass(*arguments, **options):
            monkeypatch.setattr(owner, name, step)
            postgres.execute("UPDATE items SET n = n + 1")
            with ThreadPoolExecutor(1) as pool:
                pool.submit(Lake(spark, "./lake").run).result()
            return step(*arguments, **options)

        monkeypatch.setattr(owner, name, let_another_run_pass)
        postgres.execute("UPDATE items SET n = n + 1")
        assert "another process" in run(cli, "run --all", 75).err
        assert_equal(postgres, "items", "items")

    postgres.execute("CREATE TABLE items (id int PRIMARY KEY, n int); INSERT INTO items VALUES (1, 0)")
    replicate(cli, postgres)
    overtake_at(slot.Slot, "peek")
    overtake_at(slot.Slot, "advance")
    overtake_at(slot_loading, "append_changes")
    postgres.execute("INSERT INTO items VALUES (2, 0)")
    run_all(cli)
    assert read_rows("items") == [(1, 6), (2, 0)]


@pytest.mark.long
@on_one_version
def test_left_out_topic_misses_nothing_of_a_long_log_over_spark_connect(spark, postgres, here, monkeypatch):
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY, n int); CREATE TABLE late (id int PRIMARY KEY, n int)")
    Path("lakelog.toml").write_text(
        f'root = "./lake"\ndatabases.shop = {{jdbc = "{postgres.url}", user = "cdc", slot = "lakelog"}}'
    )
    Lake(spark, "./lake").run()
    monkeypatch.setattr(slot_feed, "CHUNK_MESSAGES", 6)
    postgres.execute("INSERT INTO late VALUES (1, 1), (2, 2), (3, 3); INSERT INTO items VALUES (1, 1)")
    with connect_to(spark) as client, pytest.warns(LakelogWarning, match="late is too far behind"):
        Lake(client, str(here / "lake")).run(topic="items")
    assert read_rows("items") == [(1, 1)]
    postgres.execute("DELETE FROM late WHERE id = 2")
    Lake(spark, "./lake").run()
    assert read_rows("late") == [(1, 1), (3, 3)]


@pytest.mark.long
@on_one_version
def test_rows_that_a_policy_hides_do_not_arrive_through_the_log(postgres, cli, here):
    postgres.execute(
        f"""CREATE TABLE guarded (id int PRIMARY KEY, n int); CREATE TABLE plain (id int PRIMARY KEY, n int);
        ALTER TABLE guarded ENABLE ROW LEVEL SECURITY; CREATE POLICY visible ON guarded USING (n > 0);
        INSERT INTO guarded VALUES (1, 1), (2, 0);
        CREATE PUBLICATION lakelog FOR TABLE guarded, plain; ALTER ROLE {USER} REPLICATION"""
    )
    run(cli, f"replicate {postgres.url} {LOGIN} --name shop --slot lakelog --include plain")
    config = here / "lakelog.toml"
    config.write_text(config.read_text().replace('include = ["plain"]', "allow_row_security = true"))
    assert "The log ignores its row-level security" in run(cli, "run --all").err
    postgres.execute("INSERT INTO guarded VALUES (3, 3), (4, 0)")
    assert run_all(cli)[1] == {"guarded"}
    assert read_rows("guarded") == [(1, 1), (3, 3)]
