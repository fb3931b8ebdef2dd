"""Compare lakelog's rows with those of Spark's AUTO CDC, and check the rules in which they differ on purpose.

``nox -s versions`` runs this on Spark 4.3. docs/comparison.md lists the rules.
"""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
from pathlib import Path

import pytest
from pyspark.errors import AnalysisException

from benchmarks.autocdc_files import Change, deliver
from benchmarks.autocdc_sides import COLUMNS, UNPUBLISHED, AutoCdc, Lakelog, start_session
from lakelog.errors import LakelogError
from tests.table_sizes import set_table_size

KEYS = 300
CHANGES = 400
FILES = 4
PARTS = ("rows", "rules")
# The optimizing compiler does not pay for itself on so few rows.
QUICK_JAVA = {"spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=256m"}


def generate_files(seed):
    """Yield files of changes whose versions are shuffled, so that a key is deleted and inserted again in any order.

    Each file also repeats some changes, of its own and of earlier files. No two other changes share a version.
    """
    chance = random.Random(seed)
    versions = chance.sample(range(-FILES * CHANGES, FILES * CHANGES), FILES * CHANGES)
    delivered = []
    for _ in range(FILES):
        changes = [
            Change(
                id=chance.randrange(KEYS),
                note=chance.choice([None, "", "né", chance.randbytes(4).hex()]),
                amount=chance.choice([None, 0, chance.randrange(1000)]),
                version=versions.pop(),
                op=chance.choice(["I", "U", "U", "D", "D", None]),
            )
            for _ in range(CHANGES)
        ]
        delivered += changes
        changes += chance.sample(delivered, CHANGES // 5)
        chance.shuffle(changes)
        yield changes


def read_rows(spark, table):
    found = spark.table(table).select(*COLUMNS).collect()
    rows = {row["id"]: row for row in found}
    assert len(rows) == len(found), f"{table} has a key twice"
    return rows


def compare_rows(spark, folder, seed):
    """After each file, every published table and view equals AUTO CDC's target."""
    peer = AutoCdc(spark, "peer")
    topics = [
        ("tiny", Lakelog(spark, "small_plan")),
        ("large", Lakelog(spark, "large_plan")),
        ("large", Lakelog(spark, "large_plan_unpublished", UNPUBLISHED)),
    ]
    live = set()
    deleted = set()
    for changes in generate_files(seed):
        file = deliver(folder, changes)
        peer.apply(file)
        expected = read_rows(spark, peer.table)
        deleted |= live - expected.keys()
        live = set(expected)
        for size, side in topics:
            with pytest.MonkeyPatch.context() as patch:
                set_table_size(patch, size)
                side.apply(file)
            for table in sorted({side.table, f"{side.schema}.orders"}):
                rows = read_rows(spark, table)
                pairs = [(rows.get(key), expected.get(key)) for key in rows | expected]
                wrong = [(ours, theirs) for ours, theirs in pairs if ours != theirs]
                assert not wrong, f"--seed {seed}, after {file.name}, rows of {table} and of AUTO CDC: {wrong[:5]}"
                report(f"{file.name}: {table} has the same {len(rows)} rows")
    assert deleted & live, "no key was deleted and inserted again"
    assert deleted - live, "no key stayed deleted"


class Pair:
    """AUTO CDC and a topic from ``init``, which get the same files. The first has rows and deletes of version 5."""

    def __init__(self, spark, folder):
        self.spark = spark
        self.folder = folder
        self.peer = AutoCdc(spark, "peer_rules")
        self.ours = Lakelog(spark, "rules")
        self.apply(*(update(key, "first", 5) for key in (1, 3, 21, 22)), *(delete(key, 5) for key in (2, 11, 12)))

    def apply(self, *changes):
        file = deliver(self.folder, changes)
        self.peer.apply(file)
        self.ours.apply(file)

    def deliver_rejected(self, condition, *changes):
        """Return a file that AUTO CDC has rejected, and that lakelog has yet to load."""
        file = deliver(self.folder, changes)
        with pytest.raises(AnalysisException, match=condition):
            self.peer.apply(file)
        return file

    def expect(self, keys, *, ours, peer):
        """Compare the notes of some keys. None stands for no row."""
        for side, expected in ((self.ours, ours), (self.peer, peer)):
            rows = read_rows(self.spark, side.table)
            notes = [rows[key]["note"] if key in rows else None for key in keys]
            assert notes == expected, f"{side.table} has {notes} for the keys {keys}, expected {expected}"


def update(key, note, version):
    return Change(key, note, 0, version)


def delete(key, version):
    return Change(key, None, None, version, "D")


def check_ties(pair):
    """Of two changes with one version, the later one wins. AUTO CDC ignores such a delete."""
    pair.apply(update(1, "second", 5), update(2, "second", 5), delete(3, 5), update(4, "a", 5), update(4, "last", 5))
    pair.expect([1, 2, 3], ours=["second", "second", None], peer=["second", "second", "first"])
    # Within a batch, AUTO CDC does not define the winner.
    assert read_rows(pair.spark, pair.ours.table)[4]["note"] == "last"


def check_expired_tombstones(pair):
    """A delete blocks late updates even after its tombstone has left the log, unless the topic limits that."""
    topic = pair.ours.topic
    topic.configure({"segment.ms": 1, "delete.retention.ms": 0})
    # The first clean sets the delete horizon.
    assert sum(topic.clean(force=True).expired for _ in range(2)) >= 2
    topic.configure({"segment.ms": None})
    pair.apply(update(11, "late", 4))
    topic.configure({"tombstone.version.retention.ms": 0})
    assert topic.clean(force=True).forgotten >= 2
    pair.apply(update(12, "late", 4))
    pair.expect([11, 12], ours=[None, "late"], peer=[None, None])


def check_nulls(pair):
    """AUTO CDC rejects every NULL version, and lakelog one that would lose an update. Both reject a NULL key."""
    pair.ours.apply(pair.deliver_rejected("NULL_SEQUENCE", delete(21, None), update(23, "new", None)))
    for condition, change, problem in [
        ("NULL_SEQUENCE", update(22, "second", None), "empty_order"),
        ("NULL_KEY", update(None, "second", 6), "key"),
    ]:
        file = pair.deliver_rejected(condition, change)
        with pytest.raises(LakelogError, match=problem):
            pair.ours.apply(file)
        file.unlink()
    pair.expect([21, 22, 23, None], ours=[None, "first", "new", None], peer=["first", "first", None, None])


def report(text):
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.compatibility.autocdc", description=__doc__)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--only", choices=PARTS)
    options = parser.parse_args()
    parts = [options.only] if options.only else PARTS
    with tempfile.TemporaryDirectory() as temporary, start_session(Path(temporary), QUICK_JAVA) as spark:
        if "rows" in parts:
            compare_rows(spark, Path(temporary, "rows"), options.seed)
        if "rules" in parts:
            pair = Pair(spark, Path(temporary, "rules"))
            for check in (check_ties, check_expired_tombstones, check_nulls):
                check(pair)
                report(f"{check.__name__}: passed")


if __name__ == "__main__":
    main()
