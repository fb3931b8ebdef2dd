"""A replica's history has the times of the commits, or without a slot those of the reads."""

import datetime

import pytest

from lakelog import Lake
from tests.latest.periods import read_both
from tests.sources.databases.replicas import run

pytestmark = pytest.mark.integration


def read_clock():
    return datetime.datetime.now(datetime.UTC)


@pytest.mark.parametrize("slot", ["--slot lakelog", ""])
def test_periods_have_times(spark, postgres, cli, here, slot):
    postgres.execute("CREATE TABLE plans (id int PRIMARY KEY, plan text); INSERT INTO plans VALUES (1, 'a'), (2, 'a')")
    result = run(cli, f"replicate {postgres.url} --user cdc --name shop {slot} --history")
    assert ("first value gets no period" in result.err) == (not slot)
    before = read_clock()
    postgres.execute("UPDATE plans SET plan = 'b' WHERE id = 1")
    between = read_clock()
    postgres.execute("DELETE FROM plans WHERE id = 2")
    after = read_clock()
    run(cli, "run --all")
    rows = {(row["id"], row["plan"]): row for row in read_both(Lake(spark, "./lake").topic("plans"))}
    updated = rows[1, "a"]["_valid_to"]
    deleted = rows[2, "a"]["_valid_to"]
    assert rows[1, "a"]["_valid_from"] < before and rows[1, "b"]["_valid_from"] == updated
    assert before < updated < between < deleted < after if slot else after < updated == deleted
    assert rows[1, "b"]["_timestamp"] > after


def test_a_history_in_the_file_warns_once_without_a_slot(spark, postgres, cli, here):
    postgres.execute("CREATE TABLE plans (id int PRIMARY KEY, plan text); INSERT INTO plans VALUES (1, 'a')")
    (here / "lakelog.toml").write_text(
        f'root = "./lake"\n[databases.shop]\njdbc = "{postgres.url}"\nuser = "cdc"\n'
        'settings = { "publish.history.table" = true }\n'
    )
    assert "first value gets no period" in run(cli, "run --all").err
    assert "first value gets no period" not in run(cli, "run --all").err
    assert "first value gets no period" in run(cli, "apply").err
