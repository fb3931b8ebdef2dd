"""An adoption stops if it can tell that runs would write other rows than the old job, and passes otherwise."""

import re
from dataclasses import replace

import pytest
from pyspark.sql import functions as F

from lakelog import GateFailed, InvalidRequest
from tests.adoption.shop import Folder, read_version
from tests.adoption.test_ordinary_jobs import DAYS, INSERT, UPSERT, Bronze, Job, read_rows
from tests.adoption.test_planted_mistakes import ACCEPT, RESTART, Case, list_options, open_shop, read_advice, run_job

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

INSERTS = {1: DAYS[1], 2: [(1, 11, 2, "U"), (2, 20, 2, "U"), (7, 70, 1, "I")]}


def hash_qty(rows):
    return rows.withColumn("qty", F.crc32(F.col("qty").cast("string")))


def forget_the_hash(rows):
    return rows


MASKING = Job("id BIGINT, qty BIGINT, rev BIGINT", UPSERT, {"order_by": "rev", "transform": hash_qty}, days=INSERTS)
# Without a stated position, the search for it would stop at the differing rows.
FORGETFUL = {"transform": forget_the_hash, "starting_version": 1}


@pytest.mark.parametrize(
    ("feed", "mistake"),
    [
        pytest.param(Bronze, FORGETFUL, marks=pytest.mark.required, id="function"),
        pytest.param(Folder, {"transform": None, "sync": True}, id="dumps_without_the_function"),
    ],
)
def test_without_a_trial_a_missing_hash_stops_the_adoption(lake, tmp_path, feed, mistake):
    with open_shop(Case(MASKING, feed, {}), lake, tmp_path) as (lake, feed, table, production):
        options = list_options(MASKING, feed) | mistake
        version = read_version(lake.spark, production)
        with pytest.raises(GateFailed, match=r"differs from the table in qty \(6\)") as stop:
            lake.adopt("orders", table, **options)
        assert (read_advice(str(stop.value)), lake.topics()) == ([ACCEPT], [])
        assert read_version(lake.spark, production) == version

        adopted = lake.adopt("orders", table, **options | {"transform": hash_qty})
        feed.send(2, [*INSERTS[2], *DAYS[1][2:]])
        lake.run(adopted.configuration)
        published = {row["qty"] for row in read_rows(lake.spark, production).values()}
        assert len(published) == 7 and not published & {11, 20, 70}


def test_a_trial_that_has_seen_no_change_does_not_get_past_a_missing_hash(lake, tmp_path):
    with open_shop(Case(MASKING, Bronze, {}), lake, tmp_path) as (lake, feed, table, production):
        options = list_options(MASKING, feed) | FORGETFUL
        lake.adopt("orders", table, **options, trial=True)
        with pytest.raises(GateFailed, match=r"not written any row alike.* in qty \(6\)"):
            lake.adopt("orders", table, **options)
        assert read_version(lake.spark, production) == 1


def test_the_first_run_of_a_declared_source_stops_at_a_missing_hash(lake, tmp_path):
    with open_shop(Case(MASKING, Bronze, {}), lake, tmp_path) as (lake, feed, table, production):
        lake.adopt("orders", table, key_columns="id", order_by="rev")
        before = read_rows(lake.spark, production)
        feed.send(2, INSERTS[2])
        config = {
            "topics": {
                "orders": {"sources": [{"table": feed.location, "starting_version": 1, "select": "id, qty, rev"}]}
            }
        }
        with pytest.raises(InvalidRequest, match=r"differs from the table in qty \(6\)") as stop:
            lake.run(config)
        assert read_rows(lake.spark, production) == before
        lake.topic("orders").resume(accept=stop.value.details["accept"])
        lake.run(config)
        assert read_rows(lake.spark, production)[7]["qty"] == 70


def test_a_job_that_matches_on_another_column_stops_the_switch_and_the_adoption(lake, tmp_path):
    job = Job("id BIGINT, qty BIGINT", UPSERT, days=INSERTS)
    with open_shop(Case(job, Bronze, {}), lake, tmp_path) as (lake, feed, table, production):
        options = list_options(job, feed) | {"key_columns": "qty"}
        with pytest.raises(GateFailed, match=r"start again with key_columns='id'\. Nothing"):
            lake.adopt("orders", table, key_columns="qty")
        with pytest.raises(GateFailed, match="the job matches on id"):
            lake.adopt("orders", table, **options)
        lake.adopt("orders", table, **options, trial=True)
        with pytest.raises(GateFailed, match="the job matches on id") as stop:
            lake.adopt("orders", table, **options, yes=True)
        advice = read_advice(str(stop.value))
        assert advice == [{"key_columns": "id", **RESTART}, ACCEPT]

        lake.adopt("orders", table, **options | advice[0])
        switched = lake.adopt("orders", table, **options | {"key_columns": "id"})
        feed.send(2, INSERTS[2])
        lake.run(switched.configuration)
        assert read_rows(lake.spark, production)[1]["qty"] == 11


class DeletingAndAppending(Job):
    def merge(self, spark, table, day):
        replace(Job(**vars(self)), clauses="WHEN MATCHED THEN DELETE").merge(spark, table, day)
        spark.sql(f"INSERT INTO {table} VALUES {', '.join(str(event[:2]) for event in self.days[day])}")


def test_a_job_that_deletes_and_appends_its_batch_raises_no_alarm(lake, tmp_path):
    job = DeletingAndAppending("id BIGINT, qty BIGINT", "", days=INSERTS)
    with open_shop(Case(job, Bronze, {}), lake, tmp_path) as (lake, feed, table, production):
        options = list_options(job, feed)
        lake.adopt("orders", table, **options, trial=True)
        run_job(job, feed, lake.spark, production, 2)
        before = read_rows(lake.spark, production)
        switched = lake.adopt("orders", table, **options)
        assert [clause.state for clause in switched.clauses] == ["applied", "applied"]
        assert "delete_when" not in " ".join([*switched.notes, *switched.compared.warnings])
        assert read_rows(lake.spark, production) == before


def test_the_advice_for_a_stamp_that_orders_the_topic_works(lake, tmp_path):
    job = Job(
        "id BIGINT, qty BIGINT, hash STRING, updated_at TIMESTAMP",
        f"WHEN MATCHED AND s.hash != t.hash THEN UPDATE SET * {INSERT}",
        {"order_by": "updated_at", "select": ["*", "md5(string(qty)) AS hash", "current_timestamp() AS updated_at"]},
        days=INSERTS,
    )
    with open_shop(Case(job, Bronze, {}), lake, tmp_path) as (lake, feed, table, production):
        options = list_options(job, feed)
        trial = lake.adopt("orders", table, **options, trial=True)
        run_job(job, feed, lake.spark, production, 2)
        (compared,) = lake.compare(trial.configuration, topic="orders", with_table=table)
        (warning,) = (text for text in compared.warnings if re.search("keeps updated_at", text))
        (advice,) = read_advice(warning)
        assert advice == {"order_by": "none", "change_only": "updated_at", **RESTART}

        lake.adopt("orders", table, **options | advice)
        switched = lake.adopt("orders", table, **options | advice | {"trial": False, "replace": False})
        before = lake.spark.table(production).filter("id = 2").collect()
        feed.send(3, [(2, 20, 3, "U")])
        lake.run(switched.configuration)
        assert lake.spark.table(production).filter("id = 2").collect() == before
