"""The steps whose cost may grow with the table, although the changes are few and go to the newest keys.

The growth tests fail for any other step that grows, and for a step here that no longer does. The sizing guide has the
same table.
"""

from typing import NamedTuple


class GrowingStep(NamedTuple):
    """A step as the guide names it, the counts of rows that grow, and why."""

    title: str
    counts: tuple[str, ...]
    reason: str


# By the name of a run's step in ``test_growth.py``, or of a case in ``test_lookup_growth.py``.
GROWING_STEPS = {
    "dump": GrowingStep(
        "A dump, or a comparison with a whole table",
        ("read", "shuffled"),
        "Only a comparison of all keys finds those that the dump lacks.",
    ),
    "snapshot_end": GrowingStep(
        "The end of a Debezium snapshot",
        ("read", "shuffled"),
        "Only a comparison of all keys finds those that the snapshot lacks.",
    ),
    "truncate": GrowingStep(
        "A `TRUNCATE` event",
        ("read", "shuffled", "written"),
        "It deletes every key.",
    ),
    "late_partial_update": GrowingStep(
        "A partial update that arrives late",
        ("read",),
        "The check needs all records of its key, and the log has no file statistics for keys.",
    ),
    "revived_key": GrowingStep(
        "A record that follows a delete without a version",
        ("read",),
        "The deleted row's version is only in the log.",
    ),
    "rekeyed_changes": GrowingStep(
        "Change events for a topic whose key is not that of the messages",
        ("read",),
        "The earlier changes of the same transaction may be anywhere in the log.",
    ),
    "dms_unknown_key": GrowingStep(
        "An update from AWS DMS of a key that the topic lacks",
        ("read",),
        "The log tells whether the topic has had a full load, and so should have every key.",
    ),
    "deletes_beside_other_keys": GrowingStep(
        "A series of deletes in a Delta source without `removed_rows`, if its rows are more or fewer than the keys",
        ("read", "shuffled"),
        "If any key repeats, the table has events, and trimming it must not delete keys.",
    ),
    "computed_key": GrowingStep(
        "A delete in a Delta source whose key is computed in `select`",
        ("read",),
        "Any other row of the source may have the same key.",
    ),
    "due_clean": GrowingStep(
        "A clean of the first load's segment",
        ("read", "written"),
        "The cleaner rewrites whole segments. A run postpones that until it reclaims enough, or the lag is reached.",
    ),
    "history": GrowingStep(
        "The publish of a history table",
        ("read",),
        "It reads the changed keys' earlier records from the log.",
    ),
}
