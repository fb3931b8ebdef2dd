"""One function with parameters replaces a framework's three jobs, from the trial to the runs after the switch.

The old jobs are plain SQL, and share no code with the function. At the switch, they continue on copies of their tables.
"""

import shutil
from pathlib import Path

import pytest

from lakelog.project.settings import load
from tests.ingest.transforms.shop import write

pytestmark = [pytest.mark.long, pytest.mark.classic("The CLI starts its own session")]

SILVER = """
from pyspark.sql import functions as F

def clean(df, delivery, spark, *, upper, dated=False, lookup=None):
    rows = df.withColumn(upper, F.upper(upper))
    if dated:
        rows = rows.withColumn("day", F.lit(delivery.name[-14:-4]).cast("date"))
    if lookup:
        people = spark.read.format("delta").load(lookup).filter("NOT gone").selectExpr("id AS person", "name")
        rows = rows.join(people, "person", "left")
    return rows
"""
COLUMNS = {
    "people": "id INT, name STRING, gone BOOLEAN",
    "prices": "sku INT, unit STRING, cents INT, day DATE",
    "orders": "id INT, person INT, state STRING, name STRING",
}
# Each day's dump of people, changed prices, and changes to the orders. Most new orders are of that day's new person.
DAYS = {
    1: ("1,ann 2,ben 3,cy 4,di", "1,kg,10 2,kg,20", ["INSERT INTO {} VALUES (1, 1, 'new'), (2, 2, 'new')"]),
    2: ("1,ann 2,ben 4,di 5,ed", "2,box,25", ["INSERT INTO {} VALUES (3, 5, 'new'), (4, 3, 'new')"]),
    3: (
        "1,anna 4,di 5,ed 6,flo",
        "1,kg,11 3,l,30",
        ["DELETE FROM {} WHERE id = 1", "INSERT INTO {} VALUES (5, 6, 'new')"],
    ),
    4: ("1,anna 3,cyd 5,ed 6,flo 7,gus", "3,l,31", ["UPDATE {} SET state = 'paid', person = 7 WHERE id = 3"]),
    5: (
        "2,ben 3,cyd 5,ed 6,flo 7,gus 8,hal",
        "1,g,1 4,l,40",
        ["DELETE FROM {} WHERE id = 2", "INSERT INTO {} VALUES (6, 8, 'new')"],
    ),
}


def name_table(path):
    return f"delta.`{Path(path).absolute()}`"


def deliver(spark, day):
    """Deliver a day's input, and return the first version of the orders that belongs to it."""
    people, prices, statements = DAYS[day]
    write(f"in/people/people_2026-03-0{day}.csv", "\n".join(["id,name", *people.split(), ""]))
    write(f"in/prices/prices_2026-03-0{day}.csv", "\n".join(["sku,unit,cents", *prices.split(), ""]))
    first = len(list(Path("in/orders/_delta_log").glob("*.json")))
    for statement in statements:
        spark.sql(statement.format(name_table("in/orders")))
    return first


def run_old_jobs(spark, folder, day, first_version):
    people, prices, orders = (name_table(f"{folder}/{name}") for name in COLUMNS)
    for name, columns in (("people", "id INT, name STRING"), ("prices", "sku INT, unit STRING, cents INT")):
        file = Path(f"in/{name}/{name}_2026-03-0{day}.csv").absolute()
        spark.read.csv(str(file), columns, header=True).createOrReplaceTempView(f"new_{name}")
    feed = spark.read.format("delta").options(readChangeFeed=True, startingVersion=first_version)
    feed.load(str(Path("in/orders").absolute())).createOrReplaceTempView("new_orders")
    spark.sql(f"""
        MERGE INTO {people} t USING (SELECT id, upper(name) AS name, false AS gone FROM new_people) s ON t.id = s.id
        WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *
        WHEN NOT MATCHED BY SOURCE AND NOT t.gone THEN UPDATE SET gone = true""")
    spark.sql(f"""
        MERGE INTO {prices} t USING (
            SELECT sku, upper(unit) AS unit, cents, date'2026-03-0{day}' AS day FROM new_prices
        ) s ON t.sku = s.sku
        WHEN MATCHED AND s.day >= t.day THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *""")
    spark.sql(f"""
        MERGE INTO {orders} t USING (
            SELECT o.id, person, upper(state) AS state, name, _change_type = 'delete' AS is_removed
            FROM new_orders o LEFT JOIN {people} p ON p.id = person AND NOT gone WHERE _change_type != 'update_preimage'
        ) s ON t.id = s.id
        WHEN MATCHED AND s.is_removed THEN DELETE WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *""")
    for name in COLUMNS:
        spark.catalog.dropTempView(f"new_{name}")


def read_tables(spark, folder):
    return {name: sorted(map(tuple, spark.table(name_table(f"{folder}/{name}")).collect())) for name in COLUMNS}


def test_three_tables_end_equal_to_their_old_jobs(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(command):
        result = cli(command)
        assert result.code == 0, result.out + result.err
        return result.out + result.err

    write("silver.py", SILVER)
    for name, columns in COLUMNS.items():
        spark.sql(f"CREATE TABLE {name_table(f'prod/{name}')} ({columns}) USING delta")
    spark.sql(
        f"CREATE TABLE {name_table('in/orders')} (id INT, person INT, state STRING) USING delta"
        " TBLPROPERTIES (delta.enableChangeDataFeed = true)"
    )
    for day in (1, 2):
        run_old_jobs(spark, "prod", day, deliver(spark, day))

    argument = "--source-option transform_args"
    options = {
        "people": f"--key-columns id --order-by none --sync {argument}.upper=name",
        "prices": f"--key-columns sku --order-by day --no-sync {argument}.upper=unit {argument}.dated=true",
        "orders": f"--key-columns id --order-by none --source-option removed_rows=delete {argument}.upper=state"
        f" {argument}.lookup={tmp_path}/prod/people",
    }
    adopt = {name: f"adopt {name} ./prod/{name} --from in/{name} --delete-when none" for name in options}
    started = {name: run(f"{adopt[name]} --transform silver:clean {options[name]} --trial --yes") for name in options}
    assert "Using --soft-delete gone" in started["people"]
    assert "Using --after people" in started["orders"]
    assert load(environment={}).after == {"orders": ("people",)}
    assert 'transform_args = {upper = "unit", dated = true}' in Path("lakelog.toml").read_text()

    run_old_jobs(spark, "prod", 3, deliver(spark, 3))
    run("run --all")
    trial = {name: spark.table(name_table(f"lake/{name}/published")) for name in COLUMNS}
    assert {name: sorted(map(tuple, rows.collect())) for name, rows in trial.items()} == read_tables(spark, "prod")

    # The old jobs stop with a day's input unread. The switch takes the function and its arguments from lakelog.toml.
    shutil.copytree("prod", "copy")
    run_old_jobs(spark, "copy", 4, deliver(spark, 4))
    for name in COLUMNS:
        switched = run(f"{adopt[name]} --key-columns {COLUMNS[name].split()[0]}")
        assert "corrected 0 keys, kept 0 as the table had them" in switched
    assert read_tables(spark, "prod") == read_tables(spark, "copy")

    run_old_jobs(spark, "copy", 5, deliver(spark, 5))
    run("run --all --parallel 3")
    tables = read_tables(spark, "prod")
    assert tables == read_tables(spark, "copy")
    assert [row[:2] for row in tables["people"] if row[2]] == [(1, "ANNA"), (4, "DI")]
    assert tables["orders"] == [(3, 7, "PAID", "GUS"), (4, 3, "NEW", None), (5, 6, "NEW", "FLO"), (6, 8, "NEW", "HAL")]
