"""Dry runs of repair and requeue write nothing, and ``verify`` reports snapshots that a restore would reject."""

import pytest
from deltalake import DeltaTable

from lakelog import Conflict, Damaged, NotFound
from lakelog.api.binding.access import get_context
from lakelog.cli.console.output import print_repaired
from lakelog.maintenance import configure, maintain
from lakelog.snapshots import time_travel
from tests.tables import read_versions

pytestmark = pytest.mark.long


def test_vacuumed_snapshot_is_reported(lake, monkeypatch, capsys, tmp_path):
    topic = lake.create_topic("parts", key="INT", value="STRING")
    for name in ("old", "new"):
        topic.append([{"key": 1, "value": name}])
        topic.snapshot(name, keep="90 days")
    assert time_travel.describe_lost_snapshots(get_context(topic).log) == []
    DeltaTable(topic.silver.path).vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)
    verified = topic.verify()
    (warning,) = verified.warnings
    assert verified.ok and "The snapshot old is lost: its files were removed" in warning
    for dry_run in (True, False):
        repaired = topic.repair(dry_run=dry_run)
        assert (repaired.problems, repaired.warnings) == ([], [warning])
    capsys.readouterr()
    print_repaired(repaired)
    assert capsys.readouterr() == ("parts: nothing to repair, nothing was changed\n", f"Warning: {warning}\n")
    with pytest.raises(NotFound, match="old cannot be restored: .* by VACUUM. Nothing was changed") as error:
        topic.restore("old")
    assert error.value.name == "SNAPSHOT_NOT_FOUND"
    for call in (
        lambda: topic.latest("old"),
        lambda: topic.diff("old", "new"),
        lambda: topic.truncate("old"),
        lambda: topic.export(tmp_path / "export", snapshot="old"),
    ):
        with pytest.raises(NotFound, match="were removed, for example by VACUUM"):
            call()
    with pytest.raises(Damaged, match=r"snapshot old has missing .*delete_snapshot.* by VACUUM\.$"):
        topic.erase(1)
    with monkeypatch.context() as patch:
        # Both snapshots have outlived the table's retention.
        patch.setattr(maintain, "read_commit_ages", lambda spark, table: dict.fromkeys(range(10), 10**12))
        assert maintain.promote(get_context(topic).log, now=lake.clock()) == ["new"]
    # As on remote storage, where individual files are not checked.
    monkeypatch.setattr(time_travel, "resolve_local_path", lambda spark, path: None)
    assert time_travel.describe_lost_snapshots(get_context(topic).log) == [warning]
    topic.delete_snapshot("old")
    assert time_travel.describe_lost_snapshots(get_context(topic).log) == []


def test_repair_dry_run_predicts_the_repair(lake, cli):
    topic = lake.create_topic("parts", key="INT", value="STRING")
    topic.append([{"key": key, "value": "a"} for key in (1, 2, 3)])
    topic.merge()
    lake.spark.sql(f"DELETE FROM {topic.silver.sql()} WHERE key = 1")
    result = cli(["repair", "parts", "--dry-run", "--root", lake.root])
    assert result.out.endswith("nothing was changed. A repair would:\n  rebuild the latest table from the log\n")
    lake.spark.sql(f"DELETE FROM {topic.bronze.sql()} WHERE key = 2")
    versions = read_versions(lake.root, "parts")
    preview = topic.repair(dry_run=True)
    assert read_versions(lake.root, "parts") == versions
    repaired = topic.repair()
    assert (preview.problems, preview.epoch, preview.version) == (repaired.problems, repaired.epoch, None)
    assert preview.done[0] == "start " + repaired.done[0].replace(" begins", "")


def test_requeue_dry_run_skips_erased_keys_and_finishes_nothing(lake, monkeypatch):
    topic = lake.create_topic("parts", key="STRING", value="INT")
    topic.append([{"key": key, "value": 1} for key in "ab"])
    topic.restore(0)
    # The erasure is registered, but its key is still in the quarantine.
    monkeypatch.setattr("lakelog.erasure.erase._erase_from_other_tables", lambda *args, **options: None)
    topic.erase("a")
    assert (topic.quarantined().count(), topic.requeue(dry_run=True).records) == (2, 1)

    with monkeypatch.context() as patch:
        patch.setattr(configure, "complete_type_change", lambda *args, **options: None)
        topic.configure(value="BIGINT")
    versions = read_versions(lake.root, "parts")
    with pytest.raises(Conflict, match="configure"):
        topic.requeue(dry_run=True)
    assert topic.repair(dry_run=True).done[0] == "finish the pending operation configure"
    assert read_versions(lake.root, "parts") == versions
