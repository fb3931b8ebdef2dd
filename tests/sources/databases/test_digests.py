"""Digests tell that a table is unchanged, and where it differs from its topic."""

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.model.names import quote_identifier
from lakelog.sources.jdbc import digests, loading, survey
from lakelog.sources.jdbc.reading import JdbcTableReader
from tests.sources.databases.replicas import read_rows
from tests.sources.databases.servers import USER, MariaDB, PostgreSQL
from tests.sources.databases.test_reads import build_source

pytestmark = pytest.mark.integration

KINDS = {
    PostgreSQL: {
        "numeric(9, 3)": "19.5",
        "numeric": "1.50",
        "real": "0.1",
        "float8": "-1.2e300",
        "double precision": "0",
        "float": "'NaN'",
        "bigint": "-9223372036854775808",
        "uuid": "gen_random_uuid()",
        "text": "repeat('ä', 101)",
        "varchar": "repeat('x', 23)",
        "varchar(24)": "repeat('xy', 12)",
        "varchar(1)": "''",
        "bool": "true",
        "date": "'1582-10-10'",
        "timestamp": "'2021-03-14 02:30:00.5'",
        "timestamptz": "'1883-01-01 00:00+05:30'",
        "char(4)": "'ab'",
        'text COLLATE "POSIX"': "'名前 😀'",
        "bytea": "'\\x00ff'",
        "text[]": "ARRAY['a,\"b', NULL]",
        "timestamptz[]": "'{2020-01-01 00:00+02}'",
        "int[]": "'{1,2}'",
        "inet": "'10.0.0.1'",
        "jsonb": "'{\"a\": 1.10}'",
    },
    MariaDB: {
        "bigint unsigned": "18446744073709551615",
        "decimal(9, 3)": "19.5",
        "float": "0.1",
        "double": "-12",
        "bit(1)": "1",
        "datetime(3)": "'2021-03-14 02:30:00.5'",
        "timestamp NULL": "'2021-11-07 05:30:00'",
        "varchar(9) CHARACTER SET latin1": "'für'",
        "blob": "X'00FF'",
    },
}


def write_config(here, server, more=""):
    login = f'jdbc = "{server.url}"\nuser = "{USER}"\npassword = "env:DB_PASSWORD"'
    (here / "lakelog.toml").write_text(f"[databases.shop]\n{login}\n{more}")


def count_jobs(spark):
    return spark.sparkContext._jsc.sc().dagScheduler().numTotalJobs()


@pytest.mark.parametrize("kind", [PostgreSQL, pytest.param(MariaDB, marks=pytest.mark.long)])
def test_both_sides_hash_alike_and_every_column_counts(kind, spark, here):
    kinds = KINDS[kind]
    with kind() as server:
        # Each key has a bucket of its own.
        keys = [digests.NEIGHBORS * number for number in range(-1, len(kinds))]
        server.execute(
            f"""CREATE TABLE t (id int PRIMARY KEY, {", ".join(f"c{n} {name}" for n, name in enumerate(kinds))});
            INSERT INTO t VALUES {", ".join(f"({key}, {', '.join(kinds.values())})" for key in keys)};
            INSERT INTO t (id) VALUES (-1000)"""
        )
        source = build_source(server, "t")
        reader = JdbcTableReader(spark, source)
        value = ", ".join(f"{quote_identifier(column.name)} {column.type.ddl}" for column in reader.columns[1:])
        topic = Lake(spark, "./lake").create_topic("t", key="id INT", value=value)
        source.append(get_context(topic))
        assert digests.find_differing(get_context(topic), reader, digests.ALL_KEYS) == digests.NO_KEYS

        server.execute("".join(f"UPDATE t SET c{n} = NULL WHERE id = {key};" for n, key in enumerate(keys[1:])))
        scope = digests.find_differing(get_context(topic), reader, digests.ALL_KEYS, 1)
        assert [*map(int, server.execute(f"SELECT id FROM t WHERE {scope.source} ORDER BY 1").split())] == keys[1:]


@pytest.mark.long
@pytest.mark.parametrize("kind", [PostgreSQL, MariaDB])
def test_unchanged_tables_cost_no_job(kind, spark, here, monkeypatch):
    with kind() as server:
        server.execute(
            """CREATE TABLE queue (id int PRIMARY KEY, day date); CREATE TABLE items (id int PRIMARY KEY, n text);
            INSERT INTO items VALUES (1, NULL)"""
        )
        write_config(here, server)
        lake = Lake(spark, "./lake")
        lake.run()
        lake.run()
        before = count_jobs(spark)
        lake.run()
        assert count_jobs(spark) - before == 3

        # The read sees a row that comes after the survey, and is gone before the next one.
        def load_table(*arguments, **options):
            server.execute("INSERT INTO queue VALUES (2, NULL)")
            taken = loading.load_table(*arguments, **options)
            server.execute("DELETE FROM queue WHERE id = 2")
            return taken

        server.execute("INSERT INTO queue VALUES (1, NULL)")
        with monkeypatch.context() as patch:
            patch.setattr(survey, "load_table", load_table)
            lake.run()
        assert read_rows("queue") == [(1, None), (2, None)]
        server.execute("UPDATE items SET n = ''")
        lake.run()
        assert read_rows("queue") == [(1, None)]
        assert read_rows("items") == [(1, "")]


@pytest.mark.long
def test_cursor_table_is_compared_by_digests(postgres, spark, here, clock, monkeypatch):
    monkeypatch.setattr(loading, "ROWS_PER_CONNECTION", 10)
    postgres.execute(
        """CREATE TABLE items (code text PRIMARY KEY, n int, at int);
        INSERT INTO items SELECT 'k' || i, 0, i * 10000 FROM generate_series(1, 50) i"""
    )
    write_config(here, postgres, 'cursor = "at"')
    lake = Lake(spark, "./lake", clock=clock)
    lake.run()
    postgres.execute("UPDATE items SET n = 1 WHERE code = 'k1'; DELETE FROM items WHERE code = 'k2'")
    assert "appended" not in lake.run()[0].counts
    scopes = []
    find = digests.find_differing
    monkeypatch.setattr(digests, "find_differing", lambda *arguments: scopes.append(find(*arguments)) or scopes[-1])
    clock.tick(86_400_000)
    (report,) = lake.run()
    assert postgres.execute(f"SELECT code FROM items WHERE {scopes[0].source}") == "k1\n"
    (taken,) = report.steps[0].report["sources"]
    assert taken["compared"] == {"inserted": 0, "updated": 1, "deleted": 1, "missed": 1}
    assert taken["verified_at"].startswith("2023-11-15")
    assert len(read_rows("items")) == 49
    # The runs that the table's digest spares do not count that row again.
    assert [lake.run()[0].counts.get("missed") for _ in range(2)] == [None, None]
