"""How the self-test reports failures, without Spark."""

import json
from unittest.mock import MagicMock

import pytest

from lakelog import NotFound, NotReady
from lakelog.erasure.receipt import RESTRICTED_REMEDY
from lakelog.job import entry
from lakelog.job.commands.self_test import FIRST_ROWS, SelfTest, Skipped, run_self_test
from lakelog.model.config import SETTINGS
from lakelog.model.results import Holder
from lakelog.project.settings import Settings
from lakelog.storage.catalog import Restriction, skip_if_restricted
from lakelog.storage.errors import translate_errors


@pytest.fixture
def broken_lake(monkeypatch):
    """A lake on a cluster whose operations all return wrong results."""
    lake = MagicMock(root="main.sales")
    lake.spark.conf.get.return_value = "yarn"
    monkeypatch.setattr(Settings, "open_lake", lambda self: lake)
    monkeypatch.setattr("lakelog.storage.table_properties.read", lambda spark, table: None)
    return lake


def test_wrong_result_skips_only_dependent_steps(broken_lake):
    broken_lake.create_topic.return_value.append.return_value.offsets = {0: (0, 3)}

    checks = {check.name: check for check in run_self_test(broken_lake)}

    assert [name for name, check in checks.items() if check.state == "fail"] == ["conditions", "consume", "merge"]
    assert checks["merge"].found.startswith("AssertionError: expected 3, but got ")
    assert (checks["snapshot"].state, checks["snapshot"].found) == ("skip", "needs merge")
    broken_lake.delete_topic.assert_called_once_with(*broken_lake.create_topic.call_args.args)


def test_scratch_topic_inherits_only_platform_settings(broken_lake):
    list(run_self_test(broken_lake))
    overridden = broken_lake.create_topic.call_args.kwargs["settings"]
    assert set(SETTINGS) - set(overridden) == {"deletion.vectors", "scratch.directory", "merge.plan"}


@pytest.mark.parametrize(
    ("message", "summary"),
    [
        (
            "[DELTA_UNSUPPORTED_CATALOG_MANAGED_TABLE_OPERATION] VACUUM is blocked",
            "^the catalog does not allow VACUUM from this Spark$",
        ),
        ("[COLUMN_MASKS_FEATURE_NOT_SUPPORTED]", "^a has a row filter or a column mask"),
    ],
)
def test_restricted_maintenance_gives_each_reason_once(broken_lake, message, summary):
    skipped = []
    for table in ("a", "b"):
        with skip_if_restricted(skipped), translate_errors(table):
            raise RuntimeError(message)
    test = SelfTest(broken_lake, None)
    test.topic = MagicMock()
    test.topic.maintain().skipped = skipped
    with pytest.raises(Skipped, match=summary):
        test.maintain()


def test_restricted_erasure_is_skipped(broken_lake):
    test = SelfTest(broken_lake, None)
    test.topic = topic = MagicMock()
    topic.read().filter().count.return_value = 0
    topic.latest().collect.return_value = [{"id": key, "name": FIRST_ROWS[key]} for key in (1, 3)]
    topic.erase().held = [
        Holder("old files of a: not searched", None, None, "Wait."),
        *[
            Holder(Restriction(f"files of {table}: {reason}", reason), None, None, RESTRICTED_REMEDY)
            for table, reason in (("a", "no X"), ("b", "no X"), ("b", "no Y"))
        ],
    ]
    with pytest.raises(Skipped, match="^the key left query results, but not the files: no X; no Y$"):
        test.erase()


def test_interrupted_test_removes_its_topic(broken_lake):
    broken_lake.create_topic.return_value.append.side_effect = KeyboardInterrupt
    with pytest.raises(KeyboardInterrupt):
        list(run_self_test(broken_lake))
    broken_lake.delete_topic.assert_called_once()


def test_failed_removal_names_the_topic(broken_lake):
    broken_lake.delete_topic.side_effect = OSError("denied")

    *_, removal = run_self_test(broken_lake)

    assert (removal.state, removal.found) == ("fail", "OSError: denied")
    assert f"lakelog topic delete {broken_lake.create_topic.call_args.args[0]}" in removal.todo


def test_job_prints_the_report_and_fails(broken_lake, capsys):
    broken_lake.create_topic.side_effect = NotReady("No permission.")
    broken_lake.delete_topic.side_effect = NotFound("Not a lake.")

    with pytest.raises(entry.JobFailed, match=r"SELF_TEST_FAILED \(exit code 2\): The self-test failed for: create\."):
        entry.main(["doctor", "--self-test", "--root", "main.sales"])

    report = json.loads(capsys.readouterr().out)
    assert (report["ok"], report["checks"][0]["found"]) == (False, "NOT_READY: No permission.")


def test_command_on_a_platform_needs_no_local_java(broken_lake, cli, monkeypatch):
    monkeypatch.setenv("DATABRICKS_RUNTIME_VERSION", "18.0")
    monkeypatch.setenv("JAVA_HOME", "/missing")

    result = cli("doctor --self-test --debug --root main.sales")

    assert result.code == 2
    assert "ok    create" in result.out and "FAIL  append" in result.out and "skip  merge" in result.out
    assert "Traceback" in result.err


@pytest.mark.long
@pytest.mark.java
def test_command_rejects_unusable_arguments(cli, tmp_path):
    (tmp_path / "notes.txt").touch()
    assert "not tried: fix root first" in cli(f"doctor --self-test --root {tmp_path}").out
    assert "FAIL  self-test    No lake root is set" in cli("doctor --self-test").out
    assert "--files-dir requires --self-test" in cli("doctor --files-dir samples").err
