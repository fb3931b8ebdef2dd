"""The sequences of `test_incidents`, for topics with soft deletes. The model also predicts each flagged row."""

import contextlib

import pytest

from tests.properties.incidents import sources
from tests.properties.incidents.options import SOFT
from tests.properties.incidents.sequences import EVERY_OPERATION, plan
from tests.properties.test_incidents import build_case

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
# ``revert:frozenset({1})`` takes out a load that is not the last, so that later deletes may carry its values.
MIDDLE = "revert:frozenset({1})"
SEQUENCES = {
    sources.FOLDER: f"load load compact {MIDDLE} undo erase archive replace",
    sources.ARRIVALS: "load load restore repair:silver copy",
    sources.DUMP_FOLDER: f"load load {MIDDLE} archive replace",
    sources.DELTA_EVENTS: f"load load {MIDDLE} repair:bronze archive replace",
    sources.DELTA_ROWS: "load load replace",
    sources.ADOPTED: "load load repair:published",
    sources.KAFKA: f"load load {MIDDLE} archive replace",
    sources.DATABASE: "load load",
}


def plan_soft(source, names):
    """Plan with the first seed for which the sequence flags a row, and a revert changes what a delete carries."""
    for seed in range(1000):
        with contextlib.suppress(AssertionError):
            planned = plan(source, names.split(), seed=seed, chosen=[SOFT])
            if is_telling(planned):
                return planned
    raise AssertionError(f"No seed suits {names}.")


def is_telling(planned):
    before = planned.start
    for step in planned.steps:
        old, new = ({key: qty for key, qty, is_gone in model.rows if is_gone} for model in (before, step.model))
        if step.name == "revert" and not any(new.get(key, qty) != qty for key, qty in old.items()):
            return False
        if step.name not in ("load", "pause", "run") and not old:
            return False
        before = step.model
    return any(is_gone for _, _, is_gone in before.rows)


@pytest.mark.parametrize("source", SEQUENCES, ids=lambda source: source.name)
def test_each_sequence_has_flagged_rows(source):
    assert plan_soft(source, SEQUENCES[source]).steps[-1].model.rows


@pytest.mark.long
@pytest.mark.parametrize("source", [build_case(source, source, source.name) for source in SEQUENCES])
def test_short_sequence(play, source):
    play(plan_soft(source, SEQUENCES[source]))


@pytest.mark.soak
@pytest.mark.parametrize("source", [sources.FOLDER, sources.DUMP_FOLDER], ids=lambda source: source.name)
def test_every_operation(play, source):
    play(plan(source, EVERY_OPERATION.split(), chosen=[SOFT]))
