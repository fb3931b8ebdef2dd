"""The recovery check for an interrupted upgrade of the project that release 0.10.0 wrote."""

from __future__ import annotations

from pathlib import Path

import pytest

from lakelog import InvalidConfig, Lake
from lakelog.model.results import Upgraded
from tests.compatibility.test_release_8d7f0c85 import MEMBER_RULES, MEMBERS, UPGRADED_AT, name_rules
from tests.properties.incidents.operators import read_rows
from tests.races.operations.state import Operation


def locate_config(lake: Lake) -> Path:
    """Return the file of the project that a lake belongs to."""
    return Path(lake.root).with_name("lakelog.toml")


def upgrade_project(lake: Lake) -> Upgraded:
    """Upgrade a lake with its project's file."""
    return Lake(lake.spark, lake.root, clock=lambda: UPGRADED_AT).upgrade(locate_config(lake))


def is_project_upgraded(operation: Operation, lake: Lake, other_first: bool, begun: bool) -> None:
    """No run starts before a call has listed all rules and ended. The next run then loads only the waiting file."""
    del begun
    lake = Lake(lake.spark, lake.root, clock=lambda: UPGRADED_AT)
    config = locate_config(lake)
    # Only the run that was resumed can have ended before the kill.
    if lake.upgrade(config, dry_run=True).rules:
        if other_first:
            with pytest.raises(InvalidConfig, match="has format 2"):
                lake.run(config, topic="members")
        assert name_rules(operation.call(lake).rules["members"]) == MEMBER_RULES
    assert operation.call(lake).done == []
    (run,) = lake.run(config, topic="members")
    published = sorted((row["id"], row["plan"], row["gone"]) for row in read_rows(f"{lake.root}/members/published"))
    assert (run.counts["appended"], published) == (1, [*MEMBERS, (4, "basic", False)])
