"""The rows that no source has any more reach the new topic's quarantine, also through kills and changed types."""

from pathlib import Path

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog.api.operations.recovery.expired_input import check_removals
from lakelog.log.stored_rows import LedgerRow
from lakelog.maintenance import create, delete
from lakelog.model.results import RemovedInput
from lakelog.recovery.restore.removed_inputs import Removal
from tests.job.incidents import INIT, deliver
from tests.job.kills import Killed, die_after
from tests.printed import run_printed
from tests.sources.databases.replicas import read_rows, run, run_json


@pytest.mark.long
def test_rows_survive_kills_and_a_second_replacement(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    deliver("d1.csv", "1,10", "2,many", "3,30")
    deliver("d2.csv", "3,31")
    run(cli, f"{INIT} --types 'amount STRING'")
    run(cli, "run --all")
    Path("in/d1.csv").unlink()
    assert "No source can deliver 2 rows again" in run(cli, f"{INIT} --replace --dry-run").err
    assert not Path("lake/orders/quarantine").exists()

    unchanged = f"{INIT} --replace --yes --types 'amount STRING'"
    for owner, step in [(delete, "begin"), (delete, "remove"), (create, "complete")]:
        with monkeypatch.context() as patch, pytest.raises(Killed):
            patch.setattr(owner, step, die_after(getattr(owner, step), 0))
            cli(unchanged)
    run(cli, unchanged)

    said = run(cli, f"{INIT} --replace --yes --types 'amount INT'").err
    assert "keeps 2 records from an earlier replacement" in said
    assert "1 row of a replaced topic did not fit" in said
    assert "many" in run_printed(cli, said, "quarantine list", json=True).out
    run_printed(cli, said, "quarantine requeue")
    run(cli, "run --all")
    assert read_rows("orders") == [(1, 10), (3, 31)]

    said = run(cli, unchanged).err
    assert "No source can deliver 1 row again" in said
    assert "appended directly or requeued: 1 record" in said
    assert "many" in run_printed(cli, said, "quarantine list", json=True).out


@pytest.mark.long
def test_vacuumed_versions_of_a_shared_table_are_counted(spark, cli, tmp_path, monkeypatch):
    def append(key, rev, entity="order"):
        row = {"id": [key], "rev": pyarrow.array([rev], "int64"), "entity": [entity]}
        write_deltalake("bronze", pyarrow.table(row), mode="append")

    monkeypatch.chdir(tmp_path)
    init = (
        "init orders ./bronze --key-columns id --order-by rev --delete-when none --yes --where \"entity = 'order'\""
        " --source-option removed_rows=ignore --source-option starting_version=0"
    )
    append(1, 1)
    run(cli, init)
    run(cli, "run --all")
    append(2, 1)
    append(3, 1)
    run(cli, "run --all")
    preview = run_json(cli, "restore orders --to 1 --dry-run")
    assert [item["name"] for item in preview["reloading"]] == ["version 1", "version 2"]
    assert preview["keep_out"][1].endswith("bronze@v1")

    # Neither another entity's row nor a row without a version stands in for a trimmed one.
    DeltaTable("bronze").delete("id < 3")
    DeltaTable("bronze").vacuum(0, dry_run=False, enforce_retention_duration=False)
    append(1, 2, "customer")
    append(2, None)
    said = run(cli, f"{init} --replace --dry-run").err
    assert "No source can deliver 2 rows again" in said
    assert "may no longer have all versions from 0 on" in said


def test_restore_names_an_undeclared_source_as_unchecked():
    def remove(source, position):
        entry = LedgerRow(16, 0, 0, source, 0, {"source": source, "more": position})
        return Removal(RemovedInput("input", source, source, 1), is_lost=False, entry=entry)

    removals = [
        remove("kafka orders", {"to": {"0": 5}}),
        remove("jdbc shop", {"layout": []}),
        remove("directory in", {}),
    ]
    assert check_removals(None, removals, sources=[]) == (removals, ["kafka orders"])
