"""``removed_rows = "delete"`` with a transform: removed rows bypass the function."""

import pytest

from lakelog import InvalidRequest
from lakelog.ingest.transforms.removed_keys import list_key_inputs, list_key_items
from lakelog.model.mapping import RowMapping
from tests.ingest.transforms.shop import Orders, join_towns

COLUMNS = ["ID", "Shop Name", "qty"]


@pytest.mark.parametrize(
    ("select", "key", "items", "inputs"),
    [
        (None, ["id", "shop_name"], ["`ID`", "`Shop Name`"], ["ID", "Shop Name"]),
        ("* EXCEPT (ID), ID AS code, qty * 2 AS net", ["code"], ["ID AS code"], ["ID"]),
        ("trim(id) AS a, qty, upper(a) AS code", ["code"], ["trim(id) AS a", "upper(a) AS code"], ["ID"]),
    ],
)
def test_only_the_part_of_select_that_makes_the_key_applies(select, key, items, inputs):
    mapping = RowMapping.of(select)
    assert list_key_items(mapping, key, COLUMNS) == items
    assert list_key_inputs(mapping, key, COLUMNS) == inputs


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_removed_rows_delete_their_keys_without_reaching_the_function(spark, lake, tmp_path):
    source = tmp_path / "current"
    table = f"delta.`{source}`"
    spark.sql(
        f"CREATE TABLE {table} USING delta TBLPROPERTIES (delta.enableChangeDataFeed = true) AS"
        " SELECT string(id) AS id, 1 AS qty, 10 AS zip, 5 AS rev FROM range(1, 6) UNION ALL SELECT 'x', 1, 10, 5"
    )
    seen = set()
    key = "try_cast(id AS INT)"

    def clean(df):
        seen.add(tuple(sorted(row.id for row in df.collect())))
        rows = join_towns(df).filter("id != 'x'")
        return rows.selectExpr(f"{key} AS id", "town", "net", "rev")

    options = {"removed_rows": "delete", "order_by": "rev", "key_columns": "code", "where": "net < 90"}
    options["select"] = "concat('10', id) AS code, upper(town) AS town, rev"
    options["types"] = "code INT"
    orders = Orders(lake, source, clean, **options)
    orders.run()

    seen.clear()
    spark.sql(f"DELETE FROM {table} WHERE id IN ('1', 'x')")
    # One commit deletes a key, changes another, and updates a third.
    spark.sql(f"""
        MERGE INTO {table} t USING (FROM VALUES ('2', NULL), ('3', '9'), ('4', '4') AS v(id, new)) s ON t.id = s.id
        WHEN MATCHED AND s.new IS NULL THEN DELETE WHEN MATCHED THEN UPDATE SET id = s.new, zip = 20, rev = 6""")
    # A key that returns wins, even with a lower revision.
    spark.sql(f"INSERT INTO {table} VALUES ('1', 1, 20, 1)")
    orders.run()
    assert seen == {("4", "9"), ("1",)}
    assert orders.read("code", "town") == [(101, "ELY"), (104, "ELY"), (105, "AYR"), (109, "ELY")]
    orders.topic.revert(f"{source}@v2", publish=True)
    assert orders.read("code") == [(101,), (102,), (103,), (104,), (105,)]

    key = "int(id) + 1"
    spark.sql(f"INSERT INTO {table} VALUES ('7', 1, 20, 1)")
    with pytest.raises(InvalidRequest, match="changed the key id of 1 row. Removed rows bypass the function"):
        orders.run()
    with pytest.raises(InvalidRequest, match="changed the key id of"):
        lake.init("other", source, transform=clean, **options)
    with pytest.raises(InvalidRequest, match="adds town, which the key needs"):
        lake.init("other", source, transform=join_towns, key_columns="id,town", order_by="rev", removed_rows="delete")
