"""The promises that every kind of source keeps, as stories that are judged by the published table.

A story checks several promises, because each run takes seconds. `EXEMPT` says which promises cannot apply to a source.
"""

from tests.properties.incidents.model import Change, compute_rows
from tests.properties.incidents.sources import ORDERED

SOURCES = FOLDER, EVENTS, ROWS, KAFKA, DATABASE = "folder", "delta-events", "delta-rows", "kafka", "postgresql"
PROMISES = (
    "Setup",
    "Late and repeated changes",
    "Deletes",
    "New column",
    "Bad record",
    "Backlog",
    "Retention",
    "Pause",
    "Revert",
    "Restore",
    "Backfill",
    "Erasure",
)
# The manual's table has the same cells and reasons.
EXEMPT = {
    ("Late and repeated changes", ROWS): "it has one row for each key",
    ("Late and repeated changes", DATABASE): "it has one row for each key",
    ("Bad record", DATABASE): "the database enforces the key and the types",
    ("Backlog", ROWS): "each update or delete is compared with its own version",
    ("Retention", DATABASE): "a removed row is a delete",
    ("Revert", DATABASE): "the next comparison copies the database again",
    ("Backfill", DATABASE): "a run follows a change of type by itself",
}


class Contract:
    """Plays the stories for one source. A change is written ``(id, rev)``, or ``(id, rev, "D")`` for a delete."""

    def __init__(self, source, feed, operator):
        self.source = source
        self.feed = feed
        self.operator = operator
        self.has_events = source not in (ROWS, DATABASE)
        self.deliveries = []
        self.reverted = set()
        self.erased = set()

    def play_loading(self):
        """Set up beside a bad record, load a backlog after a pause, and load it again after an erasure."""
        self._deliver((1, 10), (2, 10), (3, 10), (4, 10), (5, 10, "D"))
        if self._applies("Bad record"):
            self.feed.deliver_bad_record()
        first = self._set_up(settings={"quality.on.failure": "quarantine"})
        if self._applies("Bad record"):
            assert self.operator.count_quarantined() == 1

        self.operator.pause()
        self._deliver((1, 30), (2, 30, "D"), (4, 30))
        # Keys 1, 2 and 5 are late, and the next delivery repeats the first one.
        self._deliver((1, 20), (2, 20), (5, 5), (6, 20))
        if self._applies("Late and repeated changes"):
            self._send(self.deliveries[0])
        self.operator.run()
        self._expect("Pause", deliveries=1)

        loads = len(self.operator.topic.loads())
        self.operator.resume()
        self._run("Late and repeated changes, and deletes")
        if self._applies("Backlog"):
            assert len(self.operator.topic.loads()) == loads + 1

        self.operator.erase(4)
        self.erased.add(4)
        self._expect("Erasure")
        restored = self.operator.restore(first)
        assert restored["reloading"] and not restored["lost"]
        assert "could not be asked" not in " ".join(restored["warnings"])
        assert bool(restored["accept"]) == (self.source != DATABASE)
        if restored["accept"]:
            self.operator.release(restored["accept"])
        self._expect("Restore", deliveries=1)

        self._deliver((3, 40), note="new")
        self.operator.run()
        assert [row for row in self.operator.read_published("note") if row[1]] == [(3, "new")]
        self._expect("The run after a restore")

    def play_recovery(self):
        """Restore to before a bad load and a good one that have both expired, follow the advice, and start over."""
        self._deliver((1, 10), (2, 10), (3, 10), (4, 10), (5, 10, "D"))
        first = self._set_up()
        self._deliver((1, 20), (6, 20))
        self._run("The bad load")
        self._deliver((2, 30), (3, 30, "D"))
        self._run("The good load")
        self.feed.expire(self.deliveries)
        self._deliver((4, 40), (3, 15), (7, 40))

        restored = self.operator.restore(first)
        assert ([item["records"] for item in restored["lost"]], restored["reloading"]) == ([2, 2], [])
        self._expect("Restore", deliveries=1)
        for command in (*restored["keep_out"], *restored["bring_back"]):
            self.operator.follow(command)
        self.reverted.add(1)
        self._expect("Revert", deliveries=3)
        self._run("Retention")

        # VACUUM has removed the files that tell a table's reverted rows from the others.
        may_return = self.source in (EVENTS, ROWS)
        said = self._init(replace=True, types="qty DOUBLE", confirm=may_return or None)
        assert ("What you reverted cannot be kept out" in said) == may_return
        if self.source == KAFKA:
            assert "What you reverted stays out" in said
        # The delete of key 3 must be kept too, because the source still has a late update of that key. Without
        # removed_rows, a backfill also assumes that of a table of current rows.
        assert "that no source can deliver again" in said
        if not self.has_events:
            self.reverted.clear()
        self._expect("Backfill")
        self._run("The run after a backfill")

    def play_replacement(self):
        """Correct a type after a part of the first load has expired. This is the short form."""
        self._deliver((1, 10), (2, 10), (3, 30, "D"), (4, 30))
        self._deliver((2, 20), (3, 20), (4, 20), (5, 20))
        self._set_up()
        self.feed.expire(self.deliveries[:1])
        assert "that no source can deliver again" in self._init(replace=True, types="id INT")
        self._run("The run after a backfill")
        assert self.operator.topic.types.key.simpleString() == "struct<id:int>"

    def _applies(self, promise):
        assert promise in PROMISES
        return (promise, self.source) not in EXEMPT

    def _deliver(self, *changes, note=None):
        hundreds = 100 * len(self.deliveries)
        self._send([Change(key, hundreds + key, rev, *(op or "U")) for key, rev, *op in changes], note)

    def _send(self, changes, note=None):
        self.feed.deliver(len(self.deliveries), changes, note)
        self.deliveries.append(changes)

    def _init(self, **options):
        return self.operator.init(self.feed.location, ORDERED, **self.feed.options, **options)

    def _set_up(self, **options):
        """Set the topic up and load it. Return the version of that state."""
        self._init(**options)
        self._run("Setup")
        return self.operator.topic.versions()[0].version

    def _run(self, step):
        self.operator.run()
        self._expect(step)

    def _expect(self, step, deliveries=None):
        """Compare the published table with the result of the first deliveries, by default of all."""
        loaded = set(range(deliveries or len(self.deliveries))) - self.reverted
        changes = [change for number in sorted(loaded) for change in self.deliveries[number]]
        expected = [row for row in compute_rows(ORDERED, changes) if row[0] not in self.erased]
        actual = self.operator.read_published()
        assert actual == expected, f"{step}: the published table has {actual}, and the model {expected}."
        print(f"{step}: {actual}")
