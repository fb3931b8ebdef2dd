"""What ``init`` and ``adopt`` show of a job's function and MERGE, and the input types that reproduce the job's rows."""

import json
from pathlib import Path

import pytest
from pyspark.sql import functions as F

from lakelog import Lake, LakelogWarning, Refused
from tests.adoption.shop import Folder, Kafka, read_rows
from tests.adoption.test_ordinary_jobs import Bronze
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sources.kafka.broker import running

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

SILVER = """
def clean(rows):
    return rows.selectExpr("xxhash64(id) AS sk", "id", "qty", "state", "rev", "now() AS seen")
"""
ADOPT = "adopt orders ./orders --from in --transform silver:clean --key-columns sk --order-by rev --delete-when none"
EVENTS = [(key, 10 * key, 1, "I") for key in range(1, 5)]


@pytest.mark.classic("The CLI starts its own session")
def test_hashed_key_closed_orders_and_an_edited_function(spark, cli, tmp_path, monkeypatch):
    def run(command):
        result = cli(command)
        assert result.code == 0, result
        return result

    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    Path("in/1.csv").write_text("id,qty,state,rev\n1,10,new,1\n2,20,closed,1\n3,30,new,1\n")
    Path("silver.py").write_text(SILVER)
    orders = f"delta.`{tmp_path}/orders`"
    spark.sql(f"CREATE TABLE {orders} (sk BIGINT, id INT, qty INT, state STRING, rev INT, seen TIMESTAMP) USING delta")
    spark.sql(f"""
        MERGE INTO {orders} t USING (
            SELECT *, xxhash64(id) AS sk, now() AS seen
            FROM VALUES (1, 10, 'new', 1), (2, 20, 'closed', 1), (3, 30, 'new', 1) AS batch(id, qty, state, rev)
        ) s ON t.sk = s.sk
        WHEN MATCHED AND t.state != 'closed' AND s.rev > t.rev THEN UPDATE SET *
        WHEN NOT MATCHED THEN INSERT *""")
    unapplied = "WHEN MATCHED AND t.state != 'closed' AND s.rev > t.rev THEN UPDATE, which lakelog will not apply"

    # A stated type stays, and the dry run shows what it does.
    stated = run(f"{ADOPT} --trial --dry-run --source-option input_types.id=BIGINT")
    assert "silver:clean got a sample of 3 rows, and returned 3." in stated.out
    assert "The table has 0 of the result's 3 keys." in stated.out
    assert unapplied in stated.out
    assert not Path("lakelog.toml").exists()

    started = run(f"{ADOPT} --trial")
    print(stated.out, started.out)
    assert "The transform gets id as INT, because" in started.err
    # The other columns are INT in the table too, but their types change no row.
    assert 'id = "INT", qty = "BIGINT", state = "STRING", rev = "BIGINT"' in Path("lakelog.toml").read_text()
    assert "WHEN NOT MATCHED THEN INSERT" in started.out
    assert unapplied in started.out

    Path("silver.py").write_text(f"# A comment is no change.\n{SILVER}")
    compared = run("compare orders --with ./orders")
    assert unapplied in compared.out + compared.err
    assert "old code" not in compared.out + compared.err

    # A run with other code counts, even if the edit is taken back.
    Path("silver.py").write_text(SILVER.replace('"qty"', '"qty + 0 AS qty"'))
    compared = run("compare orders --with ./orders")
    assert "earlier rows came from the old code" in compared.out + compared.err
    Path("silver.py").write_text(SILVER)
    Path("in/2.csv").write_text("id,qty,state,rev\n1,11,paid,2\n")
    assert unapplied in cli(ADOPT).err
    switched = json.loads(run(f"--json {ADOPT} --accept-differences").out)
    assert sum("earlier rows came from the old code" in note for note in switched["notes"]) == 1
    assert sum(unapplied in note for note in switched["notes"]) == 1
    assert [bool(clause["problem"]) for clause in switched["clauses"]] == [False, True, False]
    assert sorted(row[:3] for row in read_rows(spark, orders).values()) == [
        (1, 11, "paid"),
        (2, 20, "closed"),
        (3, 30, "new"),
    ]


def forget_the_mask(rows):
    mails = rows.filter("id != 4").withColumn("mail", F.concat("id", F.lit("@example.com")))
    return mails.withColumn("seen", F.current_timestamp()).drop("op", "day")


def preview_the_forgotten_mask(lake, feed, folder):
    table = str(folder / "orders")
    lake.spark.sql(
        f"CREATE TABLE delta.`{table}` USING delta AS SELECT int(id), int(id * 10) AS qty, 1 AS rev, '***' AS mail,"
        " now() AS seen, 'web' AS shop FROM range(1, 4)"
    )
    feed.send(1, EVENTS)
    options = {"source": feed.location, "key_columns": "id", "order_by": "rev", "delete_when": "none"}
    options |= {"transform": forget_the_mask, "trial": True}
    result = lake.adopt("orders", table, **options, dry_run=True)
    preview = result.preview
    assert (preview.rows_in, preview.rows_out) == (4, 3)
    assert sorted(row["mail"] for row in preview.rows) == ["1@example.com", "2@example.com", "3@example.com"]
    assert preview.differences.to_dict() == {"keys": 3, "found": 3, "compared": 3, "columns": {"mail": 3}}
    assert preview.lacking == ["shop"]
    assert "differs from the table in mail (3)" in result._repr_html_()
    assert result.clauses == []
    return table, options


def test_dry_run_and_unknown_position_name_the_column_that_the_function_gets_wrong(lake, spark, tmp_path):
    table, options = preview_the_forgotten_mask(lake, Bronze(spark, tmp_path), tmp_path)
    with pytest.raises(Refused, match=r"forget_the_mask differs from the table in mail \(3\), of 3") as raised:
        lake.adopt("orders", table, **options)
    assert (raised.value.name, raised.value.details["columns"]) == ("POSITION_UNKNOWN", {"mail": 3})
    assert raised.value.fix.startswith("First check the function")


@pytest.mark.integration
def test_dry_run_reads_kafka(lake, spark, tmp_path):
    with running(tmp_path / "broker") as broker:
        preview_the_forgotten_mask(lake, Kafka(spark, broker), tmp_path)


@pytest.mark.integration
def test_dry_run_reads_a_folder_over_spark_connect(spark, tmp_path):
    with create_schema(spark) as schema, connect_to(spark) as client:
        preview_the_forgotten_mask(Lake(client, schema), Folder(client, tmp_path), tmp_path)


@pytest.mark.classic("The CLI starts its own session")
def test_dry_run_of_init_shows_the_rows_and_counts(spark, lake, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    feed = Folder(spark, tmp_path)
    feed.send(1, EVENTS[:2])
    feed.send(2, EVENTS[2:])
    Path("twice.py").write_text(
        "def clean(rows):\n    return rows.selectExpr('id', 'explode(array(1, 2)) AS line', 'qty')\n"
    )
    command = "init lines in --transform twice:clean --key-columns id,line --order-by none --dry-run"
    lines = cli(command).out.splitlines()
    assert lines[-8] == "twice:clean got a sample of 4 rows, and returned 8."
    assert [line.split() for line in lines[-7:-5]] == [["id", "line", "qty"], ["BIGINT", "INT", "BIGINT"]]
    assert all(int(qty) == 10 * int(key) for key, _, qty in map(str.split, lines[-5:]))
    assert json.loads(cli(f"--json {command}").out)["preview"]["rows_out"] == 8
    assert not Path("lakelog.toml").exists()
    with pytest.warns(LakelogWarning, match="got a sample of 4 rows, and returned 3"):
        lake.init("mails", feed.location, transform=forget_the_mask, key_columns="id", dry_run=True)
