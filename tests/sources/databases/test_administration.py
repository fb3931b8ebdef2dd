"""Whatever happens on the server, a table that follows a slot does not stay wrong, and does not stop the others."""

import contextlib
import json
import os
import random
import re
import shutil
import warnings

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.errors import Conflict, LakelogError
from lakelog.ingest.messages.pgoutput import RELOAD, Decoder, Layout
from lakelog.publishing.verify import verify_published
from lakelog.run.reporting.report_files import format_metrics
from lakelog.sources.databases import safety_net, slot_feed
from lakelog.sources.databases.index import StreamIndex
from lakelog.sources.jdbc import digests, slot, slot_loading
from lakelog.sources.jdbc.settings import JdbcSettings
from tests.sources.databases.administration import EVENTS, SCHEMA
from tests.sources.databases.replicas import assert_equal, damage_published, read_rows, run
from tests.sources.databases.servers import PostgreSQL, PostgreSQL18
from tests.tiers import mark_long

pytestmark = pytest.mark.integration

HOUR = 3_600_000
LARGE = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 500) i)"
WRITES = (
    "INSERT INTO items (id, n, body) VALUES ({n}, 0, " + LARGE + "); INSERT INTO events VALUES ({n}, 1, 0)",
    "UPDATE items SET n = {n} WHERE id % 2 = {n} % 2; UPDATE events SET n = {n} WHERE id % 3 = {n} % 3",
    "UPDATE items SET id = {n} WHERE id = (SELECT max(id) FROM items)",
    "DELETE FROM items WHERE id = (SELECT min(id) FROM items); DELETE FROM events WHERE id = {n} % 9",
)
MIGRATIONS = ("ALTER TABLE items RENAME remark TO note", "ALTER TABLE items ALTER quantity TYPE bigint")


def configure(here, server, more='user = "cdc"'):
    text = f'root = "./lake"\n[databases.shop]\njdbc = "{server.url}"\nslot = "lakelog"\n{more}'
    (here / "lakelog.toml").write_text(text)


def list_warnings(cli, code=0):
    return json.loads(run(cli, "run --all --json", code).out)["databases"][0]["warnings"]


def test_each_event_is_noticed_and_ordinary_work_is_not(each_postgres):
    def observe():
        """Return each table's definition, and the tables for which the log asks for a comparison."""
        query = slot.TABLES_QUERY.format(name="lakelog")
        tables = {row["name"][7:]: row for row in json.loads(server.execute(f"SELECT json_agg(q) FROM ({query}) q"))}
        layouts = {
            row["oid"]: Layout(["id"], ["integer"], [0], [*map(int, row["partitions"])]) for row in tables.values()
        }
        options = "'proto_version', '1', 'publication_names', 'lakelog'"
        changes = f"SELECT encode(data, 'hex') FROM pg_logical_slot_get_binary_changes('s', NULL, NULL, {options})"
        decoder = Decoder(layouts)
        changes = [change for text in server.execute(changes).split() for change in decoder.decode(bytes.fromhex(text))]
        reloaded = {change[0] for change in changes if change[2] == RELOAD}
        return tables, {name for name, row in tables.items() if row["oid"] in reloaded}

    def list_noticed(statements):
        before, _ = observe()
        server.execute(statements)
        after, noticed = observe()
        for name, old in before.items():
            new = after[name]
            partitions = {
                oid: text
                for oid, text in new["partitions"].items()
                if oid in old["partitions"] or oid not in new["empty"]
            }
            if (new["fingerprint"], partitions) != (old["fingerprint"], old["partitions"]):
                noticed.add(name)
        return noticed

    server = each_postgres
    server.execute(
        f"""{SCHEMA} CREATE PUBLICATION lakelog FOR TABLE items, events WITH (publish_via_partition_root);
        SELECT pg_create_logical_replication_slot('s', 'pgoutput')"""
    )
    ordinary = """UPDATE items SET n = 1; UPDATE events SET n = 1; VACUUM FREEZE ANALYZE; CREATE INDEX ON items (n);
        CREATE TABLE day0 PARTITION OF events FOR VALUES IN (0); ALTER PUBLICATION lakelog ADD TABLE other;
        GRANT SELECT ON ALL TABLES IN SCHEMA public TO PUBLIC; ALTER TABLE items SET (autovacuum_enabled = off);
        ALTER TABLE other ADD FOREIGN KEY (id) REFERENCES items; ALTER TABLE items ADD CHECK (id != 0);
        REINDEX TABLE CONCURRENTLY items; UPDATE items SET n = 0; UPDATE events SET n = 0"""
    assert list_noticed(f"CREATE TABLE other (id int PRIMARY KEY); {ordinary}") == set()
    server.execute("DROP TABLE other")
    for number, (event, (table, statements)) in enumerate(EVENTS.items(), 2):
        assert table in list_noticed(statements.format(n=number)), event


class Killed(BaseException):
    """Ends a run as a kill would, past every handler of errors."""


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:(?!.*(wrong row|could not be compared)):UserWarning")
def test_random_administration(each_postgres, spark, here, monkeypatch):
    """LAKELOG_TEST_SEED chooses another mix. A day never passes, so the triggers must leave no wrong row."""
    server, choose = each_postgres, random.Random(os.environ.get("LAKELOG_TEST_SEED", "0"))
    numbers, kills = iter(range(100, 10_000)), []
    steps = [
        (slot.Slot, "advance"),
        (StreamIndex, "overwrite"),
        (slot_loading, "append_changes"),
        (slot_feed, "load_table"),
    ]

    def write():
        for statements in choose.sample(WRITES, 2):
            server.execute(statements.format(n=next(numbers)))

    def run_until_killed():
        owner, name = choose.choice(steps)
        step, is_after = getattr(owner, name), choose.random() < 0.5

        def die(*arguments, **options):
            if is_after:
                step(*arguments, **options)
            kills.append(name)
            raise Killed

        with monkeypatch.context() as patch, contextlib.suppress(Killed, LakelogError):
            patch.setattr(owner, name, die)
            lake.run()

    server.execute(f"{SCHEMA} ALTER TABLE items ADD remark text DEFAULT 'none', ADD quantity int DEFAULT 1")
    configure(here, server)
    lake = Lake(spark, "./lake")
    lake.run()
    events = [*MIGRATIONS, *(statements for _, statements in EVENTS.values())]
    for statements in choose.sample(events, int(os.environ.get("LAKELOG_TEST_STEPS", len(events)))):
        write()
        server.execute(statements.format(n=next(numbers)))
        write()
        if choose.random() < 0.5 or not kills:
            run_until_killed()
            write()
        if choose.random() < 0.25:
            server.crash()
        lake.run()
        for table in ("items", "events"):
            assert_equal(server, table, table)
    assert kills


@pytest.mark.parametrize("mode", ['slot = "lakelog"', *mark_long('cursor = "id"')])
def test_damaged_published_row_is_repaired_and_reported(mode, postgres, spark, here, clock):
    postgres.execute(
        """CREATE TABLE items (id int PRIMARY KEY, n int, m int, tags text[]);
        INSERT INTO items SELECT i, nullif(i, 7), i, '{a,NULL}' FROM generate_series(1, 300) i"""
    )
    (here / "lakelog.toml").write_text(f'[databases.shop]\njdbc = "{postgres.url}"\nuser = "cdc"\n{mode}')
    lake = Lake(spark, "./lake", clock=clock)
    lake.run()
    damage_published("items", 7, n=7, m=None)
    assert "missed" not in lake.run()[0].counts
    assert read_rows("items")[6] == (7, 7, None, ["a", None])

    clock.tick(24 * HOUR)
    with pytest.warns(UserWarning, match=r"published table .* had 1 wrong row \(0 missing, 0 extra, 1 different\)"):
        (report,) = lake.run()
    assert re.search(r'lakelog_run_count\{.*kind="missed".*\} 1', format_metrics(report))
    assert_equal(postgres, "items", "items")

    damage_published("items", 7, tags=[None, "a"])
    assert "differs from the latest table in 1 key" in verify_published(get_context(lake.topic("items")).log)[0][0]


@pytest.mark.long
def test_cli_warns_of_a_damaged_published_row(postgres, spark, here, clock, cli):
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY, n int, m int, note text)")
    postgres.execute("INSERT INTO items SELECT i, i, i, 'a' FROM generate_series(1, 300) i")
    (here / "lakelog.toml").write_text(f'databases.shop = {{jdbc = "{postgres.url}", user = "cdc", cursor = "id"}}')
    # The CLI's clock is years ahead of this one, so its comparison is due.
    Lake(spark, "./lake", clock=clock).run()
    damage_published("items", 7, n=8)
    result = run(cli, "run items --root ./lake --json")
    (warning,) = json.loads(result.out)["warnings"]
    assert "had 1 wrong row" in warning and f"Warning: {warning}" in result.err


@pytest.mark.long
def test_safety_net_in_a_catalog(postgres, spark, here, clock):
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY, n int); INSERT INTO items VALUES (1, 0), (2, 0), (3, 0)")
    (here / "lakelog.toml").write_text(f'databases.shop = {{jdbc = "{postgres.url}", user = "cdc", slot = "lakelog"}}')
    spark.sql("CREATE SCHEMA proven")
    try:
        lake = Lake(spark, "proven", clock=clock)
        table = lake.run()[0].published["table"]
        lake.topic("items").append([{"id": 1, "n": 666}])
        lake.run()
        # This commit passes for a publish.
        metadata = spark.sql(f"DESCRIBE HISTORY {table} LIMIT 1").first()
        forged = json.dumps({**json.loads(metadata["userMetadata"]), "checked": metadata["version"]})
        spark.sql("SELECT 9 AS id, 9 AS n").writeTo(table).option("userMetadata", forged).append()
        clock.tick(24 * HOUR)
        with pytest.warns(UserWarning, match="had 1 wrong row"):
            (report,) = lake.run()
        assert report.counts["missed"] == 2
        assert sorted(map(tuple, spark.table(table).collect())) == [(1, 0), (2, 0), (3, 0)]
    finally:
        spark.sql("DROP SCHEMA proven CASCADE")


@pytest.mark.long
def test_safety_net_repairs_and_reports_wrong_rows(postgres, spark, cli, here, clock, monkeypatch):
    monkeypatch.setattr(safety_net, "RANGE_ROWS", 500)
    postgres.execute(
        "CREATE TABLE items (id int PRIMARY KEY, n int); INSERT INTO items SELECT generate_series(1, 1000), 0; ANALYZE"
    )
    configure(here, postgres)
    lake = Lake(spark, "./lake", clock=clock)
    monkeypatch.setattr(JdbcSettings, "find_next_turn", lambda source, after: after + 24 * HOUR)
    (loaded,) = lake.run()
    # No trigger sees these. The rows are in different ranges of keys.
    lake.topic("items").append([{"id": 1, "n": 666}, {"id": 5000, "n": 0}])
    lake.run()
    assert read_rows("items")[0] == (1, 666)

    # These changes come after the run has read the slot.
    find = digests.find_differing

    def find_after_changes(*arguments):
        postgres.execute("UPDATE items SET n = n + 1 WHERE id IN (2, 999); DELETE FROM items WHERE id = 3")
        return find(*arguments)

    monkeypatch.setattr(digests, "find_differing", find_after_changes)
    clock.tick(13 * HOUR)
    with pytest.warns(UserWarning, match=r'items had 1 wrong row .* 1 different\), such as the key {"id":1}'):
        (report,) = lake.run()
    assert report.counts["missed"] == 1
    assert report.backlog[0]["verified_at"] == loaded.backlog[0]["verified_at"]
    assert read_rows("items")[:3] == [(1, 0), (2, 1), (4, 0)]
    assert read_rows("items")[-1] == (5000, 0)

    clock.tick(11 * HOUR)
    with pytest.warns(UserWarning, match=r"items had 1 wrong row \(0 missing, 1 extra, 0 different\).*repaired"):
        (report,) = lake.run()
    assert_equal(postgres, "items", "items")
    (verified,) = re.findall(r"lakelog_source_verified_timestamp_seconds\{.*\} (.*)", format_metrics(report))
    assert float(verified) == clock.now / 1000
    assert "last proven equal to its table at 2023-11-15 22:13:20 UTC" in run(cli, "status items").out


@pytest.mark.long
def test_check_is_not_repeated_by_the_next_run_or_an_overlapping_one(postgres, spark, here, clock, monkeypatch):
    monkeypatch.setattr(JdbcSettings, "find_next_turn", lambda source, after: after + 24 * HOUR)
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY, n int); INSERT INTO items VALUES (1, 0)")
    configure(here, postgres)
    lake = Lake(spark, "./lake", clock=clock)
    lake.run()
    scans, find = [], digests.find_differing

    def time_out(*arguments):
        scans.append("failed")
        raise Conflict("canceling statement due to statement timeout")

    def find_during_another_run(*arguments):
        scans.append("done")
        scope = find(*arguments)
        postgres.execute("INSERT INTO items VALUES (2, 0)")
        lake.run()
        return scope

    monkeypatch.setattr(digests, "find_differing", time_out)
    clock.tick(24 * HOUR)
    with pytest.warns(UserWarning, match="items could not be compared"):
        lake.run()
    lake.run()
    assert scans == ["failed"]

    monkeypatch.setattr(digests, "find_differing", find_during_another_run)
    clock.tick(HOUR)
    lake.run()
    postgres.execute("GRANT SELECT ON items TO PUBLIC; UPDATE items SET n = 1; UPDATE items SET n = 2")
    (report,) = lake.run()
    assert scans == ["failed", "done"]
    # A full read would have appended only each row's last state.
    assert report.counts["appended"] == 4
    assert read_rows("items") == [(1, 2), (2, 2)]
    assert report.backlog[0]["verified_at"].startswith("2023-11-15T23:13:20")


@pytest.mark.long
def test_quarantined_row_is_reported_once_a_day(postgres, spark, here, clock):
    rule = {"type": "expect_rows_to_satisfy", "kwargs": {"name": "positive", "expression": "_tombstone OR n > 0"}}
    (here / "expectations/items").mkdir(parents=True)
    (here / "expectations/items/append.json").write_text(json.dumps({"name": "items.append", "expectations": [rule]}))
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY, n int); INSERT INTO items VALUES (1, 1), (2, -1)")
    settings = 'settings = {"quality.suites" = "expectations", "quality.on.failure" = "quarantine"}'
    configure(here, postgres, f'user = "cdc"\n{settings}')
    lake = Lake(spark, "./lake", clock=clock)
    missed = []
    for hours in (0, 24, 2, 22):
        clock.tick(hours * HOUR)
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            (report,) = lake.run()
        missed.append(report.counts.get("missed", 0))
    assert missed == [0, 1, 0, 1]
    assert any("0 could be repaired" in str(warning.message) for warning in caught)
    assert read_rows("items") == [(1, 1)]


@pytest.mark.long
def test_uuid_keys_are_checked_range_by_range(postgres, spark, here, clock, monkeypatch):
    monkeypatch.setattr(safety_net, "RANGE_ROWS", 10)
    monkeypatch.setattr(JdbcSettings, "find_next_turn", lambda source, after: after + 24 * HOUR)
    postgres.execute(
        """CREATE TABLE items (id uuid PRIMARY KEY, n int);
        INSERT INTO items SELECT md5(i::text)::uuid, i FROM generate_series(1, 30) i; ANALYZE"""
    )
    configure(here, postgres)
    lake = Lake(spark, "./lake", clock=clock)
    lake.run()
    counts, find = [], digests.find_differing

    def count_and_find(topic, reader, scope):
        assert find(topic, reader, scope) == digests.NO_KEYS
        counts.append(int(postgres.execute(f"SELECT count(*) FROM items WHERE {scope.source}")))
        return digests.NO_KEYS

    monkeypatch.setattr(digests, "find_differing", count_and_find)
    for _ in range(6):
        clock.tick(4 * HOUR)
        lake.run()
    assert counts == [10, 10, 10]


@pytest.mark.long
def test_server_restored_from_a_disk_snapshot(each_postgres, cli, here):
    server = each_postgres
    server.execute("CREATE TABLE items (id int PRIMARY KEY, n int); INSERT INTO items VALUES (1, 0), (2, 0)")
    configure(here, server, 'user = "cdc"\ninclude = ["items"]')
    run(cli, "run --all")
    with server.lose_changes():
        server.execute("UPDATE items SET n = 1 WHERE id = 1")
        run(cli, "run --all")
    server.execute("UPDATE items SET n = 2 WHERE id = 2; CREATE TABLE noise AS SELECT generate_series(1, 50000)")
    (warning,) = list_warnings(cli)
    assert "items had 2 wrong rows" in warning
    assert read_rows("items") == [(1, 0), (2, 2)]


@pytest.mark.long
def test_trouble_is_named_and_stays_with_its_table(spark, cli, here, monkeypatch):
    with PostgreSQL("WIN1252") as server:
        server.execute(
            """CREATE TABLE items (id int PRIMARY KEY, name text); CREATE TABLE notes (LIKE items INCLUDING ALL);
            CREATE TABLE other (id int) PARTITION BY LIST (id); CREATE TABLE other1 PARTITION OF other DEFAULT;
            ALTER ROLE cdc SET lock_timeout = '1s'; ALTER ROLE cdc SET temp_file_limit = '100kB'"""
        )
        configure(here, server, 'user = "cdc"\ninclude = ["items", "notes"]')
        with (
            server.commit_late("INSERT INTO other VALUES (1)"),
            pytest.raises(Conflict, match=r"transaction of process \d+"),
        ):
            Lake(spark, "./lake").run()
        run(cli, "run --all")

        # Little memory makes the server spill the messages of these transactions.
        monkeypatch.setattr(slot, "PREPARE_PEEK", f"{slot.PREPARE_PEEK}; SET work_mem = '64kB'")
        monkeypatch.setattr(slot_feed, "CHUNK_MESSAGES", 8000)
        server.execute("".join(f"INSERT INTO items VALUES ({key}, E'caf\\xe9');" for key in range(900)))
        server.execute("INSERT INTO notes VALUES (1, E'caf\\x81')")
        with server.commit_late("LOCK TABLE other1"):
            failed = run(cli, "run --all", 2)
        assert re.search("notes.*a row has a byte that is not text", failed.err)
        assert read_rows("items") == [(key, "café") for key in range(900)]

        server.execute("UPDATE notes SET name = 'cafe'")
        run(cli, "run --all")
        assert read_rows("notes") == [(1, "cafe")]


@pytest.mark.long
def test_generated_column_does_not_stop_the_application(cli, here):
    with PostgreSQL18() as server:
        server.execute(
            """CREATE TABLE items (id int PRIMARY KEY, n int); ALTER TABLE items REPLICA IDENTITY FULL;
            INSERT INTO items VALUES (1, 1)"""
        )
        configure(here, server)
        (warning,) = list_warnings(cli)
        virtual = "ALTER TABLE items ADD thrice int GENERATED ALWAYS AS (3 * n) VIRTUAL"
        server.execute(f"BEGIN; {virtual}; UPDATE items SET n = 2; ROLLBACK")

        # The owner accepts the risk, in a publication as earlier releases created it.
        server.execute(warning.partition("accept that and run ")[2])
        server.execute("ALTER PUBLICATION lakelog SET (publish_generated_columns = none)")
        (warning,) = list_warnings(cli)
        assert "Before adding one, run ALTER PUBLICATION" in warning
        assert list_warnings(cli) == []
        server.execute("ALTER TABLE items ADD twice int GENERATED ALWAYS AS (2 * n) STORED; UPDATE items SET n = 2")
        server.execute(virtual)
        assert "can make the updates of these tables fail" in " ".join(list_warnings(cli))
        assert read_rows("items") == [(1, 2, 4, 6)]
        assert server.execute("UPDATE items SET n = 3 RETURNING thrice") == "9\n"


@pytest.mark.long
def test_limits_and_locks_do_not_stop_the_slot(postgres, cli, here, monkeypatch):
    monkeypatch.setattr(slot, "WAIT_SECONDS", 0.5)
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY)")
    configure(here, postgres)
    run(cli, "run --all")

    # The lock is that of an index build.
    postgres.execute("CREATE TABLE added AS SELECT 1 AS id; ALTER TABLE added ADD PRIMARY KEY (id)")
    postgres.execute("INSERT INTO items VALUES (0)")
    with postgres.commit_late("LOCK TABLE added IN SHARE MODE"):
        assert "ADD TABLE ONLY public.added; failed" in list_warnings(cli)[0]
    assert (read_rows("items"), read_rows("added")) == ([(0,)], [(1,)])

    # One transaction cannot be divided.
    monkeypatch.setattr(slot, "PREPARE_PEEK", f"{slot.PREPARE_PEEK}; SET work_mem = '64kB'")
    postgres.execute("INSERT INTO items SELECT generate_series(1, 5000); ALTER ROLE cdc SET temp_file_limit = '100kB'")
    (advice,) = set(re.findall("ALTER ROLE .*?;", run(cli, "run --all", 2).err))
    postgres.execute(advice.replace("...", "cdc"))

    # The server is too slow for the first size of a chunk.
    peek = slot.Slot.peek

    def peek_slowly(self, end, limit):
        with monkeypatch.context() as patch:
            if limit == slot_feed.CHUNK_MESSAGES:
                patch.setattr(slot, "PREPARE_PEEK", "SET statement_timeout = 1; SELECT pg_sleep(60)")
            return peek(self, end, limit)

    monkeypatch.setattr(slot.Slot, "peek", peek_slowly)
    assert list_warnings(cli) == []
    assert len(read_rows("items")) == 5001


@pytest.mark.long
def test_erased_key_stays_out_of_full_reads_and_comparisons(postgres, cli, here):
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1), (2)")
    (here / "lakelog.toml").write_text(f'root = "./lake"\n[databases.shop]\njdbc = "{postgres.url}"\nuser = "cdc"')
    run(cli, "run --all")
    run(cli, "erase items 1 --yes")
    assert "items lacks 1 erased key" in run(cli, "run --all").err
    compared = json.loads(run(cli, "compare items --repair --no-load --json").out)
    assert (compared["erased"], compared["missing"], compared["in_flight"]) == (1, 0, 0)
    assert read_rows("items") == [(2,)]


@pytest.mark.long
def test_erased_key_is_not_brought_back(postgres, spark, here, clock):
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1), (2), (3)")
    configure(here, postgres)
    lake = Lake(spark, "./lake", clock=clock)
    lake.run()
    lake.topic("items").erase({"id": 1})
    lake.topic("items").append([{"key": {"id": 2}, "value": None}])
    clock.tick(24 * HOUR)
    with pytest.warns(UserWarning, match="items had 1 wrong row|items lacks 1 erased key") as caught:
        lake.run()
    assert any("lacks 1 erased key" in str(warning.message) for warning in caught)
    assert read_rows("items") == [(2,), (3,)]


@pytest.mark.long
def test_copied_project_needs_its_own_slot(postgres, cli, here, tmp_path_factory, monkeypatch):
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1)")
    configure(here, postgres)
    run(cli, "run --all")
    copy = shutil.copytree(here, tmp_path_factory.mktemp("copy") / "project")
    postgres.execute("INSERT INTO items VALUES (2)")
    with monkeypatch.context() as patch:
        patch.chdir(copy)
        assert "Set slot to a new name" in run(cli, "run --all", 2).err
        config = copy / "lakelog.toml"
        config.write_text(config.read_text().replace('slot = "lakelog"', 'slot = "copied"'))
        assert list_warnings(cli) == []
        assert read_rows("items") == [(1,), (2,)]
    assert list_warnings(cli) == []
    assert read_rows("items") == [(1,), (2,)]


@pytest.mark.long
def test_excluded_column_may_be_dropped_but_not_renamed(postgres, cli, here):
    postgres.execute(
        "CREATE TABLE items (id int PRIMARY KEY, n int, secret text); INSERT INTO items VALUES (1, 1, 'x')"
    )
    configure(here, postgres, 'user = "cdc"\ntables.items.exclude_columns = ["secret"]')
    run(cli, "run --all")
    postgres.execute("ALTER TABLE items RENAME secret TO hidden")
    assert "has no column secret, which exclude_columns names" in run(cli, "run --all", 2).err
    postgres.execute("ALTER TABLE items DROP hidden; UPDATE items SET n = 2")
    run(cli, "run --all")
    assert read_rows("items") == [(1, 2)]
    configure(here, postgres, 'user = "cdc"\ntables.items.exclude_columns = ["secret", "m"]')
    assert "has no column m, which exclude_columns names" in run(cli, "run --all", 2).err
