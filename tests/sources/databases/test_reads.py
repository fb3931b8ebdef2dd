"""What a read of a real server returns, and how it fails. Most of these tests need no topic."""

import subprocess
import sys

import pytest
from deltalake import DeltaTable

from lakelog.errors import Conflict, InvalidConfig, InvalidRequest
from lakelog.project.settings import load
from lakelog.sources.configured import parse_source
from lakelog.sources.jdbc import catalog, dialects, reading
from lakelog.sources.jdbc.reading import JdbcTableReader
from tests.sources.databases.servers import USER, MariaDB, MySQL, PostgreSQL

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("here")]


@pytest.fixture(scope="module")
def server():
    with PostgreSQL() as started:
        yield started


@pytest.fixture(scope="module", params=["mariadb", "mariadb with MySQL's driver", "mysql"])
def mysql(request):
    with MySQL() if request.param == "mysql" else MariaDB() as started:
        if "driver" in request.param:
            started.url = started.url.replace("mariadb", "mysql")
        yield started


def build_source(server, table, **settings):
    login = {"jdbc": server.url, "user": USER, "password": "env:DB_PASSWORD"}
    return parse_source({**login, "table": table, **settings}, "s", ".")


def read(spark, source, *expressions):
    reader = JdbcTableReader(spark, source)
    with source.connection.translate_errors():
        rows = reader.read(reader.measure(reader.table.key), {})
        rows = rows.selectExpr(*expressions) if expressions else rows.drop(rows.columns[-1])
        return sorted(map(tuple, rows.collect()))


def test_floats_and_times_are_exact_whatever_the_session_was_told(server, spark):
    server.execute(
        f"""
        ALTER ROLE {USER} SET extra_float_digits = 0;
        CREATE TABLE exact (a real, b float8, c timestamptz);
        INSERT INTO exact VALUES (1234567.9, 0.30000000000000004, '2020-01-01 12:00Z');
        CREATE VIEW told AS SELECT *, current_setting('work_mem') AS memory FROM exact;
        """
    )
    options = {"sessionInitStatement": "SET TIME ZONE 'Asia/Tokyo'; SET work_mem = '7MB' -- for sorts"}
    rows = read(spark, build_source(server, "told", options=options), "a", "b", "unix_seconds(c)", "memory")
    assert rows == [(1234567.875, 0.30000000000000004, 1577880000, "7MB")]


def test_the_key_is_the_shortest_unique_index_without_nulls(server, spark):
    server.execute(
        """
        CREATE TABLE indexed (a int NOT NULL, b int NOT NULL, c int, d text NOT NULL);
        CREATE UNIQUE INDEX ON indexed (c); CREATE UNIQUE INDEX ON indexed (a) WHERE b > 0;
        CREATE UNIQUE INDEX ON indexed (a, lower(d)); CREATE UNIQUE INDEX ON indexed (a, b, d);
        CREATE UNIQUE INDEX ON indexed (b, a) INCLUDE (c); CREATE INDEX ON indexed (b);
        COMMENT ON COLUMN indexed.d IS 'It''s text';
        """
    )
    table = catalog.find_table(spark, build_source(server, "indexed").connection, "indexed")
    assert table.keys == (("b", "a"), ("a", "b", "d"))
    assert [column.comment for column in table.columns] == [None, None, None, "It's text"]


def test_row_security_is_refused_unless_allowed(server, spark):
    server.execute(
        """
        CREATE TABLE guarded AS SELECT i AS id, i > 2 AS private FROM generate_series(1, 5) i;
        ALTER TABLE guarded ENABLE ROW LEVEL SECURITY; CREATE POLICY visible ON guarded USING (NOT private);
        CREATE ROLE author IN ROLE pg_read_all_data;
        CREATE VIEW over_guarded AS SELECT * FROM guarded; ALTER VIEW over_guarded OWNER TO author;
        """
    )
    with pytest.raises(InvalidRequest, match="BYPASSRLS"):
        read(spark, build_source(server, "guarded"))
    with pytest.raises(InvalidConfig, match="row-level security would hide rows"):
        read(spark, build_source(server, "over_guarded"))
    assert read(spark, build_source(server, "guarded", allow_row_security=True)) == [(1, False), (2, False)]


def test_a_denied_column_is_named(server, spark):
    server.execute(
        """
        CREATE TABLE people (id int PRIMARY KEY, hash text); INSERT INTO people VALUES (1, 'x');
        CREATE ROLE limited LOGIN; GRANT SELECT (id) ON people TO limited;
        """
    )
    with pytest.raises(InvalidRequest, match=r'set exclude_columns = \["hash"\]'):
        read(spark, build_source(server, "people", user="limited"))
    assert read(spark, build_source(server, "people", user="limited", exclude_columns=["hash"])) == [(1,)]


def test_a_parent_has_only_its_own_rows_in_a_replica(server, spark, here):
    server.execute(
        """
        CREATE TABLE vehicle (id int PRIMARY KEY, name text); CREATE TABLE truck (PRIMARY KEY (id)) INHERITS (vehicle);
        INSERT INTO vehicle VALUES (1, 'bike'), (2, 'cart'); INSERT INTO truck VALUES (1, 'lorry');
        """
    )
    alone = JdbcTableReader(spark, build_source(server, "vehicle"))
    with pytest.raises(InvalidRequest, match="tables that inherit from it"):
        alone.require_unique_keys("vehicle", ["id"])
    text = f'[databases.shop]\njdbc = "{server.url}"\nuser = "{USER}"\npassword = "env:DB_PASSWORD"'
    database = load(config=str(here / "lakelog.toml"), text=text).databases["shop"]
    assert read(spark, database.build_jdbc_source(alone.table.table)) == [(1, "bike"), (2, "cart")]


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("pg_sleep(5)::text", "statement timeout.*raise the user's statement_timeout"),
        ("pg_terminate_backend(pg_backend_pid())::text", "terminating connection"),
    ],
)
def test_an_error_in_a_task_has_the_message_of_the_database(server, spark, expression, message):
    options = {"sessionInitStatement": "SET statement_timeout = '500ms'"}
    connection = build_source(server, "any", options=options).connection
    rows = connection.read(spark, f"SELECT {expression} AS result")
    with pytest.raises(Conflict, match=message), connection.translate_errors():
        rows.collect()


@pytest.mark.long
def test_a_read_of_a_locked_table_ends(server, spark, monkeypatch):
    monkeypatch.setattr(dialects, "LOCK_SECONDS", 1)
    server.execute("CREATE TABLE locked (id int PRIMARY KEY)")
    source = build_source(server, "locked", options={"socketTimeout": 3})
    rows = source.connection.read(spark, "SELECT * FROM locked")
    with server.commit_late("LOCK TABLE locked"):
        with pytest.raises(Conflict, match="lock timeout"), source.connection.translate_errors():
            rows.collect()
        # Spark asks for the columns without preparing the session.
        with pytest.raises(Conflict):
            read(spark, source)


def test_wide_rows_are_fetched_in_small_numbers(server, spark):
    server.execute(
        """
        CREATE TABLE wide (id int PRIMARY KEY, body text); INSERT INTO wide VALUES (0, repeat('z', 1 << 20));
        """
    )
    reader = JdbcTableReader(spark, build_source(server, "wide"))
    assert reader.measure(["id"]).fetch_rows == dialects.MAX_FETCH_ROWS
    server.execute("INSERT INTO wide SELECT i, body FROM wide, generate_series(1, 99) i")
    assert reader.measure(["id"]).fetch_rows == reading.FETCH_BYTES >> 20


@pytest.mark.long
def test_mysql_times_are_exact_after_the_users_statement(mysql, spark):
    mysql.execute(
        """
        CREATE TABLE exact (c timestamp NULL, place point); INSERT INTO exact VALUES ('2020-01-01 12:00', POINT(1, 2));
        """
    )
    source = build_source(mysql, "exact", options={"sessionInitStatement": "SET @told = 7;"})
    assert read(spark, source, "unix_seconds(c)", "place") == [(1577880000, "POINT(1 2)")]
    told = source.connection.read(spark, "SELECT CAST(@told AS SIGNED) AS a, @@lock_wait_timeout AS b").collect()
    assert tuple(told[0]) == (7, dialects.LOCK_SECONDS)


@pytest.mark.long
def test_mysql_keys_and_comments(mysql, spark):
    mysql.execute(
        """
        CREATE TABLE indexed (a int NOT NULL COMMENT 'First', b int NOT NULL, c int, UNIQUE (c), UNIQUE (b, a), KEY (a))
        """
    )
    table = catalog.find_table(spark, build_source(mysql, "indexed").connection, "indexed")
    assert table.keys == (("b", "a"),)
    assert [column.comment for column in table.columns] == ["First", None, None]


@pytest.mark.long
def test_mysql_streams_without_a_temporary_table(mysql, spark):
    def count_temporary_tables():
        return mysql.execute("SHOW GLOBAL STATUS LIKE 'Created_tmp_disk_tables'").split()[1]

    mysql.execute(
        """
        CREATE TABLE big (id int PRIMARY KEY, body text);
        INSERT INTO big WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 900)
        SELECT i, repeat('z', 30000) FROM n
        """
    )
    reader = JdbcTableReader(spark, build_source(mysql, "big"))
    rows = reader.read(reader.measure(["id"]), {})
    before = count_temporary_tables()
    assert rows.selectExpr("sum(length(body))").collect()[0][0] == 900 * 30000
    assert count_temporary_tables() == before


@pytest.mark.long
def test_documents_that_would_fill_the_heap_are_published(tmp_path):
    with PostgreSQL() as server:
        server.execute(
            """
            CREATE TABLE documents (id int PRIMARY KEY, body text);
            INSERT INTO documents SELECT i, i || repeat('z', 500000) FROM generate_series(1, 1500) i;
            """
        )
        login = f'jdbc = "{server.url}"\nuser = "{USER}"\npassword = "env:DB_PASSWORD"\n'
        session = 'master = "local[2]"\nmemory = "1g"\n'
        (tmp_path / "lakelog.toml").write_text(f'root = "./lake"\n[session]\n{session}[databases.shop]\n{login}')
        subprocess.run([sys.executable, "-m", "lakelog.cli.main", "run", "--all"], check=True)
    keys = DeltaTable("lake/documents/published").to_pyarrow_table(engine="datafusion", columns=["id"])
    assert sorted(keys["id"].to_pylist()) == list(range(1, 1501))
