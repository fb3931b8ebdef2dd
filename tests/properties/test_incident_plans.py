"""The sequences of `test_incidents` cover what they claim to. They come from the model, so this needs no Spark."""

import itertools
from dataclasses import replace
from random import Random

import pytest

from tests.properties.incidents import operations, sources
from tests.properties.incidents.episode import Episode
from tests.properties.incidents.operations import DAMAGES, OPERATIONS
from tests.properties.incidents.options import OPTIONS
from tests.properties.incidents.sequences import list_legs, plan, plan_every_operation, plan_fixed, plan_leg
from tests.properties.incidents.sources import EXEMPT, EXEMPT_DELIVERIES, EXEMPT_OPTIONS, RETENTION, SOURCES

# What each operation must change in the model. A compaction, a copy and a repair must leave the rows alone.
EFFECTS = {
    "load": lambda before, after: after.rows != before.rows and after.state.loaded > before.state.loaded,
    "pause": lambda before, after: after.rows == before.rows and after.is_paused and after.waiting > before.waiting,
    "archive": lambda before, after: after.rows == before.rows and (after.gone - before.gone) & before.state.loaded,
    "revert": lambda before, after: after.rows != before.rows and after.state.reverted > before.state.reverted,
    "restore": lambda before, after: after.rows != before.rows and before.state.loaded - after.state.loaded,
    "recover": lambda before, after: len(before.state.loaded - after.state.loaded) == 1 and after.state.loaded,
    "undo": lambda before, after: after.rows != before.rows and after.state == before.way_back,
    "replace": lambda before, after: before.state.loaded and not after.waiting and after.timeline == (after.state,),
    "undo_replace": lambda before, after: after.state.loads[0] == before.earlier.state.loads[0] and not after.waiting,
    "copy": lambda before, after: after.rows == before.rows and after.copies > before.copies,
    "compact": lambda before, after: after.rows == before.rows and after.compacted > before.compacted,
    "erase": lambda before, after: len(after.rows) == len(before.rows) - 1,
    "repair": lambda before, after: after.rows == before.rows and before.rows,
    "upgrade": lambda before, after: after == before and before.rows,
}


def list_transitions(planned):
    """List each step with the model before it."""
    return list(zip([planned.start, *(step.model for step in planned.steps)], planned.steps, strict=False))


def list_effective(planned):
    """Return the operations that take effect in a plan."""
    transitions = [(before, step) for before, step in list_transitions(planned) if step.name in EFFECTS]
    return {step.name for before, step in transitions if EFFECTS[step.name](before, step.model)}


def reload(model):
    """Return the rows after a replacement."""
    (replaced,) = operations.replace_topic(model, Random(0))
    return replaced.model.rows


@pytest.mark.parametrize("source", SOURCES, ids=lambda source: source.name)
def test_each_operation_takes_effect_or_is_exempt(source):
    effective = list_effective(plan_every_operation(source))
    exempt = {name for (name, other), reason in EXEMPT.items() if other == source and reason}
    assert effective == OPERATIONS.keys() - exempt
    assert all(hasattr(Episode, name) for name in effective)


@pytest.mark.parametrize("source", [s for s in SOURCES if ("replace", s) not in EXEMPT], ids=lambda source: source.name)
def test_sequence_shows_what_a_replacement_forgets(source):
    """Readers would notice if the repair, the copy or the replacement lost the reverted input or the erased key."""
    (model,) = (before for before, step in list_transitions(plan_every_operation(source)) if step.name == "replace")
    assert reload(replace(model, state=model.state._replace(reverted=frozenset()))) != reload(model)
    # The last batch of a staging table is the reverted one, so the source has nothing else of the erased key.
    if source != sources.STAGING:
        assert reload(replace(model, erased=frozenset())) != reload(model)
    # A table of current rows and a dump have every row.
    if source.keeps != sources.CURRENT_ROWS and source.kind != sources.DUMPS:
        (replaced,) = operations.replace_topic(model, Random(0))
        assert any(
            change.op != "D" for load in replaced.model.state.loads if not load.numbers for change in load.changes
        )


def test_fixed_sequences_share_out_the_operations_and_damages():
    plans = [plan_fixed(source) for source in SOURCES]
    assert set().union(*map(list_effective, plans)) == OPERATIONS.keys() - {"recover", "undo"}
    assert {step.argument for planned in plans for step in planned.steps if step.name == "repair"} == set(DAMAGES)


def test_each_pair_of_options_meets_in_ci():
    dealt = [plan_fixed(source).start.options for source in SOURCES]
    assert [pair for pair in itertools.combinations(OPTIONS, 2) if not any(hand >= set(pair) for hand in dealt)] == []
    # CI also plays several sources without each option.
    assert all(sum(option not in hand for hand in dealt) >= 3 for option in OPTIONS)


@pytest.mark.parametrize("source", SOURCES, ids=lambda source: source.name)
def test_each_source_meets_each_option_or_is_exempt(source):
    plans = [plan_fixed(source, is_dealt=is_dealt) for is_dealt in (True, False)]
    exempt = {option for (option, other), reason in EXEMPT_OPTIONS.items() if other == source and reason}
    assert plans[0].start.options | plans[1].start.options == set(OPTIONS) - exempt


@pytest.mark.parametrize("source", SOURCES, ids=lambda source: source.name)
def test_each_source_gets_the_deliveries_that_change_no_row_or_is_exempt(source):
    """The step ``idle`` makes every such delivery that is not exempt, apart from a retention, and then runs."""
    names = [step.name for step in plan_fixed(source).steps]
    assert "idle" in names
    assert (("archive", "idle") in itertools.pairwise(names)) == ((RETENTION, source) not in EXEMPT_DELIVERIES)


def test_tour_has_every_ordered_pair_of_operations():
    pairs = set()
    for leg in list_legs():
        pairs.update(itertools.pairwise(step.name for step in plan_leg(leg).steps if not step.is_preparation))
    assert pairs >= set(itertools.product(OPERATIONS, repeat=2))
    assert {leg.source for leg in list_legs()} == set(SOURCES) - {sources.DATABASE}


def test_operation_that_would_do_nothing_is_prepared():
    steps = plan(sources.FOLDER, ["copy", "undo"]).steps
    assert [step.name for step in steps] == ["copy", "load", "revert", "undo"]
