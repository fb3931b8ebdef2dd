"""Kill snapshots, restores, reverts, cleans, erasures, offset commits, transfers and publishes at every step."""

import pytest


@pytest.mark.parametrize(
    "sample",
    [
        pytest.param(False, marks=pytest.mark.soak),
        pytest.param(True, marks=[pytest.mark.integration, pytest.mark.long]),
    ],
)
@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("group", ["snapshots", "reverts", "dumps", "readers", "cleaning", "publishing"])
def test_operations_killed_at_every_step(kill_and_recover, group, sample):
    """Either the operation has no effect, or the next write finishes it."""
    assert kill_and_recover(group) == []
