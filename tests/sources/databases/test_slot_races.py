"""Another process comes between two steps of a run that reads a replication slot."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from lakelog import Lake
from lakelog.sources.databases.slot_feed import SlotReader
from lakelog.sources.jdbc import slot_loading
from tests.interleaving import run_before_first_call
from tests.sources.databases.replicas import read_rows, run

pytestmark = pytest.mark.long


def run_elsewhere(action):
    """Call a function outside the context of the current run."""
    with ThreadPoolExecutor(1) as pool:
        pool.submit(action).result()


@pytest.mark.integration
def test_no_change_is_lost_to_another_run_or_a_restore(spark, postgres, cli, here, monkeypatch):
    postgres.execute("CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1)")
    run(cli, f"replicate {postgres.url} --user cdc --name shop --slot lakelog")
    lake = Lake(spark, "./lake")
    first = lake.topic("items").status().silver_version

    # The other run reads past the log end that this run has seen. That must not count as a slot to start over with.
    def overtake():
        postgres.execute("INSERT INTO items VALUES (2)")
        run_elsewhere(lake.run)
        patch.setattr(SlotReader, "_update_entries", lambda *_: pytest.fail("The overtaken run opened the slot."))

    with monkeypatch.context() as patch:
        run_before_first_call(patch, SlotReader, "_check_server", overtake)
        assert "another process is reading the slot" in run(cli, "run --all", 75).err
    assert read_rows("items") == [(1,), (2,)]

    # The restore removes row 2, which the slot has given up. Appending row 3 would move the topic's position past it.
    def restore():
        lake.topic("items").restore(first, publish=False)

    postgres.execute("INSERT INTO items VALUES (3)")
    run_before_first_call(monkeypatch, slot_loading, "append_changes", lambda: run_elsewhere(restore))
    assert "another process loaded or restored the topic" in run(cli, "run --all", 75).err
    run(cli, "run --all")
    assert read_rows("items") == [(1,), (2,), (3,)]
