"""Plan sequences from the model alone: a short and a complete one for each source, and a tour of all pairs."""

import itertools
import operator
from random import Random
from typing import Any, NamedTuple

from tests.properties.incidents import operations, sources
from tests.properties.incidents.model import Model, compute_inserted
from tests.properties.incidents.operations import DAMAGES, OPERATIONS
from tests.properties.incidents.options import (
    COMPOSITE,
    HISTORY,
    INSERT_ONLY,
    OPTIONS,
    PLAIN,
    QUALITY,
    SOFT,
    TRANSFORM,
    TWO_COLUMNS,
    VECTORS,
    WHERE,
)
from tests.properties.incidents.sources import EXEMPT, EXEMPT_OPTIONS, SOURCES, Source

# The erasure and the revert come before the repair, the copy and the replacement, which must all remember them.
EVERY_OPERATION = "load load archive compact recover erase pause load upgrade restore undo revert repair copy replace"
# The undo of the replacement must keep what has happened since.
AFTER_REPLACEMENT = "load erase undo_replace"
# What CI plays. Its time is short, so the sources share the operations out. ``recover`` and ``undo`` each take as long
# as a whole sequence, and are left to the longer ones. ``repair:silver`` names the argument.
FIXED = {
    sources.FOLDER: "load archive idle erase replace",
    sources.ARRIVALS: "load archive idle compact upgrade restore",
    sources.DUMP_FOLDER: "load archive idle load revert repair:published pause",
    sources.DELTA_EVENTS: "load revert copy replace archive idle",
    sources.DELTA_ROWS: "idle load revert replace",
    sources.STAGING: "load idle replace load undo_replace",
    sources.TRANSFORM: "load archive idle revert",
    sources.ADOPTED: "load repair:bronze replace archive idle",
    sources.KAFKA: "load archive idle revert replace",
    sources.DATABASE: "load idle repair:silver load",
}
# The options with which CI plays those. Each pair of options meets here. The long tier plays each sequence again, with
# the other options that its source allows.
DEALT = {
    sources.FOLDER: {HISTORY, TRANSFORM, INSERT_ONLY, PLAIN, TWO_COLUMNS},
    sources.ARRIVALS: {SOFT, WHERE, PLAIN},
    sources.DUMP_FOLDER: {HISTORY, SOFT, INSERT_ONLY, QUALITY, VECTORS, COMPOSITE},
    sources.DELTA_EVENTS: {HISTORY, WHERE, COMPOSITE},
    sources.DELTA_ROWS: {QUALITY, PLAIN, COMPOSITE},
    sources.STAGING: {WHERE, INSERT_ONLY, COMPOSITE},
    sources.TRANSFORM: {TRANSFORM, WHERE, QUALITY, VECTORS, TWO_COLUMNS, COMPOSITE},
    sources.ADOPTED: {WHERE, TWO_COLUMNS, COMPOSITE},
    sources.KAFKA: {SOFT, TRANSFORM, TWO_COLUMNS},
    sources.DATABASE: {WHERE, VECTORS, PLAIN},
}
# The steps that may come before an operation that would otherwise do nothing, in the order of preference.
PREPARATIONS = ("run", "load", "revert", "restore", "replace")
PAIRS_PER_LEG = 9
MAX_DRAWS = 100
STEPS = {**OPERATIONS, "run": operations.run, "idle": operations.idle}


class Step(NamedTuple):
    """An operation with its argument, and the model after it."""

    name: str
    argument: Any
    model: Model
    is_preparation: bool = False


class Plan(NamedTuple):
    """The model after the setup, and the steps. The last is a run, unless that would do nothing."""

    start: Model
    steps: list[Step]

    @property
    def source(self):
        return self.start.source


class Leg(NamedTuple):
    """A part of the tour. Its first operation is the last of the leg before."""

    number: int
    source: Source
    names: list[str]


def plan(source, names, *, seed=None, chosen=(), draw=0):
    """Plan the operations in this order, and prepare those that would do nothing.

    Args:
        seed: With a seed, chance picks the arguments. Otherwise each operation takes its most telling one.
        chosen: The options. The source that stands for transforms always has that one.
        draw: Without a seed, this decides what the source delivers.
    """
    random = Random(draw if seed is None else seed)
    chosen = frozenset([*chosen, TRANSFORM] if source == sources.TRANSFORM else chosen)
    choose = operator.itemgetter(-1) if seed is None else random.choice
    start = model = operations.set_up(source, random, chosen)
    steps = []
    for name in names:
        steps += _plan_operation(model, name, random, choose)
        model = steps[-1].model
    return Plan(start, [*steps, *(Step("run", *outcome) for outcome in operations.run(model, random))])


def _plan_operation(model, name, random, choose):
    """Return the shortest preparation after which an operation takes effect, and the operation."""
    allowed = [step for step in PREPARATIONS if (step, model.source) not in EXEMPT]
    for length in range(4):
        for preparation in itertools.product(allowed, repeat=length):
            if steps := _try_steps(model, [*preparation, name], random, choose):
                return [*(step._replace(is_preparation=True) for step in steps[:-1]), steps[-1]]
    raise AssertionError(f"{name} cannot take effect for {model}")


def _try_steps(model, names, random, choose):
    steps = []
    for text in names:
        name, _, argument = text.partition(":")
        outcomes = [item for item in STEPS[name](model, random) if argument in ("", str(item.argument))]
        if not outcomes:
            return None
        steps.append(Step(name, *choose(outcomes)))
        model = steps[-1].model
    return steps


def plan_fixed(source, *, is_dealt=True):
    """Plan a source's short sequence with its options in `DEALT`, or else with all others that it allows."""
    allowed = {option for option in OPTIONS if (option, source) not in EXEMPT_OPTIONS}
    chosen = DEALT[source] if is_dealt else allowed - DEALT[source]
    plans = (plan(source, FIXED[source].split(), chosen=chosen, draw=draw) for draw in range(MAX_DRAWS))
    return next(filter(shows_options, plans))


def shows_options(planned):
    """Return whether readers would notice if soft deletes or insert-only columns did nothing."""
    models = [step.model for step in planned.steps]
    first = next(step.model for step in planned.steps if step.name == "load")
    inserted = compute_inserted(first, first.state.loads)
    has_kept_value = any(inserted[key] != qty for key, qty, *_ in first.rows)
    has_flagged_row = first.is_soft and any(is_gone for model in models for _, _, is_gone in model.rows)
    return (has_kept_value or INSERT_ONLY not in first.options) and (has_flagged_row or not first.is_soft)


def plan_every_operation(source, *, without=(), chosen=()):
    """Plan all operations that apply to a source. The sources take turns with the table to damage."""
    damage = DAMAGES[SOURCES.index(source) % len(DAMAGES)]
    names = [
        name
        for name in f"{EVERY_OPERATION} {AFTER_REPLACEMENT}".split()
        if (name, source) not in EXEMPT and name not in without
    ]
    return plan(source, [f"repair:{damage}" if name == "repair" else name for name in names], chosen=chosen)


def build_tour(names):
    """Return a sequence in which each name directly follows each name exactly once: an Euler tour of all pairs."""
    random = Random(0)
    unused = {name: random.sample(names, len(names)) for name in names}
    path = [names[0]]
    tour = []
    while path:
        if unused[path[-1]]:
            path.append(unused[path[-1]].pop())
        else:
            tour.append(path.pop())
    return tour[::-1]


def list_legs():
    """Cut the tour into legs, and deal them to the sources for which every operation applies."""
    tour = build_tour(list(OPERATIONS))
    sources = itertools.cycle(source for source in SOURCES if all((name, source) not in EXEMPT for name in OPERATIONS))
    starts = range(0, len(tour) - 1, PAIRS_PER_LEG)
    return [Leg(number, next(sources), tour[start : start + PAIRS_PER_LEG + 1]) for number, start in enumerate(starts)]


def plan_leg(leg, *, chosen=()):
    """Plan a leg after two loads, which give its first operations something to work on."""
    return plan(leg.source, ["load", "load", *leg.names], seed=leg.number, chosen=chosen)
