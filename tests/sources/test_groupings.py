"""One seeded history gives the same rows, verdicts and rejected files in any grouping, format and place."""

import random
from typing import NamedTuple

import pytest

from lakelog import Lake
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.platforms.folders import mount
from tests.quality.folders import make_metric_rule, rows
from tests.sources.backlogs import QUARANTINE, SMALL, UNIQUE, Inbox

FORMATS = ("csv", "csv.gz", "parquet", "json", "json.gz")
SUITE = [SMALL, make_metric_rule("enough", "records", min_value=2), rows("positive", "qty > 0", mostly=0.7)]


class Outcome(NamedTuple):
    """What became of a history. A file is given by its position."""

    published: dict[int, int]
    rejected: list[int]
    quarantined: list[tuple[int, int]]


def build_history(seed, flaws):
    """Return the rows of good files, and of one file with each flaw."""
    chance = random.Random(seed)
    history = []
    for flaw in chance.sample([*flaws, *[""] * 5], len(flaws) + 5):
        good = [(key, chance.randrange(1, 1000)) for key in chance.sample(range(8), 4)]
        flawed = {
            "short": good[:1],
            "large": [*good[:3], (good[3][0], 5000)],
            "negative": [*good[:2], *[(key, -qty) for key, qty in good[2:]]],
            "repeated": [*good, (good[0][0], 1)],
        }
        history.append(flawed.get(flaw, good))
    return history


def predict(history, *, has_quarantine, is_unique):
    outcome = Outcome({}, [], [])
    for number, file in enumerate(history):
        large = [row for row in file if row[1] > 1000]
        kept = [row for row in file if row not in large]
        is_repeated = is_unique and len(dict(kept)) < len(kept)
        is_negative = sum(qty > 0 for _, qty in file) < 0.7 * len(file)
        if len(kept) < 2 or is_repeated or is_negative or (large and not has_quarantine):
            outcome.rejected.append(number)
        else:
            outcome.published.update(kept)
            outcome.quarantined.extend(large)
    outcome.quarantined.sort()
    return outcome


def play(inbox, history, formats, runs_after):
    names = [f"neue Aufträge+0+{number + 7}.{formats[number]}" for number in range(len(history))]
    for number, file in enumerate(history):
        inbox.deliver(names[number], *file)
        if number in runs_after:
            inbox.load_past_errors()
    rejected = inbox.load_past_errors()
    judged = [(name, outcome == "failed", records) for name, outcome, records in inbox.list_verdicts()]
    assert judged == sorted((name, name in rejected, len(file)) for name, file in zip(names, history, strict=True))
    quarantined = sorted((*row["key"], *row["value"]) for row in inbox.topic.quarantined().collect())
    return Outcome(inbox.publish(), list(map(names.index, rejected)), quarantined)


@pytest.mark.long
def test_a_backlog_is_judged_file_by_file(lake, tmp_path):
    history = build_history(0, ["short", "large"])
    outcome = play(Inbox(lake, tmp_path / "orders", SUITE, QUARANTINE), history, ["parquet"] * len(history), [])
    assert outcome == predict(history, has_quarantine=True, is_unique=False)


@pytest.mark.long
def test_over_spark_connect_in_a_catalog_from_a_folder_that_only_spark_reads(spark, tmp_path):
    history = build_history(0, ["short", "large"])
    with create_schema(spark) as schema, connect_to(spark) as client:
        inbox = Inbox(Lake(client, schema), tmp_path / "orders", SUITE, QUARANTINE)
        inbox.source["directory"] = mount(client, inbox.folder)
        outcome = play(inbox, history, ["csv.gz"] * len(history), [])
        assert max(len(load.files) for load in inbox.topic.loads()) > 1
    assert outcome == predict(history, has_quarantine=True, is_unique=False)


@pytest.mark.long
@pytest.mark.parametrize("grouping", ["each", "some", "all"])
@pytest.mark.parametrize("seed", range(5))
def test_any_grouping_and_format(lake, tmp_path, seed, grouping):
    has_quarantine = seed % 2 == 1
    is_unique = seed == 4
    history = build_history(seed, ["short", "large", "negative", "repeated"])
    numbers = range(len(history))
    chance = random.Random(f"{seed} {grouping}")
    formats = sorted(chance.choices(chance.sample(FORMATS, 2), k=len(history)))
    runs_after = {"each": numbers, "some": chance.sample(numbers, 2), "all": []}[grouping]
    suite = [*SUITE, UNIQUE] if is_unique else SUITE
    inbox = Inbox(lake, tmp_path / "orders", suite, QUARANTINE if has_quarantine else {})
    assert play(inbox, history, formats, runs_after) == predict(
        history, has_quarantine=has_quarantine, is_unique=is_unique
    )
