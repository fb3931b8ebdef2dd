"""Draw deliveries for a drop folder, some of them faulty, together with what the sender means by each. Needs no Spark.

A sender's table maps an id to its quantity and revision. A correct delivery must load. A faulty one is valid input that
gives other rows than the sender's, so the run must stop, and the operator then corrects the file or accepts it.
"""

from random import Random
from typing import NamedTuple

from tests.properties.incidents.sources import DUMPS, ORDERED

# The source skips cancellations.
WHERE = "op != 'C'"
FIRST_KEYS = {ORDERED: 8, DUMPS: 50}


class Delivery(NamedTuple):
    """A file, and the quantities by id that readers should see afterwards.

    Attributes:
        hazard: The name of the file's fault, if it has one.
        correction: The text that replaces the faulty file. None means that the operator accepts it.
    """

    name: str
    text: str
    rows: dict
    hazard: str = ""
    correction: str | None = None


class Sender:
    """Each method that returns a `Delivery` changes the table, and exports the change."""

    def __init__(self, kind, random):
        self.kind = kind
        self.random = random
        self.table = {}
        self.revision = 0
        self.next_key = 1
        self.last_text = ""

    def start(self):
        return self._send("start", [self._insert() for _ in range(FIRST_KEYS[self.kind])])

    def _insert(self):
        self.next_key += 1
        return self._update(self.next_key - 1)

    def _update(self, key=None):
        key = key or self._choose()
        self.revision += 1
        self.table[key] = {"id": key, "rev": self.revision, "op": "U", "qty": self.random.randrange(100, 999)}
        return self.table[key]

    def _delete(self):
        row = self._update()
        del self.table[row["id"]]
        return {**row, "op": "D"}

    def _choose(self):
        return self.random.choice([key for key, row in self.table.items() if row["qty"]])

    def _format(self, changes, without=""):
        columns = ["id", "qty"] if self.kind == DUMPS else ["id", "rev", "op", "qty"]
        columns = [name for name in columns if name != without]
        rows = self.table.values() if self.kind == DUMPS else changes
        lines = [",".join("" if row[name] is None else str(row[name]) for name in columns) for row in rows]
        return "".join(f"{line}\n" for line in [",".join(columns), *lines])

    def _send(self, name, changes, *, text=None, hazard="", is_accepted=False):
        correct = self._format(changes)
        self.last_text = correct if hazard else text or correct
        rows = {key: row["qty"] for key, row in self.table.items()}
        return Delivery(name, text or correct, rows, hazard, None if is_accepted or not hazard else correct)

    # ---- correct input ----

    def changes(self):
        """A dump shrinks by 2%."""
        return self._send("changes", [self._update(), self._delete()])

    def resend(self):
        return self._send("resend", [], text=self.last_text)

    def equal_tie(self):
        return self._send("equal_tie", [self._update()] * 2)

    def late_row(self):
        """An old row loses, so it does not matter that it lacks a column."""
        old = {**self.table[self._choose()], "rev": 0}
        return self._send("late_row", [old], text=self._format([old], without="qty"))

    def new_keys_without_column(self):
        row = self._insert()
        row["qty"] = None
        return self._send("new_keys_without_column", [row], text=self._format([row], without="qty"))

    def skipped_new_key(self):
        row = {**self._insert(), "op": "C"}
        del self.table[row["id"]]
        return self._send("skipped_new_key", [row, self._update()])

    # ---- faults ----

    def lost_column(self):
        changes = [self._update()]
        return self._send("lost_column", changes, text=self._format(changes, without="qty"), hazard="missing_columns")

    def accepted_lost_column(self):
        row = self._update()
        row["qty"] = None
        text = self._format([row], without="qty")
        return self._send("accepted_lost_column", [row], text=text, hazard="missing_columns", is_accepted=True)

    def lost_order(self):
        changes = [self._update()]
        return self._send("lost_order", changes, text=self._format(changes, without="rev"), hazard="missing_order")

    def empty_order(self):
        row = self._update()
        return self._send("empty_order", [row], text=self._format([{**row, "rev": None}]), hazard="empty_order")

    def misspelled_delete(self):
        row = self._delete()
        return self._send("misspelled_delete", [row], text=self._format([{**row, "op": "d"}]), hazard="missed_delete")

    def cancellation(self):
        row = self._delete()
        text = self._format([{**row, "op": "C"}])
        return self._send("cancellation", [row], text=text, hazard="skipped_update")

    def cut_dump(self):
        self._update()
        lines = self._format([]).splitlines()
        return self._send("cut_dump", [], text="\n".join(lines[:40])[:-1], hazard="cut_file")


CORRECT = {
    ORDERED: ["changes", "resend", "equal_tie", "late_row", "new_keys_without_column", "skipped_new_key"],
    DUMPS: ["changes", "resend"],
}
FAULTS = {
    ORDERED: ["lost_column", "accepted_lost_column", "lost_order", "empty_order", "misspelled_delete", "cancellation"],
    DUMPS: ["lost_column", "cut_dump"],
}


def draw_deliveries(kind, share, shares):
    """Return the first delivery, and then one of ``shares`` parts of all others, in a seeded order."""
    random = Random(share)
    names = [*CORRECT[kind][share::shares], *FAULTS[kind][share::shares]]
    sender = Sender(kind, random)
    return [sender.start(), *(getattr(sender, name)() for name in random.sample(names, len(names)))]
