"""``lakelog sql`` answers what a SQL client would, and both engines export the same text."""

from unittest.mock import Mock

import pytest

from lakelog import InvalidRequest, Lake, NotFound
from lakelog.api.queries.sql_metadata import name_stored_tables
from lakelog.api.queries.sql_time_travel import NameResolver, pin_query
from lakelog.errors import LakelogWarning
from lakelog.model.names import TableRef
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to

ENGINES = ("spark", "duckdb")
LATE_EVENING = "SELECT CAST(CAST('2026-01-01 18:45:00Z' AS {}) AS DATE) AS d"
# Each column type, a value, and its text in CSV.
COLUMNS = [
    ("BOOLEAN", True, "true"),
    ("TINYINT", -128, "-128"),
    ("SMALLINT", 7, "7"),
    ("INT", None, ""),
    ("BIGINT", 2**63 - 1, "9223372036854775807"),
    ("FLOAT", 19.99, "19.99"),
    ("FLOAT", "NaN", "NaN"),
    ("DOUBLE", 0.1 + 0.2, "0.30000000000000004"),
    ("DECIMAL(20,8)", "0.00000001", "0.00000001"),
    ("STRING", "a,b", '"a,b"'),
    ("BINARY", b"ab", "ab"),
    ("DATE", "1900-01-01", "1900-01-01"),
    ("TIMESTAMP", "2026-01-01T01:02:03.5Z", "2026-01-01T01:02:03.500000Z"),
    ("TIMESTAMP_NTZ", "2026-01-01T01:02:03", "2026-01-01 01:02:03"),
    ("ARRAY<FLOAT>", [0.1], "[0.1]"),
    ("MAP<STRING, FLOAT>", {"a": 0.1}, '"{""a"": 0.1}"'),
    ("STRUCT<a: DATE>", {"a": "2026-01-01"}, '"{""a"": ""2026-01-01""}"'),
]
INTERVALS = {
    "INTERVAL '-1' HOUR": "-01:00:00",
    "INTERVAL '36' HOUR": "36:00:00",
    "INTERVAL '1' MONTH": "1 month",
    "INTERVAL '-14' MONTH": "-1 year -2 months",
    "INTERVAL '2' YEAR": "2 years",
    "TIMESTAMP '2026-01-01 00:00:00' - TIMESTAMP '2026-01-02 00:00:01.5'": "-1 day -00:00:01.5",
}


@pytest.fixture(scope="module")
def shop(shared_lake):
    """A lake whose topic has two published rows, each from a publish of its own, and a third that is only merged."""
    value = ", ".join(f"c{index} {column[0]}" for index, column in enumerate(COLUMNS))
    topic = shared_lake.create_topic("orders", key="id INT", value=value, settings={"publish.table": True})
    with pytest.raises(NotFound, match="orders has not been published"):
        shared_lake.sql("TABLE orders_published")
    for key in (1, 2, 3):
        topic.append([{"id": key, **{f"c{index}": column[1] for index, column in enumerate(COLUMNS)}}])
        topic.merge()
        if key < 3:
            topic.publish()
    topic.snapshot("first", at=1)
    return shared_lake


@pytest.mark.long
def test_both_engines_export_the_same_text(shop, cli):
    def export(query, form, engine):
        result = cli(["sql", query, "--root", shop.root, "--format", form, "--engine", engine])
        assert result.code == 0, result.err
        return result.out.splitlines()[-1]

    computed = ", ".join(f"{text} AS i{index}" for index, text in enumerate(INTERVALS))
    query = f"SELECT *, {computed} FROM orders_published WHERE id = 1"
    for engine in ENGINES:
        assert export(query, "csv", engine) == ",".join(["1", *(column[2] for column in COLUMNS), *INTERVALS.values()])
    for form in ("json", "excel-csv"):
        assert export(query, form, "spark") == export(query, form, "duckdb")
    assert export("SELECT make_interval(0, 1, 0, 2, 3)", "csv", "spark") == "1 month 2 days 03:00:00"


@pytest.mark.long
@pytest.mark.parametrize("engine", ENGINES)
def test_the_published_table_has_a_name(shop, engine):
    def list_keys(source, at=None):
        return [row.id for row in shop.sql(f"SELECT id FROM {source} ORDER BY id", at=at, engine=engine).collect()]

    assert list_keys("orders_published") == [1, 2]
    assert list_keys("orders_published VERSION AS OF 1") == [1]
    assert list_keys("orders_published", at=1) == list_keys("orders_published", at="first") == [1]
    assert shop.sql("DESCRIBE orders_published", engine=engine).count() == len(COLUMNS) + 1
    listed = {cell for row in shop.sql("SHOW TABLES", engine=engine).collect() for cell in row}
    assert {"orders", "orders_history", "orders_published"} <= listed


@pytest.mark.long
def test_statements_about_tables(shop):
    assert [row.tableName for row in shop.sql("show tables like 'orders_l*';").collect()] == ["orders_log"]
    assert shop.sql("SHOW COLUMNS IN orders").collect()[:2] == [("id",), ("c0",)]
    for name, table in (("orders", "silver"), ("orders_log", "bronze"), ("orders_published", "published")):
        assert shop.sql(f"DESCRIBE DETAIL {name}").first().location.endswith(f"/orders/{table}")
    assert shop.sql("DESCRIBE HISTORY orders_published").first().version == 2
    changes = "SELECT id, _change_type FROM table_changes('{}', 2)"
    assert shop.sql(changes.format("orders_published")).collect() == [(2, "insert")]
    joined = "SELECT id FROM orders_published JOIN table_changes('orders_published', 2) USING (id)"
    assert shop.sql(joined).collect() == [(2,)]
    with pytest.warns(LakelogWarning, match="counts its own versions"):
        assert shop.sql(changes.format("orders")).collect() == [(2, "insert")]
    with pytest.raises(InvalidRequest, match="orders_log has none"):
        shop.sql(changes.format("orders_log"))
    with pytest.raises(NotFound, match="exists only inside a query"):
        shop.sql("SHOW CREATE TABLE orders")
    with pytest.raises(InvalidRequest, match="engine='duckdb'"):
        shop.sql("SUMMARIZE orders")
    assert shop.sql("WITH o AS (TABLE orders) SELECT 'x;--' FROM o").first() == ("x;--",)


@pytest.mark.long
def test_the_feed_of_a_table_in_a_catalog(spark):
    with create_schema(spark) as schema, connect_to(spark) as client:
        lake = Lake(client, schema)
        topic = lake.create_topic("t", key="id INT", value="v INT", settings={"publish.table": True})
        for key in (1, 2):
            topic.append([{"id": key, "v": 1}])
            topic.merge()
            topic.publish()
        feed = "table_changes('t_published', 2)"
        assert lake.sql(f"SELECT id, _change_type FROM {feed}").collect() == [(2, "insert")]
        for table in ("t_published", f"{schema}.t_published"):
            assert lake.sql(f"SELECT t_published.id FROM {table} JOIN {feed} USING (id)").collect() == [(2,)]


@pytest.mark.long
@pytest.mark.parametrize("form", ["table", "csv", "json"])
def test_a_failing_query_names_its_cause(shop, cli, form):
    result = cli(["sql", "SELECT id / 0 FROM orders", "--root", shop.root, "--format", form])
    assert (result.code, result.out) == (2, "")
    assert "INVALID_QUERY" in result.err and "DIVIDE_BY_ZERO" in result.err


@pytest.mark.long
def test_duckdb_has_the_time_zone_of_the_session(shop, spark):
    spark.conf.set("spark.sql.session.timeZone", "Asia/Tokyo")
    try:
        for engine, type_name in zip(ENGINES, ("TIMESTAMP", "TIMESTAMPTZ"), strict=True):
            assert shop.sql(LATE_EVENING.format(type_name), engine=engine).collect()[0].d.day == 2
    finally:
        spark.conf.set("spark.sql.session.timeZone", "UTC")


@pytest.mark.parametrize(
    ("zone", "day"),
    [("Asia/Tokyo", 2), ("+05:30", 2), ("UTC+5", 1), ("+06:00", 2), ("GMT-6", 1), ("Z", 1), ("Mars", None)],
)
def test_duckdb_has_the_configured_time_zone(stored, cli, tmp_path, zone, day):
    config = tmp_path / "lakelog.toml"
    config.write_text(f'root = "{stored.root}"\n[session.config]\n"spark.sql.session.timeZone" = "{zone}"\n')
    query = LATE_EVENING.format("TIMESTAMPTZ") + ", [TIMESTAMPTZ '2026-01-01 18:45:00Z'] AS t"
    result = cli(["sql", query, "--config", str(config), "--engine", "duckdb", "--format", "csv"])
    if day is None:
        assert f"{zone}: DuckDB does not know this time zone" in result.err
    else:
        assert result.out.split() == ["d,t", f'2026-01-0{day},"[""2026-01-01T18:45:00Z""]"'], result.err


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("SELECT * FROM table_changes('`shop`.`t_published`', 1)", []),
        ("TABLE shop.t_published", []),
        ("DESCRIBE `T_published`", ["t_published"]),
        ("SELECT t_published.id FROM t_published", ["t_published"]),
    ],
)
def test_only_its_bare_name_defines_the_published_table(query, expected, monkeypatch):
    monkeypatch.setattr(NameResolver, "find_published_table", Mock())
    context = Mock(list_topics=lambda: ["t"])
    context.spark.catalog.tableExists.return_value = False
    assert list(pin_query(context, query, None, "spark").reads) == expected


def test_two_ranges_of_one_feed_are_rejected(monkeypatch):
    monkeypatch.setattr(NameResolver, "find_published_table", lambda resolver, topic: TableRef(name=("shop", topic)))
    context = Mock(list_topics=lambda: ["t", "u"])
    context.spark.catalog.tableExists.return_value = False
    query = "FROM table_changes('t_published', 1), table_changes('{}_published', {})"
    for topic, start in (("t", 1), ("u", 2)):
        assert name_stored_tables(context, query.format(topic, start)).count("`shop`") == 2
    with pytest.raises(InvalidRequest, match="two ranges"):
        name_stored_tables(context, query.format("t", 2))
