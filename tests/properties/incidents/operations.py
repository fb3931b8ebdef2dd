"""What each operation does to the model, as the manual describes it.

An operation is a generator of `Outcome`s, one for each argument with which it takes effect, the most telling one last.
It yields nothing if it would do nothing. `Episode` has a method of the same name that performs it.
"""

from collections import Counter
from dataclasses import replace
from typing import Any, NamedTuple

from tests.properties.incidents.deliveries import SHARED_KEYS, deliver
from tests.properties.incidents.model import (
    Change,
    Erasure,
    Load,
    Model,
    State,
    compute_rows,
    find_last_values,
    find_winners,
)
from tests.properties.incidents.sources import CURRENT_ROWS, DUMPS, EVENTS, FILES, LAST_BATCH, UNORDERED

# The tables of which `repair` loses a data file.
DAMAGES = ("silver", "published", "bronze")
# The other shared keys must be enough for a delivery.
MAX_ERASURES = 3
# A row of the adopted table that someone has inserted by hand.
MANUAL_ROW = Change(9, 9, 1, "U")


class Outcome(NamedTuple):
    argument: Any
    model: Model


def set_up(source, random, options=frozenset()):
    """Return a topic after its first run. Reverting the first read of a table would take out the whole table."""
    model = deliver(Model(source, options), random)
    loads = (Load(frozenset(), (MANUAL_ROW,)),) if source.is_adopted else ()
    return _run(replace(model, state=State(loads)), is_first=True)


def _run(model, *, is_first=False):
    waiting = sorted(model.waiting)
    groups = [waiting] if model.source.reverts_runs and waiting else [[number] for number in waiting]
    # Only a folder's first run keeps deliveries apart, and even there copied rows can stand in for a reverted file.
    is_revertible = not is_first or (model.source.keeps == FILES and not model.state.loads)
    added = [Load(frozenset(group), model.list_delivered(group), is_revertible) for group in groups]
    if is_first and model.source.keeps == EVENTS and not model.source.reverts_runs and len(waiting) > 1:
        # The first read of a table cannot tell which change was late, so a soft delete may get the values of one.
        added = [Load(frozenset(waiting), tuple(sorted(model.list_delivered(waiting), key=lambda change: change.rev)))]
    state = State((*model.state.loads, *added), model.state.read.union(waiting), model.state.reverted)
    return replace(model, is_paused=False).publish(state)


def run(model, random):
    """End any pause, and load what is waiting."""
    if model.waiting or model.is_paused:
        yield Outcome(None, _run(model))


def load(model, random):
    """Deliver, end any pause, and run."""
    yield Outcome(None, _run(deliver(model, random)))


def idle(model, random):
    """Let the source deliver what changes no row, and run. See `sources.IDLE_DELIVERIES`."""
    if not (model.waiting or model.is_paused):
        yield Outcome(None, model)


def pause(model, random):
    """Pause, deliver and run. The delivery waits, and the pause lasts until an operation that runs."""
    yield Outcome(None, replace(deliver(model, random), is_paused=True))


def archive(model, random):
    """Let the source lose input that was read: a file, its oldest events, or all earlier versions of its table."""
    read = sorted(model.state.read - model.gone)
    if not read:
        return
    if model.source.keeps == FILES:
        choices = [{number} for number in read if number in model.state.loaded]
    elif model.source.keeps == EVENTS:
        choices = [{read[0]}]
    else:
        choices = [] if model.waiting else [set(read)]
    for numbers in choices:
        yield Outcome(frozenset(numbers), replace(model, gone=model.gone | numbers))


def revert(model, random):
    """Take out a load, and keep the others."""
    for item in model.state.loads:
        if item.is_revertible and len(model.state.loads) > 1:
            yield Outcome(item.numbers, replace(model.publish(model.state.revert(item.numbers)), way_back=model.state))


def restore(model, random):
    """Go to another point of the timeline. It may be ahead of this state, or have a load that was reverted since."""
    for index, state in enumerate(model.timeline):
        if model.can_continue_from(state) and (restored := _restore(model, state)).rows != model.rows:
            yield Outcome(index, restored)


def _restore(model, state):
    # Reverted input stays out, unless the restored state has its rows.
    state = state.revert(model.state.reverted - state.loaded)
    return replace(model.publish(state), way_back=model.state)


def recover(model, random):
    """Restore to before a bad delivery, follow the printed commands, and run. Only that delivery is lost."""
    loads = model.state.loads
    for index in reversed(range(len(model.timeline) - 1)[-2:]):
        before, after = model.timeline[index : index + 2]
        bad = after.loaded - before.loaded
        has_only_loads_since = before.reverted == model.state.reverted and loads[: len(after.loads)] == after.loads
        if len(bad) == 1 and has_only_loads_since and after.loads[:-1] == before.loads:
            yield Outcome((index, bad), replace(_run(replace(model, state=model.state.revert(bad))), way_back=None))


def undo(model, random):
    """Run the command that the last restore, revert or undo has printed."""
    if model.way_back and model.can_continue_from(model.way_back):
        undone = replace(model.publish(model.way_back), way_back=model.state)
        if undone.rows != model.rows:
            yield Outcome(None, undone)


def replace_topic(model, random):
    """Repeat ``init`` with ``--replace``, which copies the rows that no source has, and loads the others again.

    Reverted input stays out, and a pause stays.
    """
    source = model.source
    reverted = model.state.reverted
    gone = model.gone
    if source.keeps == CURRENT_ROWS:
        # The table has the result of all versions, and only the files of a reverted one tell its changes apart.
        reverted -= gone
        readable = model.numbers
    else:
        readable = {max(model.numbers)} if source.keeps == LAST_BATCH else model.numbers - gone

    from_source = set(model.list_delivered(readable))
    winners = find_winners(source.kind, model.list_changes(model.state)).values()
    lost = [] if source.kind == DUMPS else [change for change in winners if change not in from_source]
    if model.is_soft:
        flagged = _list_lost_flagged(model, from_source)
        lost = [*flagged, *(change for change in lost if change not in flagged)]
    if leading := list_leading_loads(model):
        lost = [change for item in leading for change in item.changes]
    loads = (Load(frozenset(), tuple(lost)),) if lost else ()
    if not loads and not readable - reverted:
        return
    state = State(loads, (model.numbers - readable) | reverted, reverted)
    replaced = _run(replace(model, state=state, gone=gone - readable, compacted=frozenset()), is_first=True)
    if loads and not leading and source.kind == UNORDERED:
        # A copied row beats the input that had been loaded before, and loses to the input that was waiting.
        again = [item for item in replaced.state.loads[1:] if item.numbers <= model.state.read]
        ordered = (*again, *loads, *(item for item in replaced.state.loads[1:] if item not in again))
        replaced = replaced.publish(replaced.state._replace(loads=ordered))
    earlier = replace(model, earlier=None)
    yield Outcome(None, replace(replaced, is_paused=model.is_paused, earlier=earlier).forget_past())


def undo_replace(model, random):
    """Run ``backfill --undo``. The earlier topic loads what it lacks, and the reverts, erasures and a pause stay."""
    earlier = model.earlier
    if earlier is None or not model.gone <= earlier.state.read:
        return
    state = earlier.state.revert(model.state.reverted)
    undone = _run(replace(model, state=state, gone=model.gone | earlier.gone, compacted=earlier.compacted))
    yield Outcome(None, replace(undone, is_paused=model.is_paused, earlier=None).forget_past())


def list_leading_loads(model):
    """List the loads of a folder's lost files if they precede all others. A backfill copies all their records."""
    loads = model.state.loads
    lost = tuple(item for item in loads if item.numbers <= model.gone)
    is_leading = lost == loads[: len(lost)] and not model.copies
    return lost if is_leading and model.source.keeps == FILES and model.source.kind != DUMPS else ()


def _list_lost_flagged(model, from_source):
    """List the upsert and the delete of each flagged row that a replacement keeps.

    Files are not read for that, so a folder keeps all such rows as soon as any may be lost.
    """
    source = model.source
    changes = model.list_changes(model.state)
    winners = find_winners(source.kind, changes)
    pairs = [
        (row, winners[key]) for key, row in find_last_values(source.kind, changes).items() if winners[key].op == "D"
    ]
    if source.keeps == FILES:
        is_whole = all(load.numbers and not load.numbers & model.gone for load in model.state.loads)
        pairs = [] if is_whole and source.kind != DUMPS else pairs
    elif source.keeps != CURRENT_ROWS:
        pairs = [pair for pair in pairs if not from_source.issuperset(pair)]
    return [change for pair in pairs for change in pair]


def copy(model, random):
    """Rename the topic: copy it with its published table, point the project at the copy, and delete the original.

    A pause stays with the original.
    """
    yield Outcome(None, replace(model.seal_loads(), copies=model.copies + 1, is_paused=False, earlier=None))


def compact(model, random):
    """Compact the whole log, if a load since the last compaction shares a key with another."""
    loads = model.state.loads
    counts = Counter(change.id for item in loads for change in item.changes if change not in model.erased)
    if any(counts[change.id] > 1 for item in loads if item.numbers - model.compacted for change in item.changes):
        yield Outcome(None, replace(model, compacted=model.state.loaded))


def erase(model, random):
    """Erase a published key, also from the input that waits. The source still has the last choices."""
    if len(model.erasures) == MAX_ERASURES:
        return
    kind = model.source.kind
    spared = {erasure.key for erasure in model.erasures}
    in_source = dict(compute_rows(kind, model.list_delivered(model.state.loaded - model.gone)))
    published = {row[0] for row in model.rows}

    def rate(row):
        return row.op == "D", row.id in in_source

    for row in sorted(find_winners(kind, model.shown).values(), key=rate):
        if row.id in published and row.id in SHARED_KEYS and row.id not in spared:
            erased = model.erased.union(change for change in model.list_delivered(model.numbers) if change.id == row.id)
            erasures = (*model.erasures, Erasure(row.id, row.rev, len(model.deliveries)))
            yield Outcome(row.id, replace(model, erased=erased, erasures=erasures))


def repair(model, random):
    """Lose a data file of one table, and repair the topic from the other two."""
    silver, published, bronze = DAMAGES
    yield Outcome(silver, model.forget_past())
    yield Outcome(published, model)
    yield Outcome(bronze, model.seal_loads())


def upgrade(model, random):
    """Mark the lake as one of format 2, and upgrade it. Nothing may change, or load again."""
    yield Outcome(None, model)


OPERATIONS = {
    "load": load,
    "pause": pause,
    "archive": archive,
    "revert": revert,
    "restore": restore,
    "recover": recover,
    "undo": undo,
    "replace": replace_topic,
    "undo_replace": undo_replace,
    "copy": copy,
    "compact": compact,
    "erase": erase,
    "repair": repair,
    "upgrade": upgrade,
}
