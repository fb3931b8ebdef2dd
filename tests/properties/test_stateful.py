"""Random sequences of operations give what the documentation promises. See `tests.properties.stateful`."""

import pytest

from tests.properties.stateful.runner import run_episode


def test_short_episode(spark, tmp_path):
    operations = ("append_natively", "append_conditionally", "update_partially", "sync", "retry", "merge")
    run_episode(spark, tmp_path, seed=35, steps=10, keys=60, only=operations, skip=("verify", "quarantine"))


@pytest.mark.long
@pytest.mark.parametrize("seed", [3, 4])
def test_concurrent_runs_on_tables_of_every_size(spark, tmp_path, seed):
    """Each run follows another change. The tables count as tiny, small, large, and then tiny again."""
    operations = ("restore", "revert", "erase", "clean", "add_column", "update_partially")
    run_episode(spark, tmp_path, seed, steps=15, keys=24, runs=2, only=operations)


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(8))
def test_episode(spark, tmp_path, seed):
    """The seeds cover the four ordering rules, with and without deletion vectors."""
    run_episode(spark, tmp_path, seed, steps=125, keys=24, cheap=5)
