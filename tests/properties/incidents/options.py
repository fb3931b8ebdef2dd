"""The options that a sequence can turn on, and how they change the rows that a source delivers and readers see.

The model knows a change only by its key, quantity and revision. `Layout` spells those out as the options require, so
that readers see the model's rows only if each option works.
"""

from typing import NamedTuple

HISTORY = "history"
SOFT = "soft-deletes"
TRANSFORM = "transform"
WHERE = "where"
INSERT_ONLY = "insert-only"
QUALITY = "quality"
VECTORS = "deletion-vectors"
PLAIN = "plain-plans"
TWO_COLUMNS = "two-ordering-columns"
COMPOSITE = "composite-key"
OPTIONS = (HISTORY, SOFT, TRANSFORM, WHERE, INSERT_ONLY, QUALITY, VECTORS, PLAIN, TWO_COLUMNS, COMPOSITE)

FLAG = "gone"
SHIFT = 1001
STEPS_PER_REVISION = 1000
# Rows that must not be published have keys of their own, and quantities that end in these digits.
UNWANTED = {WHERE: 97, QUALITY: 98}
CONDITIONS = {option: f"qty % 100 != {digits}" for option, digits in UNWANTED.items()}


class Layout(NamedTuple):
    """The columns under some options.

    | Option | Columns |
    |---|---|
    | `COMPOSITE` | Two keys share each ``id``. The ``region`` of one is NULL. |
    | `TWO_COLUMNS` | A revision is split into ``rev`` and ``step``. Neither orders the changes alone. |
    | `INSERT_ONLY` | ``born`` repeats the quantity, so a row shows the quantity with which it was inserted. |
    | `TRANSFORM` | The source's ids or quantities are shifted, and the function shifts them back. |
    """

    options: frozenset[str] = frozenset()

    @property
    def key_columns(self):
        return list(self.to_key(0))

    @property
    def order_columns(self):
        return ["rev", "step"] if TWO_COLUMNS in self.options else ["rev"]

    def to_key(self, key):
        if COMPOSITE in self.options:
            return {"id": key // 2, "region": "eu" if key % 2 else None}
        return {"id": key}

    def read_key(self, row):
        return 2 * row["id"] + (row["region"] is not None) if COMPOSITE in self.options else row["id"]

    def read_revision(self, version):
        return version["v0"] * STEPS_PER_REVISION + version["v1"] if isinstance(version, dict) else version

    def to_row(self, change):
        """Return a change in the topic's columns."""
        row = {**self.to_key(change.id), "qty": change.qty, "rev": change.rev}
        if TWO_COLUMNS in self.options:
            row["rev"], row["step"] = divmod(change.rev, STEPS_PER_REVISION)
        return row | ({"born": change.qty} if INSERT_ONLY in self.options else {})

    def to_event(self, change, shifted):
        """Return a change as the source has it. ``shifted`` is the column that a transform has to restore."""
        row = self.to_row(change) | {"op": change.op}
        return row | {shifted: row[shifted] + SHIFT} if TRANSFORM in self.options else row


def restore_keys(rows):
    return rows.withColumn("id", rows["id"] - SHIFT)


def restore_quantities(rows):
    return rows.withColumn("qty", rows["qty"] - SHIFT)
