"""A revert or restore ends by auditing and publishing, in a command, a job and Python."""

from __future__ import annotations

import json

import pytest

from lakelog.errors import GateFailed
from lakelog.job import entry
from tests.publishing.tables import create_published, put, read_published

pytestmark = pytest.mark.long
GOOD = [(1, "a"), (2, "b"), (3, "c"), (4, "d")]


def publish_bad_load(lake):
    """Return the topic, whose version 1 has the `GOOD` rows, and the id of the load after them."""
    customers = create_published(lake)
    put(customers, k1="wrong", k2=None, k5="wrong")
    customers.publish()
    return customers, customers.loads()[0].id


def test_the_revert_command_publishes_unless_told_not_to(lake, cli):
    customers, load = publish_bad_load(lake)
    command = ["revert", "customers", load, "--root", lake.root, "--yes"]
    assert "follows at the next run" in cli([*command, "--no-publish"]).err
    assert (1, "wrong") in read_published(customers)
    # A scheduler repeats a command that was killed between the revert and the publish.
    repeated = cli(command)
    assert (repeated.code, read_published(customers)) == (0, GOOD)
    assert repeated.out.endswith("1 inserted, 1 updated, 1 deleted\n")


def test_the_job_that_restores_a_lake_publishes(lake, capsys):
    customers, _ = publish_bad_load(lake)
    customers.snapshot("before", at=1)
    assert entry.run("restore", ["--root", lake.root, "--all", "--to", "before"]) == 0
    (report,) = json.loads(capsys.readouterr().out)["restored"]
    assert (report["published"]["deleted"], report["publish_error"], read_published(customers)) == (1, None, GOOD)


def test_a_lake_is_restored_and_published_in_python(lake):
    customers, _ = publish_bad_load(lake)
    customers.snapshot("before", at=1)
    (restored,) = lake.restore("before")
    assert (restored.published.deleted, read_published(customers)) == (1, GOOD)


@pytest.mark.required
def test_python_publishes_and_a_repeated_restore_is_skipped_everywhere(lake, cli, capsys):
    customers, _ = publish_bad_load(lake)
    first = customers.restore(1)
    assert (first.repeated, read_published(customers)) == (False, GOOD)
    arguments = ["--root", lake.root, "--to", "1"]
    assert "already at" in cli(["restore", "customers", *arguments, "--yes"]).out
    assert entry.run("restore", ["--topic", "customers", *arguments]) == 0
    assert json.loads(capsys.readouterr().out)["repeated"]
    again = customers.restore(1)
    assert (again.repeated, again.epoch, again.undo) == (True, first.epoch, None)

    # The progress does not show a change by hand, which a restore must still undo.
    lake.spark.sql(f"DELETE FROM {customers.silver.sql()} WHERE key.id = 1")
    assert not customers.restore(1).repeated
    assert (customers.latest().count(), read_published(customers)) == (len(GOOD), GOOD)
    assert customers.restore(1).repeated


def test_a_failed_audit_holds_the_publish_back_and_the_change_stands(lake, tmp_path, cli, capsys):
    customers, load = publish_bad_load(lake)
    rule = {"type": "expect_rows_to_satisfy", "kwargs": {"name": "not_b", "expression": "email != 'b'"}}
    (tmp_path / "suites" / "customers").mkdir(parents=True)
    suite = {"name": "table", "expectations": [{**rule, "description": "No b"}]}
    (tmp_path / "suites" / "customers" / "table.json").write_text(json.dumps(suite))
    customers.configure({"quality.suites": str(tmp_path / "suites")})

    assert entry.run("revert", ["--root", lake.root, "--topic", "customers", "--load", load]) == 3
    report = json.loads(capsys.readouterr().out)
    assert (report["added"], report["published"], report["publish_error"]["error"]) == (1, None, "GATE_FAILED")
    restored = cli(["restore", "customers", "--to", "1", "--root", lake.root, "--yes"])
    assert (restored.code, restored.out.startswith("customers: restored to")) == (3, True)
    assert "its published table still has the earlier rows" in restored.err
    with pytest.raises(GateFailed, match="still has the earlier rows") as failed:
        customers.restore(1)
    assert failed.value.details["change"]["version"] == 1
    assert (1, "wrong") in read_published(customers)
