"""Compare lakelog's history table with AUTO CDC's type 2, and check the ties in which they differ on purpose.

``nox -s versions`` runs this on Spark 4.3. docs/comparison.md lists the ties.
"""

from __future__ import annotations

import argparse
import itertools
import tempfile
from collections import Counter
from pathlib import Path

import pytest

from benchmarks.autocdc_files import date_versions, deliver, to_table, write_next_file
from benchmarks.autocdc_history import AutoCdcHistory, LakelogHistory
from benchmarks.autocdc_sides import UNPUBLISHED, start_session
from tests.compatibility.autocdc import QUICK_JAVA, delete, generate_files, report, update
from tests.table_sizes import set_table_size

# The bounds are then the versions themselves, as they are in AUTO CDC.
WITHOUT_TIMES = {"history.time": False}
FILES = 3
# Changes that share their version with an earlier one, in the first two files. Only their keys are negative.
TIES = (
    [update(-1, "first", 5), update(-2, "first", 5), update(-3, "first", 4), delete(-3, 5)],
    [update(-1, "second", 5), delete(-2, 5), update(-3, "second", 5)],
)


def compare_periods(peer, ours, files, *, size):
    """After each file, the history table equals AUTO CDC's target, apart from `TIES`. Return each file's periods."""
    states = []
    for file in files:
        peer.apply(file)
        with pytest.MonkeyPatch.context() as patch:
            set_table_size(patch, size)
            ours.apply(file)
        expected = Counter(peer.read().filter("id >= 0").collect())
        actual = Counter(ours.read().filter("id >= 0").collect())
        assert actual == expected, (
            f"After {file.name}, {ours.schema} lacks {sorted(expected - actual, key=repr)[:5]},"
            f" and AUTO CDC lacks {sorted(actual - expected, key=repr)[:5]}"
        )
        report(f"{file.name}: {ours.schema} has the same {len(actual)} periods")
        states.append(set(actual))
    return states


def require_hard_cases(states):
    """The files must have corrected a closed period, and have left a key deleted and another inserted again."""
    assert any(not row._is_current for row in states[0] - states[-1]), "no late change has split a closed period"
    periods = sorted(states[-1], key=lambda row: (row.id, row._valid_from))
    assert {row.id for row in periods} - {row.id for row in periods if row._is_current}, "no key stayed deleted"
    pairs = [(earlier, later) for earlier, later in itertools.pairwise(periods) if earlier.id == later.id]
    assert any(earlier._valid_to < later._valid_from for earlier, later in pairs), "no key was inserted again"


def check_numbers(spark, folder, seed):
    """The versions are numbers, every column is tracked, and the topic also publishes its live rows."""
    batches = itertools.zip_longest(itertools.islice(generate_files(seed), FILES), TIES, fillvalue=[])
    files = (deliver(folder, [*changes, *ties]) for changes, ties in batches)
    peer = AutoCdcHistory(spark, "numbers_peer")
    ours = LakelogHistory(spark, "numbers", WITHOUT_TIMES)
    require_hard_cases(compare_periods(peer, ours, files, size="tiny"))
    check_ties(peer, ours)


def check_ties(peer, ours):
    """Of two updates with one version, the later one wins, and a value that is deleted at once keeps its row."""

    def list_periods(side):
        return sorted(
            map(tuple, side.read().filter("id < 0").select("id", "note", "_valid_from", "_valid_to").collect())
        )

    returned = [(-3, "first", 4, 5), (-3, "second", 5, None)]
    assert list_periods(ours) == [*returned, (-2, "first", 5, 5), (-1, "second", 5, None)], list_periods(ours)
    assert list_periods(peer) == [*returned, (-1, "first", 5, None)], list_periods(peer)


def check_times(spark, folder, seed):
    """The versions are times, one column is tracked, and the topic publishes only its history, as a large one does."""
    batches = itertools.islice(generate_files(seed), FILES)
    files = (write_next_file(folder, date_versions(to_table(changes))) for changes in batches)
    peer = AutoCdcHistory(spark, "times_peer", tracked=["note"])
    ours = LakelogHistory(spark, "times", {**UNPUBLISHED, "history.columns": "note"})
    states = compare_periods(peer, ours, files, size="large")
    require_hard_cases(states)
    assert any(row.version > row._valid_from for row in states[-1]), "no period has several changes"


CHECKS = {"numbers": check_numbers, "times": check_times}


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.compatibility.autocdc_history", description=__doc__)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--only", nargs="+", choices=CHECKS, default=list(CHECKS))
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as temporary,
        start_session(Path(temporary), QUICK_JAVA) as spark,
    ):
        for name in options.only:
            CHECKS[name](spark, Path(temporary, name), options.seed)
            report(f"{name}, with --seed {options.seed}: passed")


if __name__ == "__main__":
    main()
