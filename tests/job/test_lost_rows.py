"""The rows that no source has any more reach the new topic's quarantine, also through kills and changed types."""

from pathlib import Path

import pytest

from lakelog.api.expired_input import check_removals
from lakelog.log.stored_rows import LedgerRow
from lakelog.maintenance import create, delete
from lakelog.model.results import RemovedInput
from lakelog.snapshots.removed_inputs import Removal
from tests.databases.replicas import read_rows, run
from tests.job.incidents import INIT, deliver
from tests.job.kills import Killed, die_after
from tests.printed import run_printed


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
    assert "do not fit 1 row" in said
    assert "many" in run_printed(cli, said, "quarantine list", json=True).out
    run_printed(cli, said, "quarantine requeue")
    run(cli, "run --all")
    assert read_rows("orders") == [(1, 10), (3, 31)]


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
