"""The quarantine keeps no more than the mapping lets through, and no longer than its retention."""

import json

import pytest

from lakelog import Lake
from tests.compaction.topics import DAY
from tests.erasure.people import find_files_with

SELECT = ["id", "md5(email) AS email", "age"]
HASHED = "5ebe2294ecd0e0f08eab7690d2a6ee69"


def create(lake, **settings):
    config = {"quality.on.failure": "quarantine", **{name.replace("_", "."): value for name, value in settings.items()}}
    return lake.create_topic("people", key="id INT", value="email STRING, age INT", settings=config)


def write_json(folder):
    lines = [
        json.dumps({"id": key, "email": "secret", "ssn": "secret", "age": age}) for key, age in [(1, 3), (2, "secret")]
    ]
    (folder / "d.jsonl").write_text("\n".join([lines[0], "", lines[1], '{"ssn": "secret"']))
    return folder / "d.jsonl"


@pytest.mark.long
def test_only_mapped_values_and_the_place_are_kept(lake, tmp_path):
    topic = create(lake)
    topic.append(write_json(tmp_path), select=SELECT)
    assert [json.loads(row["raw"]) for row in topic.quarantined().orderBy("record").collect()] == [
        {"line": 3, "mapped": {"id": 2, "email": HASHED, "age": None}},
        {"line": 4, "mapped": {"id": None, "email": None, "age": None}},
    ]
    assert find_files_with(lake.root, "secret") == []


@pytest.mark.long
def test_masked_records_are_corrected_or_expire(lake, clock, tmp_path):
    topic = create(lake, quarantine_retention_ms=30 * DAY)
    (tmp_path / "d.csv").write_text("id,email,ssn,age\n2,secret,secret,x\n3,secret,secret,,4\n")
    topic.append(tmp_path / "d.csv", select=SELECT)
    assert find_files_with(lake.root, "secret") == []
    topic.requeue(key={"id": 2}, fix={"id": "id", "email": "email", "age": "30", "_tombstone": "false"})
    assert [tuple(row["value"]) for row in topic.read().collect()] == [(HASHED, 30)]
    clock.tick(31 * DAY)
    status = Lake(lake.root, clock=clock).topic("people").status()
    assert (status.quarantined, status.quarantined_age_ms) == (1, 31 * DAY)
    topic.append([{"id": 4, "age": "recent"}])
    assert (topic.maintain().expired_records, topic.status().quarantined) == (1, 1)
    assert {row["reason"] for row in topic.quarantined(closed=True).collect()} == {"INVALID_RECORD"}


@pytest.mark.long
def test_a_topic_can_keep_the_input(lake, tmp_path):
    topic = create(lake, quarantine_raw="input")
    topic.append(write_json(tmp_path), select=SELECT)
    assert ["secret" in row["raw"] for row in topic.quarantined().collect()] == [True, True]
