"""Conditional appends: expected offsets, tokens, epochs, commit logs, bulk loads and external writers.

Each rejection is checked against the tables as well as the error.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from lakelog import (
    CommitLog,
    Damaged,
    ExpectedOffsetMismatch,
    FencedEpoch,
    InvalidConfig,
    InvalidRequest,
    Lake,
    OffsetOutOfRange,
    Refused,
    Topic,
    VersionMismatch,
)
from tests.conftest import Clock
from tests.tables import read_versions


def make_records(*keys: str, **kwargs: object) -> list[dict[str, object]]:
    return [{"key": key, "value": f"v{key}", **kwargs} for key in keys]


@pytest.fixture
def topic(lake: Lake) -> Topic:
    return lake.create_topic("t", key="STRING", value="STRING", partitions=2)


def test_append_requires_the_expected_offset(lake: Lake, topic: Topic) -> None:
    first = topic.append(make_records("a", "b", partition=0))
    assert (first.offsets, first.expected_offsets_checked) == ({0: (0, 2)}, None)
    second = topic.append(make_records("c", partition=0), expected_offset={0: 2, 1: -1})
    assert (second.offsets, second.expected_offsets_checked) == ({0: (2, 3)}, True)
    before = read_versions(lake.root, "t")

    with pytest.raises(ExpectedOffsetMismatch) as repeated:
        topic.append(make_records("c", partition=0), expected_offset={0: 2})
    with pytest.raises(ExpectedOffsetMismatch) as other:
        topic.append(make_records("x", partition=1) + make_records("d", partition=0), expected_offset={0: 9})
    with pytest.raises(ExpectedOffsetMismatch) as untouched:
        topic.append(make_records("x", partition=1), expected_offset={0: 1})
    with pytest.raises(ExpectedOffsetMismatch) as of_a_record:
        topic.append(
            [
                *make_records("x", partition=1, expected_offset=0),
                *make_records("d", "e", partition=0, expected_offset=3),
            ]
        )
    with pytest.raises(InvalidRequest, match="below -1|0 or more"):
        topic.append(make_records("d", partition=0), expected_offset={0: -2})
    with pytest.raises(InvalidRequest, match="partitions are 0 to 1"):
        topic.append(make_records("d", partition=0), expected_offset={7: 1})

    error = repeated.value
    assert (error.partition, error.record, error.expected, error.actual, error.duplicate_of) == (0, 0, 2, 3, 2)
    error = other.value
    assert (error.partition, error.record, error.expected, error.actual, error.duplicate_of) == (0, 1, 9, 3, None)
    assert (untouched.value.partition, untouched.value.expected, untouched.value.actual) == (0, 1, 3)
    error = of_a_record.value
    assert (error.partition, error.record, error.expected, error.actual) == (0, 2, 3, 4)
    assert read_versions(lake.root, "t") == before


def test_token_deduplicates_until_it_expires(lake: Lake, topic: Topic, clock) -> None:
    first = topic.append(make_records("a", partition=0) + make_records("b", partition=1), token="day 'one'")
    topic.append(make_records("x", partition=0))
    clock.tick(topic.config.number("producer.id.expiration.ms") - 1)
    again = lake.topic("t").append(make_records("a", partition=0) + make_records("b", partition=1), token="day 'one'")

    assert (again.offsets, again.version, again.batch, again.repeated) == (
        first.offsets,
        first.version,
        first.batch,
        True,
    )
    assert topic.ends() == {0: 2, 1: 1}

    clock.tick(1)
    forgotten = topic.append(make_records("a", partition=0), token="day 'one'")

    assert (forgotten.repeated, forgotten.offsets) == (False, {0: (2, 3)})


def test_stale_or_unknown_epoch_is_rejected(lake: Lake, topic: Topic) -> None:
    topic.append(make_records("a"), epoch=0)
    before = read_versions(lake.root, "t")

    with pytest.raises(InvalidRequest, match="beyond the topic's epoch 0"):
        topic.append(make_records("a"), epoch=1)
    with pytest.raises(FencedEpoch):
        topic.append(make_records("a"), epoch=-1)

    assert read_versions(lake.root, "t") == before


def test_merge_requires_the_expected_version(lake: Lake, topic: Topic) -> None:
    topic.append(make_records("a"))
    before = read_versions(lake.root, "t")

    with pytest.raises(VersionMismatch) as mismatch:
        topic.merge(expected_version=7)

    assert (mismatch.value.expected, mismatch.value.actual) == (7, 0)
    assert read_versions(lake.root, "t") == before
    assert topic.merge(expected_version=0).version == 1


@pytest.mark.long
def test_competing_commit_log_leaders_catch_up(topic: Topic) -> None:
    first_writer, second_writer = CommitLog(topic), CommitLog(topic)
    with pytest.raises(InvalidRequest, match="bootstrap"):
        first_writer.append(make_records("a"))
    assert first_writer.bootstrap().count() == second_writer.bootstrap().count() == 0
    first_writer.append(make_records("a", "b"))

    with pytest.raises(ExpectedOffsetMismatch, match=r"offsets \[0, 2\) of partition 0"):
        second_writer.append(make_records("c"))
    assert [row["key"] for row in second_writer.catch_up().collect()] == ["a", "b"]
    second_writer.append(make_records("c"))

    with pytest.raises(ExpectedOffsetMismatch, match=r"offsets \[2, 3\)"):
        first_writer.append(make_records("d"))
    assert [row["key"] for row in first_writer.catch_up().collect()] == ["c"]
    assert [row["key"] for row in topic.read(0).collect()] == ["a", "b", "c"]


@pytest.mark.long
def test_commit_log_bootstraps_again_after_restore(topic: Topic) -> None:
    """Records that reuse offsets it has already read must not be skipped."""
    topic.append(make_records("a", partition=0))
    topic.snapshot("s")
    topic.append(make_records("b", "c", partition=0))
    log = CommitLog(topic)
    assert log.bootstrap().count() == 3
    topic.restore("s")
    topic.append(make_records("x", "y", "z", partition=0))
    for verb in (lambda: log.append(make_records("d")), log.catch_up):
        with pytest.raises(FencedEpoch):
            verb()
    assert log.position == 3
    assert [row["key"] for row in log.bootstrap().collect()] == ["a", "x", "y", "z"]


@pytest.mark.long
def test_bulk_load_resumes_unless_another_writer_intervenes(lake: Lake, topic: Topic, tmp_path: Path) -> None:
    file = tmp_path / "long.ndjson"
    file.write_text(
        "".join(
            json.dumps({"key": f"k{index}", "value": str(index), "partition": index % 2}) + "\n\n"
            for index in range(25)
        )
    )
    topic.append(make_records("first", partition=0))
    loaded = topic.load(str(file), identity="long", chunk=10)
    assert (loaded.offsets, loaded.records, loaded.chunks, loaded.found) == ({0: (1, 14), 1: (0, 12)}, 25, 3, 0)
    before = read_versions(lake.root, "t")

    again = lake.topic("t").load(str(file), identity="long", chunk=10)

    assert (again.offsets, again.found) == (loaded.offsets, 3)
    assert read_versions(lake.root, "t") == before
    assert [row["value"] for row in topic.read(1).collect()] == [str(index) for index in range(1, 25, 2)]

    # Another writer appends between two chunks of a second file. The load stops and keeps its earlier chunks.
    other = tmp_path / "other.ndjson"
    other.write_text(
        "".join(json.dumps({"key": f"o{index}", "value": str(index), "partition": 0}) + "\n" for index in range(4))
    )
    seen: list[int] = []

    def intrude(done: int, total: int) -> None:
        seen.append(done)
        lake.topic("t").append(make_records("intruder", partition=0))

    stated = tmp_path / "stated.ndjson"
    stated.write_text(json.dumps({"key": "a", "partition": 0, "expected_offset": 0}) + "\n")
    with pytest.raises(InvalidRequest, match="sets expected offsets itself"):
        topic.load(str(stated), identity="stated")
    assert read_versions(lake.root, "t") == before
    with pytest.raises(ExpectedOffsetMismatch):
        topic.load(str(other), identity="other", chunk=2, tell=intrude)
    assert seen == [2]
    assert [row["key"] for row in topic.read(0, 14).collect()] == ["o0", "o1", "intruder"]


@pytest.mark.long
def test_bulk_load_never_duplicates_records(lake: Lake, topic: Topic, tmp_path: Path, clock: Clock) -> None:
    """Holds for any chunk size on restart and any number of expired tokens."""
    file = tmp_path / "long.ndjson"
    file.write_text(
        "".join(
            json.dumps({"key": f"k{index}", "value": str(index), "partition": index % 2}) + "\n" for index in range(25)
        )
    )

    def killed(done: int, total: int) -> None:
        raise InterruptedError

    for chunk, at in ((10, 10), (7, 17)):
        with pytest.raises(InterruptedError):
            topic.load(str(file), identity="long", chunk=chunk, tell=killed)
        assert sum(topic.ends().values()) == at
        clock.tick(400_000_000)
    before = read_versions(lake.root, "t")

    with pytest.raises(Refused, match=r"17 of 25 records of bulk load long .*producer\.id\.expiration\.ms") as refused:
        topic.load(str(file), identity="long", chunk=10, tell=killed)
    assert (refused.value.name, read_versions(lake.root, "t")) == ("LOAD_EXPIRED", before)

    topic.configure({"producer.id.expiration.ms": 2_000_000_000})
    loaded = topic.load(str(file), identity="long", chunk=100)
    again = topic.load(str(file), identity="long", chunk=3)

    assert (loaded.offsets, loaded.records, loaded.chunks, loaded.found) == ({0: (0, 13), 1: (0, 12)}, 25, 3, 2)
    assert (again.offsets, again.records, again.chunks, again.found) == (loaded.offsets, 25, 3, 3)
    assert sorted(int(row["value"]) for row in topic.read().collect()) == list(range(25))

    shorter = tmp_path / "shorter.ndjson"
    shorter.write_text(json.dumps({"key": "k0", "value": "0"}) + "\n")
    clock.tick(2_000_000_000)
    before = read_versions(lake.root, "t")
    with pytest.raises(Refused, match="a different input"):
        topic.load(str(shorter), identity="long")
    with pytest.raises(Refused, match="25 of 25 records"):
        topic.load(str(file), identity="long", chunk=10)
    with pytest.raises(InvalidRequest, match="identity"):
        topic.load(str(file), identity="")
    assert read_versions(lake.root, "t") == before
    assert topic.load(str(shorter), identity="shorter").records == 1


@pytest.mark.long
def test_external_writer_is_reported(spark, lake: Lake, topic: Topic) -> None:
    topic.append(make_records("a", "b"))
    bronze = f"{lake.root}/t/bronze"
    copied = spark.read.format("delta").load(bronze).filter("control IS NULL").limit(1)
    copied.write.format("delta").mode("append").save(bronze)
    before = read_versions(lake.root, "t")

    with pytest.raises(Damaged, match=r"version 2 .*WRITE by Apache-Spark"):
        topic.append(make_records("c"))
    with pytest.raises(Damaged):
        topic.merge()
    verified = topic.verify()

    assert read_versions(lake.root, "t") == before
    assert [problem.split(":")[0] for problem in verified.problems][0] == "another writer changed the log"
    assert any("given twice" in problem for problem in verified.problems)

    spark.sql(f"RESTORE TABLE delta.`{bronze}` TO VERSION AS OF 1")
    assert topic.append(make_records("c", partition=0)).offsets == {0: (1, 2)}
    topic.merge()
    assert topic.verify().ok
    spark.sql(f"RESTORE TABLE delta.`{bronze}` TO VERSION AS OF 1")
    before = read_versions(lake.root, "t")
    for verb in (topic.merge, lambda: topic.append(make_records("d"))):
        with pytest.raises(Damaged, match="restored manually: version 5 .*RESTORE"):
            verb()
    assert read_versions(lake.root, "t") == before


@pytest.mark.long
def test_conditional_append_settings(lake: Lake) -> None:
    off = lake.create_topic("off", key="STRING", value="STRING", settings={"check.expected.offsets": False})
    appended = off.append(make_records("a", expected_offset=77), expected_offset={0: 99})
    assert (appended.offsets, appended.expected_offsets_checked) == ({0: (0, 1)}, False)
    with pytest.raises(InvalidRequest, match=r"check\.expected\.offsets"):
        CommitLog(off)
    per_key = lake.create_topic("keys", key="STRING", value="STRING", settings={"check.expected.offsets.scope": "key"})
    per_key.append(make_records("a", "b"))
    before = read_versions(lake.root, "keys")
    with pytest.raises(
        ExpectedOffsetMismatch, match="record 0 expected offset 1 of partition 0, but would get 2"
    ) as mismatch:
        per_key.append(make_records("c", expected_offset=7), expected_offset={0: 1})
    assert (mismatch.value.expected, mismatch.value.actual, read_versions(lake.root, "keys")) == (1, 2, before)
    assert per_key.append(make_records("c", expected_offset=7), expected_offset={0: 2}).offsets == {0: (2, 3)}
    with pytest.raises(InvalidConfig, match="partition, key"):
        lake.create_topic("bad", settings={"check.expected.offsets.scope": "table"})
    with pytest.raises(OffsetOutOfRange):
        off.read(0, 5)


@pytest.mark.long
def test_late_record_counts_for_per_key_check_until_cleaned(lake: Lake) -> None:
    """The request fails before cleaning and succeeds afterwards. The record at offset 0 wins throughout."""
    config = {"compaction.strategy": "timestamp", "check.expected.offsets.scope": "key"}
    topic = lake.create_topic("t", key="STRING", value="STRING", settings=config)
    topic.append(make_records("a", timestamp=2000))
    topic.append([*make_records("a", timestamp=1000), *make_records("z", timestamp=1000)])
    topic.merge()
    topic.roll()
    request = make_records("a", timestamp=3000, expected_offset=1)
    with pytest.raises(
        ExpectedOffsetMismatch, match="offset 1, which must be greater than its key's last offset, 1"
    ) as mismatch:
        topic.append(request)
    assert (mismatch.value.expected, mismatch.value.actual) == (1, 1)
    latest = [(row["key"], row["value"], row["_offset"]) for row in topic.latest().orderBy("key").collect()]
    topic.clean(force=True)
    assert [(row["key"], row["value"], row["_offset"]) for row in topic.latest().orderBy("key").collect()] == latest
    assert topic.append(request).offsets == {0: (3, 4)}
