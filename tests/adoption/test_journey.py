"""A team tries lakelog beside its MERGE, compares, switches and goes back, over Spark Connect in a catalog."""

import random
import re

import pytest

from lakelog import Lake
from tests.adoption.shop import Bronze, Folder, Kafka, OldJob, read_rows, read_version
from tests.platforms.connect_server import connect_to
from tests.sources.kafka.broker import running

pytestmark = [
    pytest.mark.long,
    pytest.mark.filterwarnings("ignore:.*(a table of events|Reading the keys as text|The switch will delete)"),
]
PRODUCTION = "journey.orders"


def plan_days(seed):
    """Return five days of events. Day 3 has late events, and each day ends with a new order."""
    chance = random.Random(seed)
    keys = chance.sample(range(1, 13), 12)

    def build(chosen, rev, op):
        return [(key, chance.randrange(1000), rev, op) for key in chosen]

    days = {
        1: build(keys, 1, "I") + build(keys[:1], 5, "D"),
        2: build(keys[1:3], 5, "D") + build(keys[3:7], 5, "U"),
        3: build([*keys[:2], *chance.sample(keys[3:7], 2)], 3, "U") + build(keys[7:9], 6, "U"),
        4: build(keys[8:10], 7, "U") + build(keys[10:11], 7, "D"),
        5: build(keys[9:10], 8, "U"),
    }
    return {day: events + build([100 + day], 10 * day, "I") for day, events in days.items()}, keys[11]


def compute_truth(days, last):
    """Return the quantity and revision of each live order after a day."""
    events = sorted((event for day in days if day <= last for event in days[day]), key=lambda event: event[2])
    newest = {event[0]: event for event in events}
    return {key: (qty, rev) for key, qty, rev, op in newest.values() if op != "D"}


def find_differing(one, other):
    return {key for key in one | other if one.get(key) != other.get(key)}


@pytest.fixture
def client(spark):
    with connect_to(spark) as client:
        client.sql("CREATE SCHEMA journey")
        yield client
        for query in client.streams.active:
            query.stop()
        client.sql("DROP SCHEMA journey CASCADE")


@pytest.fixture
def feed(request, client, tmp_path):
    if request.param == "kafka":
        with running(tmp_path / "broker") as broker:
            yield Kafka(client, broker)
    else:
        yield Folder(client, tmp_path) if request.param == "folder" else Bronze(client, tmp_path, "journey.events")


@pytest.mark.parametrize(
    ("feed", "seed"),
    [("bronze", 0), ("folder", 1), pytest.param("kafka", 2, marks=pytest.mark.integration)],
    indirect=["feed"],
)
def test_switch_corrects_exactly_the_mistakes_and_can_be_taken_back(client, feed, seed):
    days, edited = plan_days(seed)
    old_job = OldJob(feed, PRODUCTION)
    changes = client.readStream.options(readChangeFeed=True, startingVersion=0).table(PRODUCTION)
    reader = changes.writeStream.format("memory").queryName("seen").trigger(processingTime="10 seconds").start()
    feed.send(1, days[1])
    old_job.run(1)
    feed.send(2, days[2])

    lake = Lake(client, "journey")
    options = {"source": feed.location, "key_columns": "id", "order_by": "rev", "delete_when": "op = 'D'"}
    # Only the old job sets that column.
    trial = lake.adopt("orders", PRODUCTION, **options, trial=True, ignore_columns="created")
    config = trial.configuration
    old_job.run(2)
    feed.send(3, days[3])
    old_job.run(3)
    feed.trim(1)
    feed.send(4, days[4])
    lake.run(config)
    assert {key: row[:2] for key, row in read_rows(client, trial.trial).items()} == compute_truth(days, 4)
    assert read_version(client, PRODUCTION) == 3

    client.sql(f"UPDATE {PRODUCTION} SET qty = -1 WHERE id = {edited}")
    before = read_rows(client, PRODUCTION)
    wrong = find_differing({key: row[:2] for key, row in before.items()}, compute_truth(days, 3)) - {edited}
    (compared,) = lake.compare(config, topic="orders", with_table=PRODUCTION)
    assert {item["key"] for item in compared.examples if item["cause"] == "mistake"} == {
        f'{{"id":{key}}}' for key in wrong
    }
    assert (compared.mistakes, compared.unexplained, compared.pending) == (4, 1, 4)

    def expect(day):
        truth = compute_truth(days, day) | {edited: (-1, 1)}
        return {key: (*row, before[key][2] if key in before else None) for key, row in truth.items()}

    switched = lake.adopt("orders", PRODUCTION, **options, correct=True)
    assert (switched.corrected, switched.kept, switched.applied) == (4, 1, 4)
    assert read_rows(client, PRODUCTION) == expect(4)
    assert not client.catalog.tableExists(trial.trial)
    feed.send(5, days[5])
    lake.run(config)
    assert read_rows(client, PRODUCTION) == expect(5)

    reader.processAllAvailable()
    seen = client.table("seen").filter("_commit_version > 4 AND _change_type != 'update_preimage'").collect()
    real = [*find_differing(before, expect(4)), *find_differing(expect(4), expect(5))]
    assert sorted(row["id"] for row in seen) == sorted(real)

    eval(re.search(r"lake\.topic\(.*?\}\)", switched.notes[-1])[0], {"lake": lake})
    feed.send(6, [(101, 6, 60, "U")])
    old_job.run(6)
    version = read_version(client, PRODUCTION)
    lake.run(config)
    assert read_rows(client, PRODUCTION) == read_rows(client, trial.trial) == expect(5) | {101: (6, 60, 1)}
    assert read_version(client, PRODUCTION) == version
    assert reader.isActive
