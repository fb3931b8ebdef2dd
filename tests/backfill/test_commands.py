"""``backfill`` and ``init --replace`` as users run them, with the advice that they print."""

import json
import tomllib
from pathlib import Path

import pytest

from lakelog.job.entry import run as run_job
from tests.printed import run_printed

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

HASH = "order_id, line_no, sha2(email, 256) AS email"


def read(spark, folder, columns):
    rows = spark.read.format("delta").load(str(folder / "lake/orders/published"))
    return sorted(map(tuple, rows.selectExpr(*columns).collect()))


def deliver(folder, name, *lines):
    (folder / "in").mkdir(exist_ok=True)
    (folder / "in" / name).write_text("\n".join(["order_id,line_no,email", *lines, ""]))


def test_a_replacement_keeps_the_key_the_hash_and_archived_rows(spark, cli, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    deliver(tmp_path, "day1.csv", "1,1,a@x.org", "1,2,a@x.org")
    deliver(tmp_path, "day2.csv", "2,1,b@x.org", "3,1,c@x.org")
    init = ["init", "orders", "./in"]
    assert cli([*init, "--key-columns", "order_id,line_no", "--order-by", "none", "--select", HASH]).code == 0
    assert cli("run --all").code == 0
    before = tomllib.loads(Path("lakelog.toml").read_text())
    (tmp_path / "in/day1.csv").unlink()

    replaced = cli([*init, "--replace", "--yes"])
    assert replaced.code == 0, replaced.err
    assert "Kept 2 records" in replaced.out
    assert tomllib.loads(Path("lakelog.toml").read_text()) == before
    assert read(spark, tmp_path, ["order_id", "length(email)"]) == [(1, 64), (1, 64), (2, 64), (3, 64)]

    stopped = cli([*init, "--replace", "--yes", "--select", "order_id, line_no, md5(email) AS email"])
    assert (stopped.code, "2 rows" in stopped.err) == (4, True), stopped.err
    dropped = run_printed(cli, stopped.err, "--lost-rows drop")
    assert "email: differs in 2 rows" in dropped.out
    assert read(spark, tmp_path, ["order_id", "length(email)"]) == [(2, 32), (3, 32)]

    capsys.readouterr()
    assert run_job("backfill", ["--topic", "orders", "--undo"]) == 0
    assert json.loads(capsys.readouterr().out)["differences"]["added"] == 2
    assert read(spark, tmp_path, ["order_id", "length(email)"]) == [(1, 64), (1, 64), (2, 64), (3, 64)]


def test_python_keeps_the_options_that_a_replacement_leaves_out_and_takes_over_an_orphan(lake, tmp_path):
    deliver(tmp_path, "day1.csv", "1,1,a@x.org", "1,2,a@x.org")
    lake.run(lake.init("orders", tmp_path / "in", key_columns="order_id,line_no", order_by="none", select=HASH))

    config = lake.init("orders", tmp_path / "in", types="line_no STRING", replace=True)
    assert config["topics"]["orders"]["sources"][0]["select"] == HASH
    assert read(lake.spark, tmp_path, ["line_no", "length(email)"]) == [("1", 64), ("2", 64)]
    assert lake.init("orders", tmp_path / "in") == config

    lake.delete_topic("orders")
    lake.init("orders", tmp_path / "in", key_columns="line_no", order_by="none", replace=True)
    assert read(lake.spark, tmp_path, ["line_no", "email"]) == [(1, "a@x.org"), (2, "a@x.org")]


def test_the_advice_of_a_hazard_names_the_users_topic_and_works(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    deliver(tmp_path, "day1.csv", "1,1,a@x.org", "2,1,b@x.org", "3,1,c@x.org")
    file = Path("lakelog.toml")
    file.write_text(
        'root = "./lake"\n[topics.orders]\nkey = "order_id INT"\nvalue = "line_no INT, email STRING"\n'
        'settings = {"publish.table" = true}\nsources = [{directory = "./in", sync = false}]\n'
    )
    assert cli("apply").code == cli("run --all").code == 0
    file.write_text(file.read_text().replace('INT"\nvalue = "line_no INT, ', 'INT, line_no INT"\nvalue = "'))

    for number, advice in ((2, "resume orders --accept"), (3, "topic configure orders")):
        (tmp_path / f"in/day{number}.csv").write_text(f"order_id,line_no\n{number},1\n")
        stopped = cli("backfill orders --dry-run")
        assert (stopped.code, "__backfill" in stopped.err) == (2, False), stopped.err
        run_printed(cli, stopped.err, advice)
    run_printed(cli, stopped.err, "backfill orders")
    assert read(spark, tmp_path, ["order_id", "email"]) == [(1, "a@x.org"), (2, None), (3, None)]
