"""The Bloom filter in a MERGE with deletion vectors. A key that it missed would be inserted a second time."""

from __future__ import annotations

import contextlib

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.model.config import ALL_VECTORS
from lakelog.publishing import changes, target
from lakelog.storage import tables
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.publishing.tables import summarize
from tests.scale.sizes import lower_limits
from tests.serverless import simulate_serverless
from tests.sessions import create_session
from tests.worst_settings import apply_worst_settings

ROWS = 2000
# By name, each key column's type and its value in row n.
KEYS = {
    "id": ("SMALLINT", "n"),
    "shop": ("STRING", "elt(n % 2 + 1, 'Ørsted', '東京')"),
    "code": ("CHAR(6)", "string(n % 100)"),
    "label": ("VARCHAR(9)", "concat(n, ' ')"),
    "price": ("DECIMAL(9, 2)", "decimal(n) / 4"),
    "number": ("DECIMAL(38, 0)", "12345678901234567890123BD + n"),
    "weight": ("DOUBLE", "double(elt(n % 4 + 1, '-0.0', 'NaN', '0.1', 'Infinity'))"),
    "seen": ("TIMESTAMP", "timestamp_micros(1700000000000999 + n)"),
    "opened": ("TIMESTAMP_NTZ", "TIMESTAMP_NTZ '2020-03-29 02:30:00'"),
    "digest": ("BINARY", "unhex(md5(string(n)))"),
}


def select_rows(spark, first, end, rev):
    numbers = spark.range(first, end, 1, 2).selectExpr("int(id) AS n")
    keys = [f"CAST({value} AS {data_type}) AS {name}" for name, (data_type, value) in KEYS.items()]
    return numbers.selectExpr(*keys, f"{rev} AS rev")


@pytest.mark.long
@pytest.mark.parametrize("platform", ["worst settings", "serverless"])
def test_the_filter_finds_keys_of_every_type_and_stays_out_of_the_history(spark, tmp_path, monkeypatch, platform):
    with contextlib.ExitStack() as stack:
        if platform == "serverless":
            session = stack.enter_context(connect_to(spark))
            root = stack.enter_context(create_schema(session))
            table = f"{root}.inventory"
            name = table
            # Open-source Delta merges into a CHAR column only under a setting that this session rejects.
            monkeypatch.delitem(KEYS, "code")
        else:
            session = create_session(spark)
            root = str(tmp_path / "lake")
            table = str(tmp_path / "inventory")
            name = f"delta.`{table}`"
        ddl = ", ".join(f"{column} {data_type}" for column, (data_type, _) in KEYS.items())
        session.sql(
            f"CREATE TABLE {name} ({ddl}, rev INT) USING delta PARTITIONED BY (shop)"
            " TBLPROPERTIES ('delta.enableDeletionVectors' = 'true')"
        )
        select_rows(session, 0, ROWS, rev=1).writeTo(name).append()
        lake = Lake(session, root)
        config = {**ALL_VECTORS, "scratch.directory": (tmp_path / "scratch").as_uri()}
        lake.adopt("stock", table, key_columns=list(KEYS), order_by="rev", settings=config)
        stock = lake.topic("stock")
        newer = select_rows(session, ROWS // 2, ROWS + 10, rev=3)
        # Adding zero turns -0.0 into 0.0, which is the same key.
        newer = newer.withColumn("weight", newer.weight + 0.0)
        stock.append(newer.unionAll(select_rows(session, ROWS // 2, ROWS, rev=2)))

        if platform == "serverless":
            stack.enter_context(simulate_serverless(session))
        else:
            apply_worst_settings(session)
            session.conf.set("spark.sql.debug.maxToStringFields", "1000")
            session.conf.set("spark.sql.codegen.wholeStage", "true")
            session.conf.set("spark.sql.codegen.factoryMode", "FALLBACK")
        lower_limits(monkeypatch)
        monkeypatch.setattr(changes, "MAX_FILTERED_CHANGES", 0)
        stock.merge()
        assert summarize(stock.publish()) == ("incremental", 10, ROWS // 2, 0)

        expected = [(key, 1 if key < ROWS // 2 else 3) for key in range(ROWS + 10)]
        assert sorted(session.table(name).select("id", "rev").collect()) == expected
        assert stock.status().published.state == "current"
        (commit,) = tables.read_history(session, target.locate(get_context(stock).log), 1)
        predicate = commit["operationParameters"]["predicate"]
        assert "least(" in predicate
        assert len(predicate) < 5000, "the filter alone takes 8 KB"


@pytest.mark.parametrize(
    ("count", "table_rows", "is_filtered"),
    [(10_000, 20_000, True), (150_000, 1_000_000, False), (500_000, 10_000_000, True), (2_000_000, 10_000_000, False)],
)
def test_many_changes_are_filtered_only_if_they_are_a_small_share_of_the_table(count, table_rows, is_filtered):
    many = changes.Changes(rows=None, keys=[], count=count, hashes=None, ranges={}, has_null=False)
    assert many.is_worth_filtering(table_rows) is is_filtered
