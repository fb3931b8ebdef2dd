"""The switch stops if the two jobs differ, and tells that from the old job's mistakes and from manual edits."""

import json
import re
from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import GateFailed, InvalidRequest, LakelogWarning
from tests.adoption.shop import Folder, read_rows, read_version

pytestmark = pytest.mark.classic("The CLI starts its own session")

# Events of id, qty, rev and op. Unlike the trial, the job drops T, deletes on X, and writes no quantity for M.
DAYS = {
    1: [(key, 10, 1, "I") for key in range(1, 15)],
    2: [
        *[(key, 20, 2, "M") for key in (1, 2, 8)],
        *[(key, 20, 2, "T") for key in (3, 4, 20)],
        (5, 20, 2, "X"),
        (6, 50, 5, "U"),
        (7, 20, 2, "U"),
        (7, 30, 3, "U"),
    ],
    3: [(6, 30, 3, "U"), (10, 20, 2, "U"), (12, 20, 2, "U"), (21, 10, 1, "I")],
    4: [(key, 40, 4, "U") for key in (2, 4, 13, 14, 20)],
}
ADOPT = "adopt orders ./orders --from in --key-columns id"


@pytest.fixture
def table(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return f"delta.`{tmp_path}/orders`"


def run(cli, command, code=0):
    result = cli(command)
    assert result.code == code, result
    return result


def merge_by_hand(feed, table, day):
    """Apply a day as the old job does. It takes the first event of each key, and lets late events win."""
    feed.send(day, DAYS[day])
    feed.spark.sql(f"""
        MERGE INTO {table} t USING (
            SELECT id, min_by(if(op = 'M', 0, qty), rev) AS qty, min(rev) AS rev, min_by(op, rev) AS op
            FROM VALUES {", ".join(map(str, DAYS[day]))} AS t(id, qty, rev, op) WHERE op != 'T' GROUP BY id
        ) s ON t.id = s.id
        WHEN MATCHED AND s.op IN ('D', 'X') THEN DELETE
        WHEN MATCHED AND t.rev < 99 THEN UPDATE SET *
        WHEN NOT MATCHED THEN INSERT *""")


@pytest.mark.long
def test_each_kind_of_disagreement_stops_the_switch_until_it_is_accepted(spark, cli, table, tmp_path):
    feed = Folder(spark, tmp_path)
    spark.sql(f"CREATE TABLE {table} (id INT, qty INT, rev INT) USING delta")
    merge_by_hand(feed, table, 1)
    command = f"{ADOPT} --order-by rev --delete-when \"op = 'D'\" --starting-after 1.json"
    run(cli, f"{command} --trial")
    merge_by_hand(feed, table, 2)
    # The edit of order 8 must not hide what the job had written. That of order 10 makes the job skip its next change.
    spark.sql(f"UPDATE {table} SET qty = -1, rev = if(id = 10, 99, rev) WHERE id IN (8, 9, 10, 12, 13)")
    spark.sql(f"INSERT INTO {table} VALUES (30, 10, 1)")
    merge_by_hand(feed, table, 3)
    spark.sql(f"DELETE FROM {table} WHERE id IN (11, 21)")
    feed.send(4, DAYS[4])
    version = read_version(spark, table)

    stopped = json.loads(run(cli, f"{command} --yes --correct --json", code=3).out)
    assert (stopped["error"], stopped["disagreements"]) == ("SOURCE_DIFFERS", {"wrote": 3, "lacks": 2, "skipped": 2})
    assert (stopped["compared"]["mistakes"], stopped["compared"]["pending"]) == (2, 1)
    assert (
        "Manual edits explain 6 keys: see version 6 (DELETE), versions 3 to 4 (UPDATE, INSERT)." in stopped["message"]
    )
    assert "lookup table" in stopped["message"] and "have expired" not in stopped["message"]

    compared = json.loads(run(cli, "compare orders --with ./orders --json", code=3).out)
    assert (compared["mistakes"], compared["unexplained"], compared["pending"]) == (2, 13, 1)
    assert compared["warnings"][0].startswith("The switch will stop because the jobs differ. The old job wrote 3 rows")

    DeltaTable("orders").vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    preview = run(cli, f"{command} --dry-run").out
    assert "The switch will stop" in preview and "versions up to 6 have expired" in preview
    assert not spark.sql(f"DESCRIBE HISTORY {table}").filter(f"version > {version} AND operation = 'MERGE'").count()

    accepted = run(cli, f"{command} --correct --accept-differences")
    assert "up to 1 key of those may lack" in accepted.out
    kept = {1: (0, 2), 3: (10, 1), 8: (-1, 2), 9: (-1, 1), 10: (-1, 99), 12: (20, 2), 30: (10, 1)}
    expected = {**kept, 6: (50, 5), 7: (30, 3), **dict.fromkeys((2, 4, 13, 14), (40, 4))}
    assert read_rows(spark, table) == expected
    feed.send(5, [(1, 50, 5, "U")])
    run(cli, "run --all")
    assert read_rows(spark, table) == {**expected, 1: (50, 5)}


@pytest.mark.long
def test_a_forgotten_mask_stops_the_switch_without_an_ordering_column(spark, cli, table):
    def deliver(day, *keys):
        Path(f"in/{day}.csv").write_text("id,mail,qty\n" + "".join(f"{key},{key}@example.com,{day}\n" for key in keys))
        spark.sql(f"""
            MERGE INTO {table} t USING (SELECT explode(array{keys}) AS id, '***' AS mail, {day} AS qty) s ON t.id = s.id
            WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *""")

    Path("in").mkdir()
    spark.sql(f"CREATE TABLE {table} (id INT, mail STRING, qty INT) USING delta")
    deliver(1, 1, 2)
    command = f"{ADOPT} --order-by none --starting-after 1.csv"
    run(cli, f"{command} --trial")
    deliver(2, 2, 3)
    masked = read_rows(spark, table)

    stopped = run(cli, f"{command} --no-correct", code=3).err
    assert "differ for 2 keys, in mail." in stopped and "mail is *** instead of 2@example.com" in stopped
    assert (read_version(spark, table), read_rows(spark, table)) == (2, masked)

    start_again, accept = re.search(r"with (--.*?) to start again.* add (--\S+),", stopped).groups()
    command += " --select \"id, '***' AS mail, qty\""
    # The earlier records came from the wrong function, so correcting it is not enough.
    run(cli, command, code=3)
    run(cli, f"{command} {accept}")
    assert read_rows(spark, table) == masked
    run(cli, f"{command.replace('1.csv', '2.csv')} {start_again} --yes")
    deliver(3, 1, 4)
    masked = read_rows(spark, table)
    run(cli, command.replace("1.csv", "2.csv"))
    assert read_rows(spark, table) == masked


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "finding"),
    [
        ({"order_by": "rev", "select": "id, -qty AS qty, rev"}, r"differs from the table in qty \(2\), of 2 compared"),
        ({"order_by": "none"}, "has 1 key that the table lacks"),
    ],
    ids=["wrong_value", "missing_filter"],
)
def test_without_a_trial_the_applied_input_stops_the_adoption_until_it_is_accepted(
    spark, lake, table, tmp_path, options, finding
):
    feed = Folder(spark, tmp_path)
    feed.send(1, [(1, 10, 1, "I"), (2, 20, 1, "I"), (3, 30, 1, "T")])
    spark.sql(f"CREATE TABLE {table} USING delta AS FROM VALUES (1, 10, 1), (2, 20, 1) AS t(id, qty, rev)")
    source = {"source": feed.location, "delete_when": "none", "starting_after": "1.json"}
    with pytest.raises(GateFailed, match=finding):
        lake.adopt("orders", "./orders", key_columns="id", **source, **options)
    with pytest.warns(LakelogWarning) as caught:
        adopted = lake.adopt("orders", "./orders", key_columns="id", **source, **options, accept_differences=True)
    (note,) = (note for note in adopted.notes if re.search(finding, note))
    assert any(note in str(warning.message) for warning in caught)
    assert read_rows(spark, table) == {1: (10, 1), 2: (20, 1)}


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"accept_differences": "no"}, "accept_differences is 'no'"),
        ({"accept_differences": True, "source": "./in", "trial": True}, "accept_differences applies to the switch"),
        ({"accept_differences": "no", "source": "./in"}, "accept_differences is 'no'"),
    ],
)
def test_differences_are_accepted_only_with_a_flag_and_not_in_a_trial(lake, table, options, problem):
    Path("in").mkdir()
    with pytest.raises(InvalidRequest, match=problem):
        lake.adopt("orders", "./orders", key_columns="id", **options)
