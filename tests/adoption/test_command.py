"""``adopt --from`` on the command line: the trial, the confirmation, and a switch that is interrupted."""

import json
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from lakelog.adoption import switch
from tests.adoption.shop import read_rows, read_version
from tests.printed import run_printed
from tests.races.processes import build_environment

pytestmark = pytest.mark.classic("The CLI starts its own session")
ADOPT = "adopt orders ./orders --from in --key-columns id --order-by rev --delete-when \"op = 'D'\""
KILLED_BEFORE_PUBLISHING = """
import os, signal, sys
from lakelog.adoption import switch
from lakelog.cli.main import main
switch.publish_over = lambda *arguments, **options: os.killpg(0, signal.SIGKILL)
main(sys.argv[1:])
"""


class Killed(BaseException):
    """Ends a command where no handler cleans up."""


@pytest.fixture(autouse=True)
def table(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    deliver(1, "1,10,1,I", "2,20,1,I", "3,30,1,I", "4,40,1,I")
    return f"delta.`{tmp_path}/orders`"


def deliver(number, *lines):
    Path(f"in/{number}.csv").write_text("id,qty,rev,op,agent\n" + "".join(f"{line},web\n" for line in lines))


def run(cli, command):
    result = cli(command)
    assert result.code == 0, result
    return result


@pytest.fixture
def trial(spark, cli, table):
    """A trial in which the old job got orders 1 and 2 wrong, someone removed 3 and added 9, and 4 is pending."""
    spark.sql(f"CREATE TABLE {table} USING delta AS SELECT id, id * 10 AS qty, 1 AS rev, 'a' AS own FROM range(1, 5)")
    started = run(cli, f"{ADOPT} --trial --ignore-columns own")
    assert read_version(spark, table) == 0
    deliver(2, "1,15,5,U", "2,,5,D", "1,13,3,U", "2,23,3,U", "5,50,5,I")
    deliver(3, "4,46,6,U")
    spark.sql(
        f"INSERT OVERWRITE {table} VALUES (1, 13, 3, 'a'), (2, 23, 3, 'b'), (3, 30, 1, 'a'), (4, 40, 1, 'c'),"
        " (5, 50, 5, 'b')"
    )
    spark.sql(f"DELETE FROM {table} WHERE id = 3")
    spark.sql(f"INSERT INTO {table} VALUES (9, 90, 1, 'x')")
    return started


KEPT = {4: (46, 6, "c"), 5: (50, 5, "b"), 9: (90, 1, "x")}


@pytest.mark.long
def test_switch_asks_before_it_corrects_and_can_keep_the_mistakes(spark, cli, table, trial):
    assert "The table lacks the source's agent" in trial.out
    configuration = Path("lakelog.toml").read_text()
    stopped = cli(ADOPT)
    assert stopped.code == 2
    assert "has the late rev 3" in stopped.err and "--no-correct" in stopped.err
    assert read_version(spark, table) == 3

    result = json.loads(run(cli, f"{ADOPT} --no-correct --json").out)
    assert (result["corrected"], result["kept"], result["applied"]) == (0, 4, 1)
    assert read_rows(spark, table) == {1: (13, 3, "a"), 2: (23, 3, "b"), **KEPT}
    assert Path("lakelog.toml").read_text() == configuration
    assert not Path("lake/orders/published").exists()


@pytest.mark.long
def test_interrupted_switch_resumes_and_a_running_job_stops_it(spark, cli, table, trial):
    def die(*arguments, **options):
        raise Killed

    def write_meanwhile(context):
        spark.sql(f"UPDATE {table} SET qty = 91 WHERE id = 9")

    assert "would adopt" in run(cli, f"{ADOPT} --dry-run").out
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(switch, "require_audit", write_meanwhile)
        assert "another writer changed" in cli(f"{ADOPT} --yes").err
    assert read_version(spark, table) == 4

    publish_over = switch.publish_over
    for step, replacement in [
        ("publish_over", lambda *arguments, **options: die(publish_over(*arguments, **options))),
        ("drop_trial_table", die),
    ]:
        with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
            patch.setattr(switch, step, replacement)
            cli(f"{ADOPT} --yes")
        run(cli, "run --all")
        assert read_rows(spark, table) == {1: (15, 5, "a"), **KEPT, 9: (91, 1, "x")}, step
    switched = run(cli, ADOPT)
    assert not Path("lake/orders/published").exists()
    run(cli, "verify orders")
    assert "publishes to" in cli(f"{ADOPT} --trial").err

    # The old job takes over again, and gains two columns, before a second switch.
    run_printed(cli, switched.out, "topic configure")
    spark.sql(f"ALTER TABLE {table} ADD COLUMNS (agent STRING, memo STRING)")
    spark.sql(f"UPDATE {table} SET agent = 'old', memo = 'm'")
    deliver(4, "5,57,7,U")
    run(cli, ADOPT)
    rows = read_rows(spark, table)
    assert (rows[1], rows[5]) == ((15, 5, "a", "old", "m"), (57, 7, "b", "web", "m"))
    Path("in/5.csv").write_text("id,qty,rev,op,agent\n5,58,8,U,\n")
    stopped = cli("run --all")
    assert "lacks memo, for which every row of the adopted table has a value" in stopped.err
    run_printed(cli, stopped.err, "keep.columns")
    run(cli, "run --all")
    assert read_rows(spark, table)[5] == (58, 8, "b", None, "m")


@pytest.mark.integration
@pytest.mark.long
def test_killed_switch_leaves_the_table_as_it_was_and_can_be_repeated(spark, cli, table, trial):
    command = [sys.executable, "-c", KILLED_BEFORE_PUBLISHING, *shlex.split(ADOPT), "--yes"]
    killed = subprocess.run(command, env=build_environment(), start_new_session=True, capture_output=True, text=True)
    assert killed.returncode == -signal.SIGKILL, killed.stderr
    assert read_version(spark, table) == 3

    run(cli, f"{ADOPT} --yes")
    assert read_rows(spark, table) == {1: (15, 5, "a"), **KEPT}
    run(cli, "run --all")
    assert read_rows(spark, table) == {1: (15, 5, "a"), **KEPT}


@pytest.mark.long
def test_table_without_the_ordering_column_needs_the_position(spark, cli, table):
    command = f"{ADOPT} --select '*, string(current_timestamp()) AS stamp'"
    spark.sql(f"CREATE TABLE {table} USING delta AS SELECT id, id * 10 AS qty, 'old' AS stamp FROM range(1, 5)")
    run(cli, f"{command} --dry-run")
    assert not Path("lake").exists()
    position = re.search("`(--starting-after [^`]+)`", cli(command).err)[1]
    assert not Path("lakelog.toml").exists() and not Path("lake/orders").exists()
    run(cli, f"{command} {position}")
    assert read_version(spark, table) == 1

    run(cli, f"{command} {position} --trial --replace --yes")
    deliver(2, "1,9,0,U", "2,22,2,U")
    spark.sql(f"UPDATE {table} SET qty = element_at(array(9, 22, 33, 40), int(id))")
    deliver(3, "4,44,2,U")
    run(cli, f"{command} --correct")
    rows = {key: (qty, stamp == "old") for key, (qty, stamp) in read_rows(spark, table).items()}
    assert rows == {1: (10, True), 2: (22, True), 3: (33, True), 4: (44, False)}


@pytest.mark.long
def test_trial_of_change_messages_keeps_edits_under_their_positions(spark, cli, table):
    def send(number, *rows):
        source = {"connector": "postgresql", "db": "shop", "schema": "public", "table": "orders", "lsn": number}
        images = [{"id": key, "qty": qty, "step": number} for key, qty in rows]
        values = [{"op": "u", "before": None, "after": image, "source": source} for image in images]
        lines = [json.dumps({"key": {"id": value["after"]["id"]}, "value": value}) for value in values]
        Path(f"cdc/{number}.json").write_text("\n".join(lines) + "\n")

    Path("cdc").mkdir()
    send(1, (1, 10), (2, 20), (3, 30))
    spark.sql(f"CREATE TABLE {table} USING delta AS SELECT id, id * 10 AS qty, 1 AS step, 'a' AS own FROM range(1, 4)")
    command = "adopt orders ./orders --from cdc --decode debezium --key-columns id --starting-after 1.json"
    command += " --set keep.columns=qty --ignore-columns own"
    run(cli, f"{command} --trial")
    send(2, (1, 11), (2, 21), (3, 31))
    spark.sql(f"INSERT OVERWRITE {table} VALUES (1, 11, 2, 'b'), (2, 21, 2, 'a'), (3, 31, 2, 'a')")
    spark.sql(f"UPDATE {table} SET qty = 99 WHERE id = 2")
    spark.sql(f"DELETE FROM {table} WHERE id = 3")
    run(cli, command)
    send(3, (1, 12))
    run(cli, "run --all")
    assert read_rows(spark, table) == {1: (12, 3, "b"), 2: (99, 2, "a")}


@pytest.mark.parametrize("option", ["--trial", "--no-correct", "--delete-when x", "--starting-version 0"])
def test_options_of_a_source_need_from(cli, option):
    result = cli(f"adopt orders ./orders --key-columns id {option}")
    assert result.code == 2
    assert "requires a source" in result.err
