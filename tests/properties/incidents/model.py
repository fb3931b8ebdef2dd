"""What the published table should hold: the result of the deliveries that are in effect, as if no other had arrived."""

from typing import NamedTuple

ORDERED = "ordered"
UNORDERED = "unordered"
DUMPS = "dumps"
CHANGES_PER_DELIVERY = 3


class Change(NamedTuple):
    id: int
    qty: int
    rev: int
    op: str


class State(NamedTuple):
    """The numbers of the deliveries that are in effect, and of those that runs must skip."""

    loaded: frozenset = frozenset()
    reverted: frozenset = frozenset()

    def load(self, available):
        return State(self.loaded | (available - self.reverted), self.reverted)

    def revert(self, numbers):
        return State(self.loaded - numbers, self.reverted | numbers)


def draw_delivery(random, kind, number):
    """Draw the rows of a delivery. They often touch the keys of the others."""
    if kind == DUMPS:
        # With two values, a dump often agrees with the one before it, and the log then has no record for the key.
        return [Change(key, random.choice((10, 20)), 0, "U") for key in random.sample(range(7), 5)]
    keys = random.sample(range(5), CHANGES_PER_DELIVERY)
    # The first delivery shows `init` a delete. Revisions are unique, and often lower than earlier ones.
    operations = random.choices("UUUD", k=len(keys)) if number else "UUD"
    return [
        Change(key, 100 * number + key, 1000 * (number + random.randrange(4)) + number, operation)
        for key, operation in zip(keys, operations, strict=True)
    ]


def compute_rows(kind, deliveries, state):
    """Return the sorted pairs of key and quantity."""
    numbers = sorted(state.loaded)
    if kind == DUMPS:
        numbers = numbers[-1:]
    changes = [change for number in numbers for change in deliveries[number]]
    if kind == ORDERED:
        changes.sort(key=lambda change: change.rev)
    winners = {change.id: change for change in changes}
    return sorted((change.id, change.qty) for change in winners.values() if change.op != "D")
