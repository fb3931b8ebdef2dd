"""A trial compares every column that the old job writes, and names the reason for each that it leaves out."""

import json
import re
from pathlib import Path

import pytest
from pyspark.sql import functions as F

from lakelog import GateFailed, InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.job import entry
from lakelog.model.topic_properties import IGNORED_COLUMNS
from lakelog.storage import table_properties
from tests.adoption.shop import Folder, Kafka, read_rows
from tests.adoption.test_ordinary_jobs import Bronze
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sources.kafka.broker import running

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]
THEN = "timestamp'2020-06-01'"
CLOCK = "depends on the clock"


class Trial:
    """A table with the orders 1 to 3 of day 1. ``own`` has the SQL of its columns besides id, qty and rev."""

    def __init__(self, lake, feed, folder, own, **options):
        self.lake = lake
        self.feed = feed
        self.path = str(folder / "orders")
        self.table = f"delta.`{self.path}`"
        self.options = {"source": feed.location, "key_columns": "id", "order_by": "rev", "delete_when": "op = 'D'"}
        self.options |= options
        feed.send(1, [(key, 10 * key, 1, "I") for key in (1, 2, 3)])
        rows = f"SELECT id, id * 10 AS qty, 1L AS rev, {own} FROM range(1, 4)"
        self.sql(f"CREATE TABLE {self.table} USING delta AS {rows}")

    def sql(self, statement):
        self.lake.spark.sql(statement)

    def adopt(self, **options):
        result = self.lake.adopt("orders", self.path, **self.options | options)
        self.configuration = result.configuration
        return result

    def merge(self, *rows, deleted=0):
        """Write as the old job does. Each row is the SQL of its values."""
        columns = self.lake.spark.table(self.table).columns
        marker = "" if "op" in columns else f", if(id = {deleted}, 'D', 'U') AS op"
        self.sql(
            f"MERGE INTO {self.table} t USING (SELECT *{marker} FROM VALUES {', '.join(f'({row})' for row in rows)}"
            f" AS v({', '.join(columns)})) s ON t.id = s.id WHEN MATCHED AND s.op = 'D' THEN DELETE"
            " WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
        )

    def compare(self, **options):
        (result,) = self.lake.compare(self.configuration, topic="orders", with_table=self.path, **options)
        return result


def list_causes(result):
    return {json.loads(item["key"])["id"]: item["cause"] for item in result.examples}


def read_advice(result):
    return re.findall(r"ignore_columns='(.*?)'", " ".join(result.warnings))


def test_a_column_that_only_the_merge_sets_is_a_difference(lake, spark, tmp_path):
    trial = Trial(lake, Folder(spark, tmp_path), tmp_path, f"'new' AS status, 'a' AS note, {THEN} AS created")
    trial.sql(f"ALTER TABLE {trial.table} SET TBLPROPERTIES (delta.feature.allowColumnDefaults = 'supported')")
    trial.sql(f"ALTER TABLE {trial.table} ALTER COLUMN created SET DEFAULT current_timestamp()")
    assert "created (its default reads the clock)" in " ".join(trial.adopt(trial=True).notes)
    assert trial.compare().describe()[0].endswith("but no change has been applied by both jobs yet")

    # Order 1 is paid, and then has a change that the job has not read.
    trial.feed.send(2, [(1, 11, 2, "U"), (2, 21, 2, "U"), (3, 30, 2, "D"), (4, 40, 1, "I")])
    rows = [f"1, 11, 2, 'paid', 'a', {THEN}", f"2, 21, 2, 'new', 'a', {THEN}", f"3, 0, 0, '', '', {THEN}"]
    trial.merge(*rows, f"4, 40, 1, NULL, NULL, {THEN}", deleted=3)
    result = trial.compare()
    assert (list_causes(result), result.columns, read_advice(result)) == ({1: "unexplained"}, {"status": 1}, ["status"])
    assert "status is paid instead of new" in result.examples[0]["explanation"]
    assert (result.inserts, result.updates, result.deletes) == (1, 1, 1)
    trial.feed.send(3, [(1, 12, 3, "U")])
    with pytest.raises(GateFailed, match="status"):
        trial.adopt(yes=True)

    result = trial.compare(ignore_columns=read_advice(result))
    assert (result.failure, result.pending, result.updates) == (None, 1, 2)
    assert result.skip_reasons == {"created": "its default reads the clock", "status": "on request"}
    trial.adopt()
    rows = {key: (qty, status, time.year) for key, (qty, _, status, _, time) in read_rows(spark, trial.table).items()}
    assert rows == {1: (12, "paid", 2020), 2: (21, "new", 2020), 4: (40, None, 2020)}


def test_a_gained_column_needs_the_values_of_the_input(lake, spark, tmp_path):
    trial = Trial(lake, Folder(spark, tmp_path), tmp_path, "1L AS day")
    trial.adopt(trial=True)
    trial.feed.send(2, [(2, 21, 2, "U")])
    trial.merge("2, 21, 2, 2")
    trial.sql(f"ALTER TABLE {trial.table} ADD COLUMNS (op STRING, net BIGINT, state STRING, seen TIMESTAMP)")
    trial.sql(f"ALTER TABLE {trial.table} SET TBLPROPERTIES (delta.feature.allowColumnDefaults = 'supported')")
    trial.sql(f"ALTER TABLE {trial.table} ALTER COLUMN state SET DEFAULT 'new'")
    # Someone fills in a row that has no input. The job takes op from the source, and computes net and seen.
    trial.sql(f"UPDATE {trial.table} SET op = 'old' WHERE id = 3")
    trial.feed.send(3, [(1, 11, 2, "U"), (4, 40, 1, "I")])
    trial.merge(f"1, 11, 2, 3, 'U', 22, NULL, {THEN}", f"4, 40, 1, 3, 'I', 80, 'new', {THEN}")
    result = trial.compare()
    assert (result.unexplained, result.columns, read_advice(result)) == (2, {"net": 2, "seen": 2}, ["net,seen"])

    before = read_rows(spark, trial.table)
    with pytest.raises(GateFailed, match=r"differ for 2 keys, in net\."):
        trial.adopt(select="*, qty * 3 AS net, now() AS seen", yes=True)
    switched = trial.adopt(select="*, qty * 2 AS net, now() AS seen")
    assert (switched.compared.failure, switched.compared.skip_reasons) == (None, {"seen": CLOCK})
    assert read_rows(spark, trial.table) == before
    trial.feed.send(4, [(1, 12, 3, "U")])
    lake.run(trial.configuration)
    assert read_rows(spark, trial.table)[1][:5] == (12, 3, 4, "U", 24)


def keep_rows(rows):
    return rows


def mark_deletes(rows):
    return rows.withColumn("_tombstone", F.col("op") == "D")


def test_a_function_may_mark_its_deletes_in_the_tombstone_column(lake, spark, tmp_path):
    trial = Trial(lake, Folder(spark, tmp_path), tmp_path, "1L AS day", delete_when="none", trial=True)
    trial.feed.send(2, [(3, 30, 2, "D")])
    trial.sql(
        f"MERGE INTO {trial.table} t USING (SELECT 3L AS id, 'D' AS op) s ON t.id = s.id"
        " WHEN MATCHED AND s.op = 'D' THEN DELETE"
    )
    forgotten = trial.adopt(transform=keep_rows, dry_run=True)
    assert "lakelog deletes no key" in " ".join(forgotten.notes)
    started = trial.adopt(transform=mark_deletes)
    assert [clause.problem for clause in started.clauses if "DELETE" in clause.text] == [None]
    result = trial.compare()
    assert (result.failure, result.warnings) == (None, [])


def stamp_and_miscount(rows):
    stamped = rows.withColumns({"qty": F.col("qty") + (F.col("day") - 1), "seen": F.current_timestamp()})
    newest = stamped.groupBy("id").agg(F.max(F.struct("rev", "qty", "op", "seen")).alias("newest"))
    return newest.select("id", "newest.*").withColumn("button", F.when(F.col("rev") > 1, "Buy now (app)"))


def test_only_the_clock_is_left_out_also_in_a_trial_without_a_stored_list(lake, spark, tmp_path):
    own = f"{THEN} AS seen, string(NULL) AS button"
    trial = Trial(lake, Bronze(spark, tmp_path), tmp_path, own, transform=stamp_and_miscount)
    assert f"seen ({CLOCK})." in " ".join(trial.adopt(trial=True, dry_run=True).notes)
    assert f"seen ({CLOCK})." in " ".join(trial.adopt(trial=True).notes)
    trial.feed.send(2, [(1, 11, 2, "U")])
    trial.merge(f"1, 11, 2, {THEN}, 'Buy'")
    result = trial.compare()
    assert (result.columns, result.skip_reasons) == ({"button": 1, "qty": 1}, {"seen": CLOCK})
    assert read_advice(result) == []

    # Release 0.8.0 stored no list.
    topic = lake.topic("orders")
    table_properties.change(spark, topic.bronze, {IGNORED_COLUMNS: None})
    topic.refresh()
    result = trial.compare()
    assert (result.columns, result.skip_reasons) == ({"button": 1, "qty": 1}, {"seen": CLOCK})


def play_inserted_values(lake, feed, folder):
    select = "*, day AS first_day, 'new run' AS first_run"
    own = "1L AS first_day, 'old run' AS first_run"
    trial = Trial(lake, feed, folder, own, select=select, insert_only="first_day,first_run")
    trial.adopt(trial=True)
    # The job reads both days at once, and inserts the newest event of each key. For order 5, it invents a day.
    feed.send(2, [(4, 40, 1, "I"), (5, 50, 1, "I")])
    feed.send(3, [(4, 41, 2, "U"), (5, 51, 2, "U"), (6, 60, 1, "I")])
    trial.merge("4, 41, 2, 3, 'run 2'", "5, 51, 2, 9, 'run 2'", "6, 60, 1, 3, 'run 2'")
    result = trial.compare()
    assert (list_causes(result), result.columns) == ({4: "tie", 5: "unexplained"}, {"first_day": 1})
    assert (list(result.skip_reasons), result.inserts, read_advice(result)) == (["first_run"], 2, [])
    return trial


def test_an_inserted_value_must_be_from_an_input_record_or_a_run_id(lake, spark, tmp_path):
    trial = play_inserted_values(lake, Folder(spark, tmp_path), tmp_path)
    trial.merge("5, 51, 2, 2, 'run 3'")
    before = read_rows(spark, trial.table)
    assert trial.adopt().kept == 1
    assert read_rows(spark, trial.table) == before


@pytest.mark.integration
def test_the_input_of_a_kafka_topic_is_read_again_over_spark_connect(spark, tmp_path):
    with running(tmp_path / "broker") as broker, create_schema(spark) as schema, connect_to(spark) as client:
        play_inserted_values(Lake(client, schema), Kafka(client, broker), tmp_path)


def test_a_wrong_constant_is_not_taken_for_a_run_id(lake, spark, tmp_path):
    options = {"select": "*, 'crm' AS origin, 'mine' AS run", "insert_only": "origin,run"}
    trial = Trial(lake, Folder(spark, tmp_path), tmp_path, "'erp' AS origin, 'run 1' AS run", **options)
    trial.adopt(trial=True)
    trial.feed.send(2, [(4, 40, 1, "I")])
    trial.merge("4, 40, 1, 'erp', 'run 2'")
    result = trial.compare()
    assert (result.columns, result.skipped_columns) == ({"origin": 1}, ["run"])
    assert result.warnings[0].startswith("The switch will stop")


def test_a_wrong_value_of_a_job_that_only_inserts_is_not_taken_for_a_run_id(lake, spark, tmp_path):
    options = {"select": "id, qty, rev, qty * 3 AS net", "order_by": "none", "delete_when": "none"}
    trial = Trial(lake, Bronze(spark, tmp_path), tmp_path, "id * 20 AS net", insert_only="*", **options)
    trial.adopt(trial=True)
    trial.feed.send(2, [(4, 40, 1, "I")])
    trial.merge("4, 40, 1, 80")
    result = trial.compare()
    assert (result.columns, result.skipped_columns, read_advice(result)) == ({"net": 1}, [], [])


@pytest.mark.classic("The CLI starts its own session")
def test_a_run_id_is_left_out_on_request_in_the_command_and_the_job(lake, spark, cli, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    trial = Trial(lake, Folder(spark, tmp_path), tmp_path, "'run 1' AS run")
    adopt = "adopt orders ./orders --from in --key-columns id --order-by none --delete-when none --trial"
    adopt += " --select \"*, 'mine' AS run\""
    assert cli(adopt).code != 0
    assert "no column 'rum'" in cli(f"{adopt} --ignore-columns rum").err
    assert not Path("lake/orders").exists()
    started = cli(f"{adopt} --ignore-columns run")
    assert (started.code, "run (on request)" in started.out) == (0, True), started

    trial.feed.send(2, [(1, 11, 2, "U"), (4, 40, 1, "I")])
    trial.merge("1, 11, 2, 'run 2'", "4, 40, 1, 'run 2'")
    compare = "compare orders --with ./orders"
    differing = cli(f"{compare} --ignore-columns none")
    assert differing.code == 3
    option = re.search(r"--ignore-columns \w+", differing.out + differing.err)[0]
    assert entry.run("compare", ["--topic", "orders", "--with", "./orders", *option.split()]) == 0
    assert json.loads(capsys.readouterr().out)["skip_reasons"] == {"run": "on request"}
    assert cli(compare).out.splitlines() == [
        f"orders: equal to {tmp_path}/orders (4 rows)",
        "  applied by both jobs: 1 insert, 1 update, 0 deletes",
        "  not compared: run (on request)",
    ]


def test_bad_requests_store_nothing(lake, spark, tmp_path):
    spark.sql(f"CREATE TABLE delta.`{tmp_path}/theirs` USING delta AS SELECT 1 AS id, 10 AS qty")
    topic = lake.create_topic("t", key="id INT", value="qty INT")
    for options, problem in [
        ({"ignore_columns": "qty,id"}, "id is a key column"),
        ({"ignore_columns": 7}, "ignore_columns"),
        ({"ignore_columns": "qty", "with_table": None}, "requires with_table"),
    ]:
        with pytest.raises(InvalidRequest, match=problem):
            lake.compare({}, **{"topic": "t", "with_table": tmp_path / "theirs", **options})
    with pytest.raises(InvalidRequest, match="without a source"):
        lake.adopt("u", tmp_path / "theirs", key_columns="id", ignore_columns="qty")
    topic.refresh()
    assert IGNORED_COLUMNS not in get_context(topic).properties
