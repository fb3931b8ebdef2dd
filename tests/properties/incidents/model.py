"""What readers should see: the result of the deliveries that are in effect, as if no other had arrived.

This module shares no code with lakelog. The model keeps the published changes, including superseded ones and deletes,
and derives `Model.rows` from them. Another table for readers, such as a history, is another function of those changes.
"""

from dataclasses import dataclass, replace
from typing import NamedTuple

from tests.properties.incidents.options import SOFT
from tests.properties.incidents.sources import DUMPS, FILES, ORDERED, Source


class Change(NamedTuple):
    id: int
    qty: int
    rev: int
    op: str


class Load(NamedTuple):
    """Changes that are in effect.

    Attributes:
        numbers: The deliveries that they came from. Adopted rows and those that a backfill has copied have none.
        is_revertible: False if the topic cannot tell them from others, as after a copy.
    """

    numbers: frozenset[int]
    changes: tuple[Change, ...]
    is_revertible: bool = False


class State(NamedTuple):
    """What a restore returns to: the loads in their order, the deliveries that count as read, and the reverted ones."""

    loads: tuple[Load, ...] = ()
    read: frozenset[int] = frozenset()
    reverted: frozenset[int] = frozenset()

    @property
    def loaded(self):
        return frozenset(number for load in self.loads for number in load.numbers)

    def revert(self, numbers):
        loads = tuple(load for load in self.loads if not load.numbers & numbers)
        return State(loads, self.read | numbers, self.reverted | numbers)


class Erasure(NamedTuple):
    """An erased key, the revision of its published row, and the number of the next delivery."""

    key: int
    rev: int
    next_delivery: int


@dataclass(frozen=True)
class Model:
    """A source, its topic and the published table.

    Attributes:
        options: The topic's options. Only soft deletes change `rows`.
        deliveries: The changes of each delivery. Its position is its number.
        gone: The deliveries that were archived, trimmed or vacuumed.
        shown: The changes that have been published.
        erased: The changes that no table may have.
        erasures: The erased keys.
        timeline: The states that a restore can name, oldest first.
        way_back: The state to which the undo of the last restore or revert leads.
        compacted: The deliveries that were in effect at the last compaction.
        copies: How often the topic was copied to a new name.
        earlier: The model before the last replacement, for as long as that can be undone.
    """

    source: Source
    options: frozenset[str] = frozenset()
    deliveries: tuple[tuple[Change, ...], ...] = ()
    gone: frozenset[int] = frozenset()
    state: State = State()
    shown: tuple[Change, ...] = ()
    erased: frozenset[Change] = frozenset()
    erasures: tuple[Erasure, ...] = ()
    timeline: tuple[State, ...] = ()
    way_back: State | None = None
    compacted: frozenset[int] = frozenset()
    copies: int = 0
    is_paused: bool = False
    earlier: "Model | None" = None

    @property
    def is_soft(self):
        return SOFT in self.options

    @property
    def rows(self):
        """The published table."""
        changes = [change for change in self.shown if change not in self.erased]
        return (compute_soft_rows if self.is_soft else compute_rows)(self.source.kind, changes)

    @property
    def numbers(self):
        return frozenset(range(len(self.deliveries)))

    @property
    def waiting(self):
        """The deliveries that the next run loads."""
        return self.numbers - self.gone - self.state.read

    def list_delivered(self, numbers):
        """List the changes of some deliveries in the order of their arrival."""
        return tuple(change for number in sorted(numbers) for change in self.deliveries[number])

    def list_changes(self, state):
        """List the changes of a state in the order of their arrival. A dump replaces all before it."""
        if self.source.kind == DUMPS and self.is_soft:
            return tuple(change for change in spell_out_deletes(state.loads) if change not in self.erased)
        loads = state.loads[-1:] if self.source.kind == DUMPS else state.loads
        return tuple(change for load in loads for change in load.changes if change not in self.erased)

    def can_continue_from(self, state):
        """Return whether a run can follow a state. A folder skips a missing file, but other sources stop at a gap."""
        return self.source.keeps == FILES or self.gone <= state.read

    def publish(self, state):
        """Enter a state, and show it to readers."""
        entered = replace(self, state=state, shown=self.list_changes(state))
        if entered.rows == self.rows and self.timeline:
            return entered
        return replace(entered, timeline=(*self.timeline, state))

    def forget_past(self):
        """Lose the earlier versions of the latest table."""
        return replace(self, timeline=(self.state,), way_back=None)

    def seal_loads(self):
        """Lose the boundaries of the loads, and with them the past."""
        loads = tuple(load._replace(is_revertible=False) for load in self.state.loads)
        return replace(self, state=self.state._replace(loads=loads)).forget_past()


def find_winners(kind, changes):
    """Return the latest change of each key, which may be a delete."""
    ranked = sorted(changes, key=lambda change: change.rev) if kind == ORDERED else changes
    return {change.id: change for change in ranked}


def spell_out_deletes(dumps):
    """Yield the changes of all dumps, with a delete for each key that one of them lacks."""
    live = set()
    for dump in dumps:
        yield from dump.changes
        if dump.numbers:
            yield from (Change(key, 0, 0, "D") for key in sorted(live - {change.id for change in dump.changes}))
        live = {key for key, change in find_winners(DUMPS, dump.changes).items() if change.op != "D"}


def find_last_values(kind, changes):
    """Return each key's last upsert that was not late when it arrived. A soft delete keeps its values."""
    winners = {}
    upserts = {}
    for change in changes:
        if kind != ORDERED or change.rev >= winners.get(change.id, change).rev:
            winners[change.id] = change
            if change.op != "D":
                upserts[change.id] = change
    return upserts


def compute_inserted(model, loads):
    """Map each published key to the quantity with which it was inserted. A soft delete does not end a row."""
    kind = model.source.kind
    changes = spell_out_deletes(loads) if kind == DUMPS else (change for load in loads for change in load.changes)
    revisions = {}
    inserted = {}
    for change in changes:
        if change in model.erased or (kind == ORDERED and change.rev < revisions.get(change.id, 0)):
            continue
        revisions[change.id] = change.rev
        if change.op != "D":
            inserted.setdefault(change.id, change.qty)
        elif not model.is_soft:
            inserted.pop(change.id, None)
    return inserted


def compute_soft_rows(kind, changes):
    """Return the key, the quantity and the flag of each row, sorted."""
    winners = find_winners(kind, changes)
    return sorted((key, change.qty, winners[key].op == "D") for key, change in find_last_values(kind, changes).items())


def compute_rows(kind, changes):
    """Return the sorted pairs of key and quantity."""
    return sorted((change.id, change.qty) for change in find_winners(kind, changes).values() if change.op != "D")
