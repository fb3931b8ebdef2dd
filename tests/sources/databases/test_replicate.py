"""`lakelog replicate`, then `run --all` and `compare`, against a real PostgreSQL server."""

import re
import subprocess
import threading

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.api.operations.appending import sync
from lakelog.sources.configured import parse_source
from lakelog.storage import frames
from tests.printed import run_printed
from tests.sources.databases.replicas import LOGIN, assert_equal, list_appended, read_rows, run, run_json
from tests.sources.databases.servers import PASSWORD

pytestmark = pytest.mark.integration


def test_two_commands_keep_a_database_replicated(postgres, spark, cli, here):
    postgres.execute(
        """
        CREATE TABLE orders (id int PRIMARY KEY, total numeric(8, 2), updated_at timestamptz DEFAULT '2020-01-01');
        INSERT INTO orders SELECT i, i * 1.25 FROM generate_series(1, 5) i;
        UPDATE orders SET updated_at = '2019-01-01' WHERE id = 5;
        CREATE TABLE events (what text);
        """
    )
    denied = run(cli, f"replicate {postgres.url} --user reader --password env:HOME", 2)
    assert "denies access" in denied.err and not list(here.iterdir())

    first = run(cli, f"replicate {postgres.url} {LOGIN} --cursor updated_at")
    assert "orders: created for public.orders" in first.out
    assert "public.events is not replicated. It has no primary key" in first.err
    assert_equal(postgres, "orders", "orders")

    postgres.execute(
        "UPDATE orders SET total = 0, updated_at = '2020-01-02' WHERE id = 1; DELETE FROM orders WHERE id = 2"
    )
    (found,) = (result.to_dict() for result in Lake(spark, "./lake").compare(repair=True))
    assert (found["extra"], found["different"], found["repaired"]) == (1, 0, 1)
    assert found["examples"] == [{"key": '{"id":2}', "difference": "extra", "columns": []}]
    summary = run_json(cli, "run --all")
    assert list_appended(summary) == {} and list(summary["databases"][0]["skipped"]) == ["public.events"]
    assert_equal(postgres, "orders", "orders")
    assert not [file for file in here.rglob("*") if file.is_file() and PASSWORD.encode() in file.read_bytes()]


@pytest.mark.long
def test_a_replica_that_would_stop_changing_fails_its_topic(postgres, cli, here):
    postgres.execute("CREATE TABLE orders (id int PRIMARY KEY, total int); INSERT INTO orders VALUES (1, 1)")
    postgres.execute("CREATE TABLE notes (id int PRIMARY KEY, total int)")
    run(cli, f"replicate {postgres.url} {LOGIN}")
    postgres.execute("UPDATE orders SET total = 2")
    toml = here / "lakelog.toml"
    settings = toml.read_text()

    toml.write_text(settings + '[topics.orders]\nsettings = { "delete.retention.ms" = 172800000 }\n')
    run(cli, "apply")
    stopped = run(cli, "run --all", 2)
    assert "also declares [topics.orders]" in stopped.err and "keeps its last rows" in stopped.err
    assert "also declares [topics.orders]" in run(cli, "run orders", 2).err
    toml.write_text(settings)
    run(cli, "run --all")
    assert read_rows("orders") == [(1, 2)]

    postgres.execute("ALTER TABLE orders ENABLE ROW LEVEL SECURITY")
    assert "keeps its last rows" in run(cli, "run --all", 2).err
    toml.write_text(settings.replace("[databases.postgres]\n", '[databases.postgres]\nexclude = ["public.orders"]\n'))
    assert [item["topic"] for item in run_json(cli, "run --all")["runs"]] == ["notes"]


@pytest.mark.long
def test_pgbench_under_its_own_workload(postgres, cli, here):
    pgbench = [postgres.programs / "pgbench", "-h127.0.0.1", f"-p{postgres.port}", "-Ucdc"]
    subprocess.run([*pgbench, "-iq", "-s2", "postgres"], check=True, capture_output=True)
    tables = [f"pgbench_{name}" for name in ("accounts", "branches", "tellers")]

    plan = run(cli, f"replicate {postgres.url} {LOGIN} --dry-run")
    assert all(f"{name}: would create" in plan.out for name in tables) and not list(here.iterdir())
    with subprocess.Popen([*pgbench, "-c2", "-R50", "-T600", "postgres"], stderr=subprocess.DEVNULL) as workload:
        try:
            result = run(cli, f"replicate {postgres.url} {LOGIN}")
            # Every read of these tables differs from the last, but nothing is lost.
            compared = run_json(cli, "compare --all")["compared"]
            assert [item["topic"] for item in compared] == tables and any(item["in_flight"] for item in compared)
        finally:
            workload.terminate()
    assert '[databases.postgres.tables."public.pgbench_history"]' in result.err

    with (here / "lakelog.toml").open("a") as file:
        file.write('[databases.postgres.tables."public.pgbench_history"]\nkey_columns = ["tid"]\n')
    assert "Its key_columns (tid) are not unique" in run(cli, "run --all").err
    for name in tables:
        assert_equal(postgres, name, name)

    toml = here / "lakelog.toml"
    toml.write_text(toml.read_text().replace('["tid"]', '["mtime", "aid"]'))
    assert list(list_appended(run_json(cli, "run --all --parallel 2"))) == ["pgbench_history"]
    assert assert_equal(postgres, "pgbench_history", "pgbench_history").num_rows > 100


@pytest.mark.long
def test_cursor_with_late_commits_and_deletes(postgres, cli, here):
    postgres.execute(
        """
        CREATE TABLE orders (id int PRIMARY KEY, note text, updated_at timestamp);
        INSERT INTO orders SELECT i, 'old', timestamp '2020-01-01' - i * interval '1 hour' FROM generate_series(1, 9) i;
        INSERT INTO orders VALUES (10, 'newest', '2020-01-01 12:00'), (11, 'future', '2999-01-01');
        """
    )
    late = "INSERT INTO orders VALUES (20, 'within', '2020-01-01 11:55'), (21, 'beyond', '2020-01-01 11:00')"
    with postgres.commit_late(late):
        run(cli, f"replicate {postgres.url} {LOGIN} --cursor updated_at")
    postgres.execute(
        """
        INSERT INTO orders VALUES (22, 'new', '2020-01-02'), (23, 'no time', NULL);
        UPDATE orders SET note = 'silent' WHERE id = 1; DELETE FROM orders WHERE id = 2;
        """
    )
    run(cli, "snapshot create orders --name first")
    assert list_appended(run_json(cli, "run --all")) == {"orders": 3}
    assert [row[0] for row in read_rows("orders")] == [*range(1, 12), 20, 22, 23]
    found = run_json(cli, "compare orders", 3)
    assert [(item["difference"], item["key"], item["columns"]) for item in found["examples"]] == [
        ("missing", '{"id":21}', []),
        ("extra", '{"id":2}', []),
        ("different", '{"id":1}', ["note"]),
    ]

    # A restore rewinds the cursor with the rows.
    run(cli, "restore orders --to first --yes")
    assert run_json(cli, "run orders")["counts"]["appended"] == 3

    toml = here / "lakelog.toml"
    settings = toml.read_text()
    toml.write_text(settings + 'compare_every = "0 minutes"\n')
    result = run(cli, "run --all")
    assert "compared all rows: 1 inserted, 1 updated, 1 deleted, 2 missed" in result.out
    assert "the cursor had missed" in result.err
    assert_equal(postgres, "orders", "orders")

    # These changes leave every cursor value as it is.
    toml.write_text(settings)
    postgres.execute("ALTER TABLE orders ADD due date DEFAULT '2021-01-01', ADD at timestamp, DROP note")
    assert "has no column note" in run(cli, "run --all").err
    assert {row[1] for row in read_rows("orders")} == {None}
    assert {str(row[3]) for row in read_rows("orders")} == {"2021-01-01"}
    assert [load["position"] for load in run_json(cli, "loads orders -n 1")["loads"]] == ["all rows"]


@pytest.mark.long
def test_guards_and_their_advice(postgres, cli, here):
    postgres.execute(
        """
        CREATE TABLE a (id int PRIMARY KEY, n numeric(4, 1)); CREATE TABLE mine (id int PRIMARY KEY, n int);
        INSERT INTO a SELECT i, 1 FROM generate_series(1, 1500) i; INSERT INTO mine VALUES (1, 1);
        """
    )
    run(cli, "--root ./lake topic create mine --key 'id INT' --value 'n INT' --set publish.table=true")
    result = run(cli, f"replicate {postgres.url} {LOGIN} --exclude none --include '*' --include b")
    assert "The topic mine already exists" in result.err and "No table matches b" in result.err
    run(cli, result.err.split("run `lakelog ")[1].split("`")[0])

    postgres.execute("TRUNCATE a; INSERT INTO a VALUES (4, 4)")
    result = run(cli, "run --all", 4)
    assert read_rows("mine") == [(1, 1)] and len(read_rows("a")) == 1500
    assert "the table has shrunk by 1,499 of 1,500 rows" in result.err
    assert "--confirm" in run(cli, "compare a --repair", 4).err
    run(cli, result.err.split("run `lakelog ")[1].split("`")[0])
    run(cli, "run a")
    assert_equal(postgres, "a", "a")

    postgres.execute("INSERT INTO a VALUES (5, 'NaN'); DROP TABLE mine")
    result = run(cli, "run --all", 2)
    assert "n is NaN, which does not fit decimal(4,1)" in result.err and "public.mine no longer exists" in result.err
    assert 'Its key is {"id":5}' in result.err
    setting, section = re.search(r"set (types = .*?) under (\[.*?\])", result.err).groups()
    with (here / "lakelog.toml").open("a") as file:
        file.write(f"{section}\n{setting}\n")
    run_printed(cli, result.err, "--accept dropped_table")
    run(cli, "run --all")
    assert read_rows("a") == [(4, "4.0"), (5, "NaN")]

    postgres.execute("ALTER ROLE reader PASSWORD 'other'")
    summary = run_json(cli, "run --all", 2)
    assert "denies access" in summary["databases"][0]["error"]["message"]
    assert {item["outcome"] for item in summary["runs"]} == {"failed"}


@pytest.mark.long
def test_key_that_stops_being_unique(postgres, cli, here):
    postgres.execute(
        "CREATE TABLE lines (id int, sku text, at int); INSERT INTO lines VALUES (1, 'a', 1), (2, 'a', 9000)"
    )
    login = f'jdbc = "{postgres.url}"\nuser = "reader"\npassword = "env:DB_PASSWORD"'
    toml, text = here / "lakelog.toml", f'root = "./lake"\n[databases.shop]\n{login}\ncursor = "at"\n'
    toml.write_text(text + 'key_columns = ["id"]')
    run(cli, "run --all")
    # The cursor's window has only one of the two rows.
    postgres.execute("INSERT INTO lines VALUES (1, 'b', 9001)")
    for command in ("run --all", "compare lines"):
        assert "its key (id) is not unique in public.lines" in run(cli, command, 2).err
    assert "run failed" in run(cli, "status").out and "the last run failed: its key" in run(cli, "status lines").out

    toml.write_text(text + 'key_columns = ["id", "sku"]')
    for command in ("run --all", "apply"):
        assert "cannot change to key_columns (id, sku)" in run(cli, command, 2).err
    toml.write_text(text + 'key_columns = ["id", "sku"]\ntables.lines.topic = "items"')
    run(cli, "run --all")
    assert assert_equal(postgres, "lines", "items").num_rows == 3


@pytest.mark.long
def test_an_older_read_cannot_follow_a_newer_one(postgres, spark, here, monkeypatch):
    postgres.execute("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)")
    lake = Lake(spark, "./lake")
    topic = lake.create_topic("t", key="id INT", value="n INT")
    source = parse_source(
        {"jdbc": postgres.url, "table": "t", "user": "reader", "password": "env:DB_PASSWORD"}, "s", "."
    )
    source.append(get_context(topic))
    postgres.execute("UPDATE t SET n = 1")
    original, overtaken = sync.sync_rows, threading.Event()

    def overtake(context, rows, *arguments, **options):
        if not overtaken.is_set():
            overtaken.set()
            rows = frames.checkpoint_lazily(rows)
            rows.count()
            postgres.execute("UPDATE t SET n = 2")
            assert source.append(get_context(lake.topic("t"))).records == 1
        return original(context, rows, *arguments, **options)

    monkeypatch.setattr(sync, "sync_rows", overtake)
    assert source.append(get_context(topic)).records == 0
    assert topic.get(1, fresh=True)["n"] == 2


@pytest.mark.long
def test_a_late_row_does_not_count_as_missed_by_the_cursor(postgres, spark, here):
    postgres.execute("CREATE TABLE t (id int PRIMARY KEY, at int); INSERT INTO t VALUES (1, 5), (2, 90000)")
    topic = Lake(spark, "./lake").create_topic("t", key="id INT", value="at INT", order_by="at")
    login = {"jdbc": postgres.url, "user": "reader", "password": "env:DB_PASSWORD"}
    source = parse_source({**login, "table": "t", "cursor": "at", "compare_every": "0 minutes"}, "s", ".")
    source.append(get_context(topic))
    postgres.execute("UPDATE t SET at = 4 WHERE id = 1; INSERT INTO t VALUES (3, 6), (4, 90001)")

    assert source.append(get_context(topic)).compared == {"inserted": 2, "updated": 0, "deleted": 0, "missed": 1}
    assert topic.get(1, fresh=True)["at"] == 5


@pytest.mark.long
def test_table_that_is_refilled_with_older_rows_is_read_whole(postgres, cli, here):
    postgres.execute("CREATE TABLE t (id int PRIMARY KEY, at int); INSERT INTO t VALUES (1, 1), (2, 900000)")
    run(cli, f"replicate {postgres.url} {LOGIN} --cursor at")
    postgres.execute("DELETE FROM t; INSERT INTO t VALUES (1, 2), (3, 3)")
    run(cli, "run --all")
    assert read_rows("t") == [(1, 2), (3, 3)]
