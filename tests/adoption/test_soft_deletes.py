"""A table whose old job flags deleted rows is adopted with those rows, and ends as that job would have left it."""

import json

import pytest

from lakelog import InvalidRequest
from lakelog.comparison.merge_history.commits import classify_commits
from lakelog.comparison.merge_history.judging import TopicRules
from lakelog.comparison.merge_history.review import review_history
from lakelog.model.config import ALL_VECTORS
from tests.adoption.test_ordinary_jobs import Bronze
from tests.adoption.test_planted_mistakes import FLAGGING, Case, open_shop, run_job

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")


def review(columns, condition=None, action="update", *, matched=(), **rules):
    """Review an upsert with a clause for the rows that the source lacks, or else with these ``matched`` updates."""
    absent = [] if matched else [{"actionType": action, "predicate": condition}]
    parameters = {
        "predicate": json.dumps(["(id#20 = id#10)"]),
        "matchedPredicates": json.dumps([{"actionType": "update", "predicate": text} for text in matched or [None]]),
        "notMatchedPredicates": json.dumps([{"actionType": "insert"}]),
        "notMatchedBySourcePredicates": json.dumps(absent),
    }
    commit = {"version": 1, "operation": "MERGE", "operationParameters": parameters, "userMetadata": None}
    return review_history(classify_commits([commit], {"id": "int", **columns}), TopicRules(["id"], **rules))


@pytest.mark.parametrize(
    ("columns", "condition", "expected"),
    [
        ({"vip": "boolean", "deleted_at": "timestamp", "is_deleted": "boolean"}, None, "is_deleted"),
        ({"is_deleted": "boolean", "deleted_at": "timestamp"}, "isnull(deleted_at#22)", "deleted_at"),
        ({"vip": "boolean", "lapsed": "boolean"}, "NOT lapsed#22", "lapsed"),
        ({"is_active": "boolean"}, "is_active#21", None),
        ({"seen_at": "timestamp"}, "isnull(seen_at#21)", None),
        ({"deleted": "string"}, None, None),
    ],
)
def test_the_flag_is_guessed_from_the_condition_or_the_name(columns, condition, expected):
    assert review(columns, condition).flag == expected
    assert review(columns, condition, "delete").flag is None


@pytest.mark.parametrize(
    ("matched", "text"),
    [
        (["(op#15 = D)", None], "WHEN MATCHED AND s.op = 'D' THEN UPDATE"),
        (["NOT (op#15 = D)", None], "WHEN MATCHED THEN UPDATE"),
        ([None], "no WHEN MATCHED THEN DELETE"),
    ],
)
def test_a_job_that_updates_the_rows_of_deletes_needs_the_option(matched, text):
    columns = {"vip": "boolean", "is_deleted": "boolean"}
    lacking = review(columns, matched=matched, delete_when="op = 'D'")
    (clause,) = (clause for clause in lacking.clauses if clause.problem)
    assert (lacking.flag, clause.text) == ("is_deleted", text)
    assert "start again with soft_delete='is_deleted', trial=True, replace=True" in clause.problem
    assert review(columns, matched=matched, delete_when="op = 'D'", flag="is_deleted").open_clauses == []
    # Without deletes, the flag is a column like any other.
    assert review(columns, matched=matched).flag is None


@pytest.mark.parametrize(
    ("condition", "rules", "problem"),
    [
        ("NOT gone#21", {"flag": "gone", "deletes_absent_keys": True}, None),
        ("NOT gone#21", {"deletes_absent_keys": True}, "soft_delete"),
        (None, {"flag": "gone"}, "keeps a key that the source lacks"),
        ("(NOT gone#21 AND vip#22)", {"flag": "gone", "deletes_absent_keys": True}, "whatever its row contains"),
    ],
)
def test_the_option_stands_for_the_clause(condition, rules, problem):
    clause = review({"gone": "boolean", "vip": "boolean"}, condition, **rules).clauses[-1]
    assert problem in clause.problem if problem else clause.choice == "flags a key that the source lacks in gone"


def read_rows(spark, table):
    return sorted(map(tuple, spark.read.format("delta").load(str(table)).collect()))


@pytest.mark.long
def test_dumps_go_from_trial_to_switch(spark, lake, tmp_path):
    folder = tmp_path / "in"
    folder.mkdir()
    table = tmp_path / "people"
    spark.sql(f"CREATE TABLE delta.`{table}` (id INT, name STRING, deleted_at TIMESTAMP) USING delta")

    def deliver(day, rows, *, is_merged=True):
        file = folder / f"people_2024-01-0{day}.csv"
        file.write_text("\n".join(["id,name", *rows.split()]) + "\n")
        if is_merged:
            spark.sql(
                f"""MERGE INTO delta.`{table}` t USING {{dump}} s ON t.id = s.id
                WHEN MATCHED THEN UPDATE SET name = s.name, deleted_at = NULL
                WHEN NOT MATCHED THEN INSERT (id, name) VALUES (s.id, s.name)
                WHEN NOT MATCHED BY SOURCE AND t.deleted_at IS NULL
                    THEN UPDATE SET deleted_at = TIMESTAMP '2024-01-0{day} 06:00:00.123456'""",
                dump=spark.read.csv(str(file), "id INT, name STRING", header=True),
            )

    def adopt(**options):
        return lake.adopt("people", table, source=folder, key_columns="id", order_by="none", sync=True, **options)

    deliver(1, "1,a 2,b 3,c 4,d 5,e 6,f 7,g")
    deliver(2, "3,c 4,d 5,e 6,f 7,g")
    (folder / "people_2024-01-01.csv").unlink()
    with pytest.raises(InvalidRequest, match="Add soft_delete='deleted_at'"):
        adopt(trial=True)
    trial = adopt(trial=True, soft_delete="deleted_at")
    assert [clause.problem for clause in trial.clauses if clause.problem] == []
    assert read_rows(spark, trial.trial) == read_rows(spark, table)
    assert lake.topic("people").config.names("keep.columns") == []

    deliver(3, "2,back 4,d 5,e 6,f 7,g")
    (compared,) = lake.compare(trial.configuration, topic="people", with_table=str(table))
    assert (compared.failure, compared.inserts, compared.deletes) == (None, 1, 1)
    assert (compared.skipped_columns, compared.warnings) == ([], [])

    spark.sql(f"UPDATE delta.`{table}` SET name = 'anonymous' WHERE id = 3")
    before = read_rows(spark, table)
    deliver(4, "2,back 5,e 6,f 7,g", is_merged=False)
    switched = adopt()
    assert "The flagged row differs in name for 1 deleted key" in " ".join(switched.compared.warnings)
    after = read_rows(spark, table)
    assert after[3][:2] == (4, "d") and after[3][2] is not None
    assert after[:3] + after[4:] == before[:3] + before[4:]
    assert lake.topic("people").verify().problems == []


@pytest.mark.long
def test_marked_deletes_are_adopted_at_once(spark, cli, tmp_path, monkeypatch):
    """The old job has left the flag NULL in one row, and has not given another the revision of its delete."""
    monkeypatch.chdir(tmp_path)
    table = tmp_path / "orders"
    rows = [(1, "a", 10, True), (2, "b", 10, None), (3, "c", 10, False), (4, "d", 10, True)]
    spark.createDataFrame(rows, "id INT, name STRING, rev INT, gone BOOLEAN").write.format("delta").save(str(table))
    (tmp_path / "in").mkdir()

    def deliver(number, events):
        (tmp_path / "in" / f"{number}.csv").write_text("\n".join(["id,name,rev,gone", *events.split()]) + "\n")

    deliver(1, "1,a,10,false 2,b,10,false 3,c,10,false 4,d,10,false 1,,30,true 4,,30,true")
    command = "--yes adopt orders ./orders --from ./in --key-columns id --order-by rev --delete-when gone --soft-delete"
    rejected = cli(f"{command} name")
    assert rejected.code and "name is STRING, so it cannot flag deleted rows" in rejected.err
    unread = cli(f"{command} gone".replace("--delete-when gone ", ""))
    assert unread.code == 2 and "would stay live" in unread.err and "--delete-when none" in unread.err, unread
    adopted = cli(f"{command} gone")
    assert adopted.code == 0, adopted.err
    assert read_rows(spark, table) == rows

    deliver(2, "1,late,20,false 3,,40,true 4,back,40,false 5,,40,true")
    assert cli("run --all").code == 0
    assert read_rows(spark, table) == [*rows[:2], (3, "c", 40, True), (4, "back", 40, False)]
    assert cli("verify orders").code == 0


@pytest.mark.long
def test_the_flag_is_proposed_with_a_given_or_a_proposed_delete_condition(lake, tmp_path):
    with open_shop(Case(FLAGGING, Bronze, {}), lake, tmp_path) as (lake, feed, table, production):
        run_job(FLAGGING, feed, lake.spark, production, 2)
        options = {"source": feed.location, "key_columns": "id", "order_by": "rev", "trial": True}
        with pytest.raises(InvalidRequest, match="Add soft_delete='is_deleted'"):
            lake.adopt("orders", table, **options, delete_when="op = 'D'")
        trial = lake.adopt(
            "orders", table, **options, yes=True, settings={"max.message.bytes": 5000}, deletion_vectors=True
        )
        assert {clause.state for clause in trial.clauses} == {"applied"}
        assert read_rows(lake.spark, trial.trial) == read_rows(lake.spark, table)
        config = lake.topic("orders").config
        assert config.text("max.message.bytes") == "5000" and all(map(config.flag, ALL_VECTORS))
