"""The steps of an episode. Each draws its arguments, runs on the topic, and makes the same change to the model."""

from __future__ import annotations

import contextlib
import functools
import gzip
import json
import warnings
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path

import pytest
from deltalake import DeltaTable
from pyspark.sql.types import LongType

from lakelog.api.binding.access import get_context
from lakelog.api.operations.appending.sync import restrict_to_listed_keys, sync_rows
from lakelog.api.operations.recovery.restore import LOG_NOT_RETURNED
from lakelog.errors import Damaged, ExpectedOffsetMismatch, InvalidRequest, LogIncomplete, OffsetOutOfRange, Refused
from lakelog.log.loads import Appends
from lakelog.model.mapping import RowMapping
from lakelog.model.transform import Transform
from lakelog.recovery.revert.dumps import list_dumps
from lakelog.sources.adoption import take_over
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.loading import append_new_files
from lakelog.sources.jdbc.rebuild import rebuild_topic
from lakelog.sources.kafka.resync import _delete_rows
from lakelog.storage import own_session
from tests.properties.stateful import history_table
from tests.properties.stateful.episode import Episode, assert_same, collect, encode
from tests.properties.stateful.model import Message, Model, Timeline, compute_partition, starts_with


@dataclass(frozen=True)
class Operation:
    run: Callable[[Episode], None]
    weight: float
    when: Callable[[Episode], object]
    cheap: bool = False


OPERATIONS: dict[str, Operation] = {}


def operation(weight: float, when: Callable[[Episode], object] = lambda episode: True, *, cheap: bool = False):
    """Register a step. It is chosen in proportion to ``weight``, among those whose ``when`` is true.

    A ``cheap`` step starts no Spark job.
    """

    def register(run):
        OPERATIONS[run.__name__] = Operation(run, weight, when, cheap)
        return run

    return register


def _within_run(episode):
    """Apply the session settings of a run, for a step that calls one of its parts."""
    return own_session.run_operation(episode.lake.spark)


# ---- writing ----


@operation(30, when=lambda episode: not episode.widened, cheap=True)
def append_natively(episode):
    send(episode, _append, episode.draw_batch(), native=True)


@operation(4, when=lambda episode: not episode.widened, cheap=True)
def append_conditionally(episode):
    """Append at the log end, or at the merged offset, which is outdated if anything is unmerged."""
    model, message = episode.model, episode.draw_message(episode.random.choice(episode.keys))
    partition = compute_partition(message.key, model.partitions)
    end, offset = (
        model.compute_ends(state)[partition]
        for state in (model.timeline, episode.random.choice([model.timeline, model.merged]))
    )
    episode.note(f"at {offset} {encode([message])}")
    with contextlib.nullcontext() if offset == end else pytest.raises(ExpectedOffsetMismatch):
        episode.native.append(encode([message]), expected_offset={partition: offset})
        model.append(message, episode.clock())


@operation(3)
def append(episode):
    send(episode, _append, episode.draw_batch())


@operation(5)
def update_partially(episode):
    options = {"ignore_nulls": True} if episode.chance(0.3) else {}
    send(episode, _append, episode.draw_batch(partial=True), partial=True, **options)


@operation(1, when=lambda episode: episode.model.timeline)
def append_with_change_only(episode):
    """Send the live rows again under another name, among other records."""
    model = episode.model
    messages = episode.draw_batch()
    for key, row in model.find_live(model.timeline).items():
        repeated = replace(episode.draw_message(key, deletes=0), value=model.fill({**row.value, "name": "again"}))
        messages.insert(episode.random.randint(0, len(messages)), repeated)
    episode.note(str(encode(messages)))
    episode.topic.configure({"change.only.columns": "name"})
    episode.topic.append(encode(messages))
    episode.topic.configure({"change.only.columns": ""})
    for message in model.complete([(message, False) for message in messages], episode.clock(), change_only="name"):
        model.append(message, episode.clock())


@operation(6)
def sync(episode):
    """Load a dump of the current rows, of which a share has changed or is missing."""
    live, share = episode.model.find_live(episode.model.timeline), episode.random.choice([0, 0.3, 0.3, 0.8])
    dump = []
    for key in episode.keys:
        if episode.chance(share):
            dump += [episode.draw_message(key, deletes=0)] if episode.chance(0.5) else []
        elif key in live:
            stamps = episode.draw_message(key) if share else Message(key, None)
            dump.append(Message(key, episode.model.fill(live[key].value), stamps.timestamp, stamps.sequence))
    send(episode, _sync, dump)


@operation(1)
def overwrite_dump(episode):
    """Replace the one file of a source with a dump of all keys, which must load exactly once."""
    directory = episode.directory / "export"
    directory.mkdir(parents=True, exist_ok=True)
    dump = [episode.draw_message(key, deletes=0) for key in episode.keys]
    episode.note(f"{encode(dump)}")
    (directory / "all.ndjson").write_text("".join(f"{json.dumps(record)}\n" for record in encode(dump)))
    source = DirectorySource(str(directory), sync=True)
    with _within_run(episode):
        assert [append_new_files(get_context(episode.topic), source).files for _ in range(2)] == [1, 0]
    _follow_dump(episode, episode.model.compare_dump(dump, episode.clock())[1])


@operation(2)
def sync_listed_keys(episode):
    """Compare only some keys, as a JDBC source does in its cursor's window, and `compare --repair` for its findings."""
    model, keys = episode.model, episode.random.sample(episode.keys, len(episode.keys) // 3)
    rows = [Message(key, model.fill(episode.draw_message(key, deletes=0).value)) for key in keys[2:]]
    episode.note(f"{encode(rows)}, deletes of {keys[:2]}")
    frame = episode.lake.spark.createDataFrame(
        [((row.key,), row.value, False) for row in rows] + [((key,), None, True) for key in keys[:2]],
        f"key STRUCT<id INT>, value STRUCT<{episode.ddl}>, tombstone BOOLEAN",
    )
    with _within_run(episode):
        sync_rows(get_context(episode.topic), frame, RowMapping(), narrow=restrict_to_listed_keys)
    _follow_sync(
        episode,
        [message for message in model.compare_dump(rows, episode.clock(), is_whole=False)[1] if message.key in keys],
    )


@operation(1.5, when=lambda episode: episode.model.log)
def resync(episode):
    """Delete rows by their offsets, as for the keys that Kafka has lost. A key that has changed since stays."""
    model = episode.model
    records = episode.random.sample(model.log, (len(model.log) + 1) // 2)
    places = [(record.partition, record.offset) for record in records]
    episode.note(f"{places}")
    with _within_run(episode):
        _delete_rows(
            get_context(episode.topic), episode.lake.spark.createDataFrame(places, "partition INT, offset BIGINT")
        )
    keys = {key for key, record in model.find_live(model.timeline).items() if record in records}
    _follow_sync(episode, [message for message in model.compare_dump([], episode.clock())[1] if message.key in keys])


@operation(6, when=lambda episode: episode.sent)
def retry(episode):
    """Repeat a request with its token. After a restore, operators repeat above all the requests that it undid."""
    undone = [request for request in episode.sent if request[2] not in episode.model.tokens]
    write, messages, token, options = episode.random.choice(undone or episode.sent)
    episode.note(f"{write.__name__} {token} {options} {encode(messages)}")
    write(episode, messages, token, **options)


@operation(2)
def load_files(episode):
    """Often add a file to a directory source. The source loads the files that its ledger lacks."""
    directory = Path(_deliver_files(episode))
    # A compressed copy of a file appends nothing.
    original = directory / min(episode.files)
    copy = directory / f"{original.name}.gz"
    copy.write_bytes(gzip.compress(original.read_bytes(), mtime=0))
    with _within_run(episode):
        append_new_files(get_context(episode.topic), DirectorySource(str(directory)))
    copy.unlink()


def _deliver_files(episode):
    """Write the source's files, append to the model those that a load must find, and return their directory."""
    model, directory = episode.model, episode.directory / "source"
    if not episode.files or episode.chance(0.7):
        episode.files[f"{episode.step:05}.ndjson"] = episode.draw_batch()
    directory.mkdir(parents=True, exist_ok=True)
    new = [name for name in episode.files if not model.has_loaded(name)]
    episode.note(f"{ {name: encode(episode.files[name]) for name in new} }")
    for name, messages in episode.files.items():
        if not (directory / name).exists():
            (directory / name).write_text("".join(f"{json.dumps(record)}\n" for record in encode(messages)))
    for message in [message for name in new for message in model.admit(name, episode.files[name])]:
        model.append(message, episode.clock())
    model.ledger += [(name, model.timeline) for name in new]
    return str(directory)


def send(episode, write, messages, **options):
    """Write a request, often with a token."""
    token = episode.create_name("token") if episode.chance(0.8 if write is _sync else 0.2) else None
    episode.note(f"{token} {options} {encode(messages)}")
    if token:
        episode.sent.append((write, messages, token, options))
    write(episode, messages, token, **options)


def _append(episode, messages, token, *, native=False, **options):
    model = episode.model
    result = (episode.reader if native else episode.topic).append(encode(messages), token=token, **options)
    assert result.repeated == (token in model.tokens), f"the append with {token} has repeated={result.repeated}"
    if result.repeated:
        return
    batch = []
    for message in messages:
        if options.get("ignore_nulls") and not message.tombstone:
            message = replace(message, value={name: cell for name, cell in message.value.items() if cell is not None})
        batch.append((message, options.get("partial", False)))
    for message in model.complete(batch, episode.clock()):
        model.append(message, episode.clock())
    if token:
        model.tokens[token] = model.timeline


def _sync(episode, dump, token):
    model = episode.model
    result = episode.topic.sync(encode(dump), token=token, confirm=True)
    repeated = result.appended.repeated
    assert repeated == (token in model.tokens), f"the sync with {token} has repeated={repeated}"
    if repeated:
        return
    counts, messages = model.compare_dump(dump, episode.clock())
    outcomes = ("inserted", "updated", "deleted", "unchanged", "late", "erased")
    assert_same("the result", Counter({name: getattr(result, name) for name in outcomes}).elements(), counts.elements())
    _follow_dump(episode, messages)
    if token:
        model.tokens[token] = model.timeline


def _follow_dump(episode, messages):
    """Follow a whole dump. The log does not record one that only repeats the dump before it."""
    model = episode.model
    new = _list_dump_ids(episode) - model.dumps.keys()
    if new:
        model.dumps[new.pop()] = (model.timeline, {message.key for message in messages})
        _follow_sync(episode, messages)
    else:
        appended = {(record.key, record.version) for record in model.log}
        assert all((message.key, model.get_version(message)) in appended for message in messages)
        _follow_sync(episode, [])


def _list_dump_ids(episode):
    return {dump.id for dump in list_dumps(Appends(get_context(episode.reader).log))}


def _select_records(model, loads):
    spans = [(index, range(*span)) for load in loads for index, span in load.offsets.items()]
    return [r for r in model.timeline if any(r.partition == index and r.offset in span for index, span in spans)]


def _follow_sync(episode, messages):
    """Append a sync's messages to the model in the topic's order, which is not specified."""
    changes = {message.key: message for message in messages}
    keys = [row["key"]["id"] for row in read_new_records(episode)]
    assert_same("the set of appended keys", keys, list(changes))
    for key in keys:
        episode.model.append(changes[key], episode.clock())


def read_new_records(episode):
    """Read the log records that the model does not have yet."""
    ends = episode.model.compute_ends(episode.model.timeline)
    return [row for row in collect(episode.reader.read()) if row["offset"] >= ends[row["partition"]]]


@operation(3, when=lambda episode: episode.model.quarantine)
def requeue(episode):
    model = episode.model
    key = episode.random.choice(model.quarantine).key
    records = [record for record in model.quarantine if record.key == key]
    episode.note(f"key {key}")
    assert episode.topic.requeue(key={"id": key}, overwrite=True).records == len(records)
    model.quarantine = [record for record in model.quarantine if record.key != key]
    batch = [(record.message.update or record.message, bool(record.message.update)) for record in records]
    for message in model.complete(batch, episode.clock()):
        model.append(message, episode.clock())


# ---- the latest table ----


@operation(9, when=lambda episode: episode.model.merged != episode.model.timeline)
def merge(episode):
    model, limit = episode.model, episode.random.choice([None, None, None, 5])
    episode.note(f"max_records={limit}")
    result = episode.topic.merge(max_records=limit)
    before = model.merged
    model.merge()
    if limit:
        model.merged = tuple(record for record in model.timeline if record.offset < result.to_offsets[record.partition])
        assert starts_with(model.timeline, model.merged), "the merge skipped a batch"
    assert result.records == sum(record not in model.removed for record in model.merged[len(before) :])


@operation(2)
def snapshot(episode):
    taken = episode.topic.snapshot(episode.create_name("s") if episode.chance(0.5) else None)
    episode.note(taken.name or taken.id)
    episode.model.merge()
    episode.model.snapshots[taken.name or taken.id] = episode.model.merged


def draw_state(episode) -> tuple[str | int, Timeline]:
    """Choose a snapshot or a version of the latest table, usually a recent one."""
    model = episode.model
    if model.snapshots and episode.chance(0.4):
        point, state = episode.random.choice(list(model.snapshots.items()))
    else:
        point, state = episode.random.choice(list(model.versions.items())[-3 if episode.chance(0.7) else 0 :])
    episode.note(f"at {point}")
    check_versions(episode)
    return point, state


def check_versions(episode) -> None:
    """Check that the live rows change only where the timeline starts a new state."""
    model = episode.model
    listed = episode.reader.versions()
    assert listed[0].restorable, listed
    for earlier, later in pairwise(sorted(model.versions)):
        if model.find_live(model.versions[earlier]) != model.find_live(model.versions[later]):
            assert any(earlier < state.version <= later for state in listed), (earlier, later, listed)


def is_replayable(model, state: Timeline) -> bool:
    """Return whether lakelog must accept a state as a starting point. Whatever else it accepts must be right too."""
    return state == model.timeline or (starts_with(model.timeline, state) and not model.lossy)


@operation(3, when=lambda episode: episode.model.timeline)
def restore(episode):
    model = episode.model
    point, target = draw_state(episode)
    result = episode.topic.restore(point, publish=False)
    if result.repeated:
        assert model.timeline == model.merged == target
        return None
    is_off_history = not starts_with(model.timeline, target)
    model.restore(target)
    if result.returning or (is_off_history and LOG_NOT_RETURNED not in result.warnings):
        _reinstate(episode, next(old for old in reversed(model.log_versions) if starts_with(old.timeline, target)))
    for partition in result.anew:
        assert model.lossy or model.may_have_expired, f"partition {partition} restarted although its log was complete"
        model.truncate(record for record in target if record.partition == partition)
    return result


def _reinstate(episode, version):
    """Take the log from an earlier version. It may lack records only if some were ever removed."""
    model = episode.model
    kept = {(row["partition"], row["offset"]) for row in collect(episode.reader.read())}
    records = {record for record in model.timeline if not model.lossy or (record.partition, record.offset) in kept}
    model.reinstate(version, records - model.erased)


@operation(2, when=lambda episode: episode.model.merged and episode.model.log)
def undo(episode):
    """Restore or revert, sometimes append, and then make the call that the result gives to undo it."""
    model = episode.model
    merged = model.merged
    result = episode.random.choice([restore, revert])(episode)
    if result is None:
        return
    before = model.log_versions[-1]
    if episode.chance(0.5):
        _append(episode, episode.draw_batch(), None, native=not episode.widened)
    episode.note(result.undo)
    undone = eval(result.undo.removesuffix(")") + ", publish=False)", {"lake": episode.lake})
    assert undone.warnings == []
    model.restore(before.timeline)
    model.merged = merged
    _reinstate(episode, before)


@operation(1, when=lambda episode: episode.model.merged)
def restore_keeping_log(episode):
    model = episode.model
    point, target = draw_state(episode)
    try:
        episode.topic.restore(point, log="keep", publish=False)
    except (LogIncomplete, OffsetOutOfRange) as error:
        episode.note(error.name)
        assert not is_replayable(model, target), error
    else:
        assert starts_with(model.timeline, target), "the log does not continue the restored state"
        model.merged = target


@operation(4, when=lambda episode: episode.model.log)
def revert(episode):
    """Drop one or two loads, usually recent ones."""
    model = episode.model
    loads = [load for load in episode.reader.loads() if not load.reverted][: 3 if episode.chance(0.6) else None]
    chosen = episode.random.sample(loads, min(len(loads), episode.random.choice([1, 1, 2])))
    episode.note(f"{[load.offsets for load in chosen]}")
    records = _select_records(model, chosen)
    if not records:
        return
    try:
        result = episode.topic.revert(*chosen, publish=False)
    except (LogIncomplete, Refused) as error:
        episode.note(error.name)
        assert error.name in model.list_refusals([*records, *model.find_agreed(load.id for load in chosen)]), error
        return
    before = model.find_live(model.merged)
    # A record of a reverted load stays for as long as a dump that agreed with it.
    reverted = _select_records(model, [load for load in episode.reader.loads() if load.reverted])
    leaving = {*records, *model.find_agreed(result.loads)} - model.find_agreed(_list_dump_ids(episode))
    # If compaction had removed such a record, the log no longer says which offset to look for.
    model.unreachable |= model.removed.intersection(reverted) - leaving - model.holes.keys()
    model.revert([record for record in reverted if record in leaving])
    model.reverted_files.update(path.rpartition("/")[2] for path in result.files)
    after = model.find_live(model.merged)
    changed = sum(before[key] is not after[key] for key in before.keys() & after.keys())
    expected = (len(after.keys() - before), changed, len(before.keys() - after))
    assert (result.added, result.changed, result.removed) == expected, result
    # Winners that compaction had removed return to the log, unless they precede its start.
    kept = {(row["partition"], row["offset"]) for row in collect(episode.reader.read())}
    model.removed -= {r for r in model.find_winners(model.merged).values() if (r.partition, r.offset) in kept}
    return result


@operation(1, when=lambda episode: not episode.model.lossy)
def correct_file(episode):
    """Revert a file that another load has followed. Its correction must give the rows that it would have at first."""
    model, file = episode.model, episode.directory / f"{episode.create_name('file')}.ndjson"
    bad, later = episode.draw_batch(), episode.draw_batch()
    # Without a version, a record that a later load follows is always skipped, whatever that load's version.
    drawn = [episode.draw_message(key) for key in episode.keys]
    fixed = {
        message.key: message
        for message in drawn
        if message.sequence is not None and message.key not in model.erased_keys
    }
    episode.note(f"{encode(bad)}, then {encode(later)}, corrected to {encode(list(fixed.values()))}")
    ideal = replace(model, created=[])
    for message in (*fixed.values(), *later):
        ideal.append(message, episode.clock())

    def append_file(messages):
        file.write_text("".join(f"{json.dumps(record)}\n" for record in encode(messages)))
        episode.topic.append(str(file))

    append_file(bad)
    reverted = [model.append(message, episode.clock()) for message in bad]
    _append(episode, later, None, native=not episode.widened)
    episode.topic.revert(file, publish=False)
    model.revert(reverted)
    try:
        append_file(list(fixed.values()))
    except Refused as error:
        assert error.name == "WOULD_OVERWRITE"
    for row in read_new_records(episode):
        model.append(fixed[row["key"]["id"]], episode.clock())
    actual, expected = ({key: r.value for key, r in side.find_live(side.timeline).items()} for side in (model, ideal))
    assert actual == expected


@operation(0.5, when=lambda episode: not episode.model.lossy)
def reload_file(episode):
    """Revert a source's file that another load has followed, and load it again. The rows must be as they were."""
    model = episode.model
    name = episode.create_name("reload")
    file = episode.directory / name / f"{name}.ndjson"
    drawn = [episode.draw_message(key) for key in episode.keys]
    messages = {message.key: message for message in drawn if message.sequence is not None}
    if not messages:
        return
    episode.note(f"{encode(list(messages.values()))}")
    file.parent.mkdir(parents=True)
    file.write_text("".join(f"{json.dumps(record)}\n" for record in encode(list(messages.values()))))
    source = DirectorySource(str(file.parent), sync=False)
    append_new_files(get_context(episode.topic), source)
    records = [model.append(message, episode.clock()) for message in messages.values()]
    _append(episode, episode.draw_batch(), None, native=not episode.widened)
    expected = {key: record.value for key, record in model.find_live(model.timeline).items()}
    episode.topic.revert(file, reload=True, publish=False)
    model.revert(records)
    assert append_new_files(get_context(episode.topic), source).files == 1
    for row in read_new_records(episode):
        model.append(messages[row["key"]["id"]], episode.clock())
    assert {key: record.value for key, record in model.find_live(model.timeline).items()} == expected


@operation(0.5)
def load_transformed_files(episode):
    """Load two files through a function that shuffles their rows, and moves them to the keys that they are for."""
    model = episode.model
    directory = episode.directory / episode.create_name("transformed")
    directory.mkdir(parents=True)
    messages = {key: episode.draw_message(key) for key in episode.keys if key not in model.erased_keys}
    episode.note(f"{encode(list(messages.values()))}")
    for part in range(2):
        moved = [replace(message, key=key + 1000) for key, message in messages.items() if key % 2 == part]
        (directory / f"{part}.ndjson").write_text("".join(f"{json.dumps(record)}\n" for record in encode(moved)))
    transform = Transform(
        lambda rows: rows.repartition(2).withColumn("id", rows["id"] - 1000), input_types={"id": "INT", **episode.types}
    )
    append_new_files(get_context(episode.topic), DirectorySource(str(directory), sync=False, transform=transform))
    keys = [row["key"]["id"] for row in read_new_records(episode)]
    assert_same("the set of transformed keys", keys, list(messages))
    for key in keys:
        model.append(messages[key], episode.clock())


# ---- maintenance ----


@operation(1.5, when=lambda episode: episode.model.log)
def clean(episode):
    """Compact the whole log. Superseded records must go, live ones must stay, and tombstones may expire."""
    model = episode.model
    episode.topic.roll()
    episode.topic.clean(force=True)
    model.merge()
    if history_table.is_attached(episode):
        return
    winners = set(model.find_winners(model.timeline).values())
    kept = {(row["partition"], row["offset"]) for row in collect(episode.reader.read())}
    expired = {record for record in model.expirable if (record.partition, record.offset) not in kept}
    model.lose(record for record in model.log if record not in winners or record in expired)
    model.expirable.update(record for record in winners if record.tombstone)


@operation(1.5, when=lambda episode: episode.model.snapshots)
def truncate(episode):
    model, topic = episode.model, episode.topic
    name, state = list(model.snapshots.items())[-1]
    episode.note(name)
    if history_table.is_attached(episode):
        with pytest.raises(Refused, match="history table"):
            topic.truncate(name)
        return
    if not starts_with(model.timeline, state):
        with pytest.raises(OffsetOutOfRange):
            topic.truncate(name)
        return
    try:
        topic.truncate(name)
    except Refused as error:
        assert error.name == "LOG_HELD"
        holders = [
            other for other, kept in model.snapshots.items() if "@" not in other and not starts_with(kept, state)
        ]
        assert holders, error
        for other in holders:
            topic.delete_snapshot(other)
        topic.truncate(name)
    model.merge()
    model.truncate(state)
    forget_deleted_snapshots(episode)


def forget_deleted_snapshots(episode):
    existing = {taken.name or taken.id for taken in episode.reader.snapshots()}
    episode.model.snapshots = {name: state for name, state in episode.model.snapshots.items() if name in existing}


@operation(0.8, when=lambda episode: episode.model.timeline)
def erase(episode):
    key = episode.random.choice(episode.model.timeline).key
    keys = sorted({key, episode.model.timeline[0].key if episode.step % 3 else key})
    episode.note(f"keys {keys}")
    episode.topic.erase(keys=keys)
    for key in keys:
        episode.model.erase(key)


@operation(0.8, when=lambda episode: episode.model.merged)
def maintain(episode):
    episode.topic.maintain()


@operation(0.3, when=lambda episode: episode.model.merged)
def maintain_fully(episode):
    episode.topic.maintain(full=True)


@operation(0.6, when=lambda episode: len(episode.types) < 5)
def add_column(episode):
    episode.types[episode.create_name("c")] = "INT"
    episode.topic.configure(value=episode.ddl)
    episode.model.fields = list(episode.types)


@operation(0.6, when=lambda episode: episode.model.merged and "INT" in episode.types.values())
def widen(episode):
    name = "rev" if episode.types["rev"] == "INT" else next(n for n, kind in episode.types.items() if kind == "INT")
    episode.note(name)
    episode.types[name], episode.widened = "BIGINT", True
    episode.topic.configure(value=episode.ddl)


@operation(0.6, when=lambda episode: episode.types["qty"] == "INT")
def outgrow_inferred_type(episode):
    """Append a value for which an inferred column has to widen."""
    message = episode.draw_message(episode.random.choice(episode.keys), deletes=0)
    episode.topic.configure({"inferred.columns": "qty"})
    episode.types["qty"], episode.widened = "BIGINT", True
    send(episode, _append, [*episode.draw_batch(), replace(message, value=message.value | {"qty": 2**40})])


@operation(0.8, when=lambda episode: episode.model.timeline)
def export_and_import(episode):
    model, name = episode.model, episode.create_name("t")
    point, state = draw_state(episode) if episode.chance(0.5) else (None, model.merged)
    try:
        episode.topic.export(episode.directory / name, point)
    except OffsetOutOfRange as error:
        episode.note(error.name)
        assert not is_replayable(model, state), error
        return
    assert starts_with(model.timeline, state), "the log does not continue the exported state"
    episode.use(episode.lake.import_topic(episode.directory / name, name=name))
    model.import_from(state)


@operation(0.8, when=lambda episode: episode.model.timeline)
def copy(episode):
    """Copy the topic, often to another partition count, and with one more field or a wider one."""
    model, partitions = episode.model, episode.random.choice([1, 2, 2, 3])
    episode.types[episode.random.choice(["qty", "rev", episode.create_name("c")])] = "BIGINT"
    episode.note(f"{partitions} partitions, {episode.ddl}")
    expired = _find_expired_tombstones(episode)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        name = episode.create_name("t")
        episode.use(episode.lake.copy_topic(episode.topic.name, name, value=episode.ddl, partitions=partitions))
    assert any("quarantined" in str(warning.message) for warning in caught) == bool(model.quarantine)
    model.fields = list(episode.types)
    model.copy(partitions, expired)


@operation(0.6, when=lambda episode: episode.model.timeline)
def rebuild(episode):
    """Convert a column under the topic's own name, as a replica does. Named snapshots prevent it."""
    model, topic, name = episode.model, episode.topic, episode.random.choice(["qty", "rev"])
    episode.note(name)
    convert = functools.partial(
        rebuild_topic, get_context(topic), {}, {name: LongType()}, "Its type changed", "[section]"
    )
    if named := [snapshot for snapshot in model.snapshots if "@" not in snapshot]:
        with pytest.raises(InvalidRequest, match="would lose its snapshot"):
            convert()
        for snapshot in named:
            topic.delete_snapshot(snapshot)
    expired = _find_expired_tombstones(episode)
    with _within_run(episode):
        convert()
    episode.types[name] = "BIGINT"
    episode.use(episode.lake.topic(topic.name))
    model.copy(model.partitions, expired)


def _find_expired_tombstones(episode):
    visible = {(row["_partition"], row["_offset"]) for row in collect(episode.reader.deleted())}
    return {record for record in episode.model.expirable if (record.partition, record.offset) not in visible}


# Steps on widened tables are slow, because only Spark reads them. An import has ordinary tables again.
OPERATIONS["leave_widened_tables"] = Operation(export_and_import, 8, lambda episode: episode.widened)


# ---- the published table ----


@operation(3, when=lambda episode: episode.model.merged)
def publish(episode):
    _enable_publishing(episode)
    episode.note(episode.topic.publish().method or "nothing")
    _compare_published(episode)


def _enable_publishing(episode):
    status = episode.reader.status().published
    # An import has the setting of its origin, but not its table.
    if status is None or status.state == "unpublished":
        episode.topic.configure({"publish.table": True})


def _compare_published(episode):
    model, status = episode.model, episode.reader.status().published
    rows = DeltaTable(status.table).to_pyarrow_table(engine="datafusion").to_pylist()
    expected = [(key, *model.fill(record.value).values()) for key, record in model.find_live(model.merged).items()]
    assert_same("the published table", (tuple(row.values()) for row in rows), expected)
    assert status.state == "current"
    history_table.note_publish(episode)


@operation(0)
def attach_history(episode):
    """Publish the history from now on. Only scripts and ``--history`` do this, as the log then never shrinks."""
    episode.config[history_table.SETTING] = True
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        episode.topic.configure({history_table.SETTING: True})
    is_compacted = bool(episode.model.removed.intersection(episode.model.timeline) - episode.model.erased)
    assert not is_compacted or any("may lack earlier periods" in str(warning.message) for warning in caught)


def follow_with_history(episode):
    """Publish after a step, if the topic has a history table. A restore that has restarted the log must stop that."""
    model = episode.model
    if not history_table.is_attached(episode) or not (model.merged or episode.published_history):
        return
    # Until the publish, only an erasure may have changed the table.
    history_table.compare(episode)
    try:
        publish(episode)
    except Damaged as error:
        assert "only the history table" in str(error) and model.unreachable.intersection(model.merged), error
        history_table.compare(episode)
        assert episode.topic.repair(confirm=True).losses
        publish(episode)


@operation(0.8, when=lambda episode: episode.model.merged)
def adopt(episode):
    """Publish, give the table up, and continue with a topic that adopts it."""
    publish(episode)
    old, name = episode.model, episode.create_name("t")
    table = episode.topic.status().published.table
    episode.topic.configure({"publish.table": False})
    episode.lake.adopt(name, table, key_columns=["id"], partitions=old.partitions, settings=episode.config)
    episode.use(episode.lake.topic(name))
    episode.model = model = Model(old.strategy, old.barriers, old.partitions, old.fields)
    live = old.find_live(old.merged)
    # The order of an adoption's records is not specified.
    keys = [row["key"]["id"] for row in read_new_records(episode)]
    assert_same("the set of adopted keys", keys, list(live))
    for key in keys:
        model.append(Message(key, old.fill(live[key].value)), episode.clock())
    model.merge()
    _take_over_folder(episode, live)


def _take_over_folder(episode, live):
    """Skip a file that the old job has applied. It leaves only a tombstone for each key that the table lacks."""
    model, directory = episode.model, episode.directory / f"applied-{episode.topic.name}"
    directory.mkdir(parents=True)
    applied = [Message(key, model.fill({"rev": episode.step // 4})) for key in episode.keys]
    (directory / "1.ndjson").write_text("".join(f"{json.dumps(record)}\n" for record in encode(applied)))
    take_over(
        get_context(episode.topic), [DirectorySource(str(directory), starting_after="1.ndjson")], is_accepted=True
    )
    deleted = {message.key: message for message in applied if message.key not in live and model.strategy == "column"}
    keys = [row["key"]["id"] for row in read_new_records(episode)]
    assert_same("the set of deleted keys", keys, list(deleted))
    for key in keys:
        model.append(replace(deleted[key], tombstone=True), episode.clock())


# ---- runs ----


@operation(3)
def run_concurrently(episode):
    """Load, merge, clean and publish the topic and its neighbor, each in a thread."""
    if episode.neighbor is None:
        seed, folder = episode.random.randrange(1000), episode.directory / "neighbor"
        episode.neighbor = Episode(episode.lake.spark, folder, seed, len(episode.keys), beside=episode)
    episode.neighbor.step = episode.step
    both, config = (episode, episode.neighbor), episode.directory / "lakelog.toml"
    for one in both:
        _enable_publishing(one)
    config.write_text("".join(f'[topics.{one.topic.name}]\nsources = ["{_deliver_files(one)}"]\n' for one in both))
    for one, report in zip(both, episode.lake.run(config, parallel=2), strict=True):
        done = [step.step for step in report.steps if step.outcome == "done"]
        episode.note(f"{report.topic}: {done}")
        one.model.merge()
        if "clean" in done and not history_table.is_attached(one):
            _follow_partial_clean(one)
        _compare_published(one)


@operation(0.8)
def run_while_paused(episode):
    """A paused topic is neither loaded, merged nor cleaned, so the model stays as it is."""
    directory = episode.directory / "waiting"
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "1.ndjson").write_text("".join(f"{json.dumps(record)}\n" for record in encode(episode.draw_batch())))
    pause = episode.topic.pause("an incident")
    (report,) = episode.lake.run({"topics": {episode.topic.name: {"sources": [directory]}}})
    assert report.pause == pause
    episode.topic.resume()


def _follow_partial_clean(episode):
    """A run cleans only what is due. It may remove superseded records and expired tombstones."""
    model = episode.model
    winners = set(model.find_winners(model.timeline).values())
    kept = {(row["partition"], row["offset"]) for row in collect(episode.reader.read())}
    removable = (record for record in model.log if record not in winners or record in model.expirable)
    model.lose(record for record in removable if (record.partition, record.offset) not in kept)
    model.expirable.update(record for record in winners if record.tombstone)
