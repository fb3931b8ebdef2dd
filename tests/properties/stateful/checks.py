"""Compare the topic with the model. Reads without Spark follow every step, and the others come at intervals."""

from __future__ import annotations

import warnings
from collections.abc import Callable
from itertools import groupby

from lakelog.errors import IncompleteHistoryWarning, OffsetOutOfRange
from tests.properties.stateful import history_table
from tests.properties.stateful.episode import Episode, assert_same, collect, to_number
from tests.properties.stateful.model import Message, Record, starts_with
from tests.properties.stateful.operations import draw_state, is_replayable

CHECKS: list[tuple[Callable[[Episode], None], int]] = []


def check(every: int):
    """Register a comparison that runs after every so many steps, and at the end of an episode."""

    def register(run):
        CHECKS.append((run, every))
        return run

    return register


def describe_row(model, row) -> tuple:
    """Return a flat row as (key, partition, offset, timestamp, version, fields...)."""
    names = ("id", "_partition", "_offset", "_timestamp", "_version", *model.fields)
    return tuple(to_number(row.get(name)) for name in names)


def describe_record(model, record: Record) -> tuple:
    """Return a record in the form of `describe_row`."""
    position = (record.key, record.partition, record.offset)
    return (*position, record.message.timestamp, record.version, *model.fill(record.value).values())


def assert_live(what: str, model, rows, timeline) -> None:
    expected = [describe_record(model, record) for record in model.find_live(timeline).values()]
    assert_same(what, (describe_row(model, row) for row in collect(rows)), expected)


@check(every=1)
def status(episode):
    """Also learn the version that the step has left the latest table at."""
    model, found = episode.model, episode.reader.status()
    assert {part.partition: part.log_end_offset for part in found.partitions} == model.compute_ends(model.timeline)
    assert {part.partition: part.merged_offset for part in found.partitions} == model.compute_ends(model.merged)
    assert (found.records, found.live, found.intent) == (len(model.log), len(model.find_live(model.merged)), None)
    assert found.unmerged_records == len(set(model.log) - set(model.merged)), f"{found.unmerged_records} are unmerged"
    model.versions[found.silver_version] = model.merged


@check(every=1)
def log(episode):
    model = episode.model
    actual = [
        (row["key"]["id"], row["partition"], row["offset"], to_number(row["timestamp"]), row["tombstone"])
        + tuple(model.fill(row["value"] or {}).values())
        for row in collect(episode.reader.read())
    ]
    expected = [
        (*describe_record(model, record)[:4], record.tombstone, *model.fill(record.value).values())
        for record in model.log
    ]
    assert_same("the log", actual, expected)


@check(every=1)
def latest(episode):
    _compare_latest(episode, episode.reader)


def _compare_latest(episode, topic):
    model = episode.model
    assert_live("latest", model, topic.latest(), model.merged)
    if model.timeline != model.merged:
        assert_live("the fresh read", model, topic.latest(fresh=True), model.timeline)


@check(every=1)
def get(episode):
    model, key, fresh = episode.model, episode.step % len(episode.keys), episode.step % 5 < 3
    row = episode.reader.get({"id": key}, fresh=fresh)
    record = model.find_live(model.timeline if fresh else model.merged).get(key)
    assert (row and describe_row(model, row)) == (record and describe_record(model, record)), f"get({key}) is {row}"


@check(every=1)
def history(episode):
    _compare_history(episode, episode.reader, fresh=episode.step % 4 != 0)


def _compare_history(episode, topic, *, fresh):
    """A key's history is exact while the log has all its records. Otherwise the current value must be right."""
    model = episode.model
    timeline = model.timeline if fresh else model.merged
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        rows = collect(topic.history(fresh=fresh))
    incomplete = {record.key for record in timeline if record in model.removed and record not in model.erased}
    warned = any(issubclass(warning.category, IncompleteHistoryWarning) for warning in caught)
    assert warned or not incomplete, "the history is incomplete, but there was no warning"

    def get_bound(record):
        return record and (record.offset if model.strategy == "offset" else record.version)

    actual = [
        (*describe_row(model, row), to_number(row["_valid_from"]), to_number(row["_valid_to"]), row["_is_current"])
        for row in rows
        if row["id"] not in incomplete
    ]
    expected = [
        (*describe_record(model, record), get_bound(record), get_bound(end), end is None)
        for key in set(episode.keys) - incomplete
        for record, end in model.compute_history(timeline, key)
    ]
    assert_same("the history", actual, expected)
    assert_same(
        "the history's current rows",
        [(row["id"], *model.fill(row).values()) for row in rows if row["_is_current"]],
        [(key, *model.fill(record.value).values()) for key, record in model.find_live(timeline).items()],
    )
    known = {describe_record(model, record) for record in timeline if record not in model.erased}
    assert {describe_row(model, row) for row in rows} <= known, "the history has a value that the key never had"


@check(every=1)
def published_history(episode):
    history_table.compare(episode)


@check(every=1)
def neighbor(episode):
    """Only runs change the other topic."""
    for compare in (status, log, latest) if episode.neighbor else ():
        compare(episode.neighbor)


@check(every=4)
def deleted(episode):
    model = episode.model
    actual = {describe_row(model, row) for row in collect(episode.reader.deleted())}
    tombstones = [record for record in model.find_winners(model.merged).values() if record.tombstone]
    required = [item for item in tombstones if item not in model.expirable or describe_record(model, item) in actual]
    assert_same("deleted", actual, [describe_record(model, record) for record in required])


@check(every=4)
def time_travel(episode):
    """An earlier version keeps its rows. Only an erased key may be missing."""
    model, erased = episode.model, {record.key for record in episode.model.erased}
    point, state = draw_state(episode)
    actual = [describe_row(model, row) for row in collect(episode.reader.latest(point)) if row["id"] not in erased]
    expected = [describe_record(model, record) for key, record in model.find_live(state).items() if key not in erased]
    assert_same(f"latest at {point}", actual, expected)


@check(every=25)
def reads_through_spark(episode):
    _compare_latest(episode, episode.topic)
    _compare_history(episode, episode.topic, fresh=True)


@check(every=25)
def quarantine(episode):
    model = episode.model
    actual = [(row["key"]["id"], row["partition"], row["offset"]) for row in collect(episode.topic.quarantined())]
    assert_same("the quarantine", actual, [describe_record(model, record)[:3] for record in model.quarantine])


@check(every=15)
def change_feed(episode):
    """Follow the guide to keep a copy. It must equal the table at every known version."""
    model, until = episode.model, max(episode.model.versions)

    def describe_version(version):
        return {key: describe_record(model, record) for key, record in model.find_live(model.versions[version]).items()}

    # The feed from version 0 starts with an empty copy, even if the topic was imported.
    copy, first = (describe_version(episode.followed), episode.followed + 1) if episode.followed else ({}, 0)
    rows = collect(episode.topic.changes(episode.followed, until))
    rows.sort(key=lambda row: (row["_commit_version"], row["_change_type"] != "update_preimage"))
    commits = {version: list(group) for version, group in groupby(rows, lambda row: row["_commit_version"])}
    erased = {record.key for record in model.erased}
    for version in range(first, until + 1):
        for row in commits.get(version, []):
            change, image, before = row["_change_type"], describe_row(model, row), copy.get(row["id"])
            problem = f"the change feed has the {change} {image} in version {version}, but the row was {before}"
            if change == "delete" and row["_offset"] is None:
                assert row["id"] in erased, problem
                copy.pop(row["id"], None)
            elif change in ("delete", "update_preimage"):
                assert image == before, problem
                if change == "delete":
                    del copy[row["id"]]
            else:
                assert (before is None) == (change == "insert") and image != before, problem
                copy[row["id"]] = image
        if version in model.versions:
            assert_same(f"the feed's copy at version {version}", copy.values(), describe_version(version).values())
    episode.followed = until


@check(every=15)
def snapshot_plus_log(episode):
    """A snapshot has the rows that it had, and the log after it leads to the current ones."""
    model = episode.model
    point, state = draw_state(episode)
    try:
        start = episode.topic.bootstrap(point)
    except OffsetOutOfRange as error:
        assert not is_replayable(model, state), error
        return
    assert starts_with(model.timeline, state), "the log does not continue the snapshot"
    ends, stored = start.position.offsets, collect(start.rows)
    assert ends == model.compute_ends(state)
    records = []
    for row in stored + [row for row in collect(episode.reader.read()) if row["offset"] >= ends[row["partition"]]]:
        headers = {
            header["key"]: int.from_bytes(header["value"], "big", signed=True) for header in row["headers"] or []
        }
        message = Message(
            row["key"]["id"], row["value"], to_number(row["timestamp"]), headers.get("seq"), row["tombstone"]
        )
        version = to_number(row["version"]) if "version" in row else model.get_version(message)
        records.append(Record(row["partition"], row["offset"], message, version))
    for what, replayed, timeline in (
        ("the snapshot", records[: len(stored)], state),
        ("the replay", records, model.timeline),
    ):
        actual, expected = (model.find_live(side).values() for side in (replayed, timeline))
        assert_same(what, *([describe_record(model, record) for record in side] for side in (actual, expected)))


@check(every=60)
def verify(episode):
    verified = episode.topic.verify()
    assert verified.ok, verified
