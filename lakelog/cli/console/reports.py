"""Print the results of source, run, snapshot, restore, cleaning and quality commands as text."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from lakelog.cli.console.output import (
    format_cell,
    format_offset_ranges,
    print_line,
    print_message,
    print_quarantined,
    print_table,
    print_topic_created,
    print_warnings,
)
from lakelog.cli.console.removed_inputs import describe_removed
from lakelog.model.cleaning_policy import NO_COMPACTION
from lakelog.model.hints import spell_cli
from lakelog.model.loads import SHORT_ID_LENGTH
from lakelog.model.results import (
    PASSED,
    Cleaned,
    Dropped,
    Explained,
    ExplainedRecord,
    Imported,
    Initialized,
    Maintained,
    RecordsDeleted,
    Requeued,
    Restored,
    Run,
    SegmentCleaning,
    Snapshot,
    SnapshotDeleted,
    Taken,
    Truncated,
    Verdict,
    WhatIf,
)
from lakelog.model.results.runs import NOTHING
from lakelog.model.results.steps import count_append_warnings, describe_transformed_rows, describe_unloaded_files
from lakelog.model.text import format_count, format_size

# The noun and the description for each tombstone counter of `Cleaned`.
TOMBSTONE_COUNTERS = {
    "stamped": ("tombstone", "given a delete horizon"),
    "expired": ("tombstone", "expired"),
    "forgotten": ("retained delete version", "dropped"),
}


def print_snapshot_created(result: Snapshot) -> None:
    """Print the snapshot that was created or already existed."""
    action = "took snapshot"
    if not result.created:
        action = "already has snapshot" if result.created_at else "took no snapshot: the log starts after"
    name = f"{result.name} ({result.id})" if result.name else result.id
    kept = "" if result.name is None else f", kept {describe_retention(result)}"
    print_line(f"{result.topic}: {action} {name}, table version {result.version}{kept}")


def describe_retention(result: Snapshot) -> str:
    """Describe how long a snapshot is kept."""
    if result.lost:
        return "lost"
    if result.kept_until is None:
        return "by retention"
    return "forever" if result.kept_until.year == 9999 else f"until {result.kept_until:%Y-%m-%d %H:%M} UTC"


def print_snapshots(results: Sequence[Snapshot]) -> None:
    """Print a table of snapshots."""
    columns = ["topic", "name", "id", "version", "form", "created", "kept", "note"]
    print_table(
        columns,
        [
            [
                result.topic,
                result.name or "-",
                result.id,
                f"v{result.version}",
                result.form,
                f"{result.created_at:%Y-%m-%d %H:%M}",
                describe_retention(result),
                result.note or "",
            ]
            for result in results
        ],
    )


def print_snapshot(result: Snapshot) -> None:
    """Print the properties of a snapshot."""
    fields = {
        "topic": result.topic,
        "name": result.name or "-",
        "id": result.id,
        "epoch": result.epoch,
        "contains": ", ".join(f"partition {index} up to offset {end}" for index, end in sorted(result.ends.items())),
        "rule": result.rule,
        "created": f"{result.created_at:%Y-%m-%d %H:%M} UTC" + (" by a merge" if result.automatic else ""),
        "kept": describe_retention(result),
        "form": f"table version {result.version}" if result.table is None else f"separate table {result.table}",
        "note": result.note or "-",
    }
    for name, value in fields.items():
        print_line(f"{name:<12}{value}")


def print_snapshot_deleted(result: SnapshotDeleted) -> None:
    """Print the snapshot that was deleted, or would be."""
    name = f"{result.name} ({result.id})" if result.name else result.id
    print_line(f"{result.topic}: {'would delete' if result.dry_run else 'deleted'} snapshot {name}")
    if result.warning is not None:
        print_message(f"{result.topic}: {result.warning}: {spell_cli('snapshot create', result.topic)}")


def print_restored(result: Restored, *, line: Callable[[str], None] = print_line) -> None:
    """Print the result of a restore. A dry run includes key counts."""
    name = result.to if result.to == result.id else f"{result.to} ({result.id})"
    if result.repeated:
        return line(f"{result.topic}: already at {name}, nothing was changed")
    log = f"log {'truncated' if result.log == 'truncate' else 'kept'}, epoch {result.epoch}"
    action = "would restore" if result.dry_run else "restored"
    line(f"{result.topic}: {action} to {name}, table version {result.version}; {log}")
    if result.dry_run:
        line(f"  keys: {result.added} to add, {result.changed} to change, {result.removed} to remove")
    if result.leaving:
        moved = f"{format_count(result.records or 0, 'record')} would move" if result.dry_run else "moved"
        line(f"  {moved} from the log to quarantine{format_offset_ranges(result.leaving)}")
    if result.returning:
        line(f"  {'would return' if result.dry_run else 'returned'} to the log{format_offset_ranges(result.returning)}")
    if result.anew:
        line(
            f"  the log of partition {', '.join(map(str, result.anew))} restarts at the snapshot, because it no longer"
            " contains all of the snapshot's rows"
        )
    if result.replay:
        line(
            f"  the next merge replays"
            f" {format_count(result.replay_records, 'record')}{format_offset_ranges(result.replay)}"
        )
    if result.readers:
        line(f"  consumer groups that have read past the restore point: {', '.join(result.readers)}")
    if result.later:
        line(f"  later snapshots, which are kept: {', '.join(result.later)}")
    if result.view:
        line(f"  the view {result.view} {'would show' if result.dry_run else 'shows'} the restored rows at once")
    for text in describe_removed(result):
        line(f"  {text}")
    if result.undo:
        line(f"  to undo: {result.undo}")
    for warning in result.warnings:
        print_message(f"Warning: {warning}")


def print_imported(result: Imported) -> None:
    """Print an imported topic's row counts, offset ranges and unmerged records."""
    print_topic_created(result)
    ranges = [f"[{start}, {result.ends[index]}) of partition {index}" for index, start in sorted(result.starts.items())]
    log = ", ".join(ranges[:4]) + (f" and of {len(ranges) - 4} more" if len(ranges) > 4 else "")
    print_line(
        f"  {format_count(result.live, 'live row')}, {format_count(result.tombstones, 'tombstone')};"
        f" the log has offsets {log}"
    )
    waiting = f"{format_count(result.unmerged_records, 'record')} waiting for the next merge"
    print_line(f"  {waiting if result.unmerged_records else 'every record is merged'}")


def print_maintained(result: Maintained) -> None:
    """Print the result of table maintenance."""
    parts = [
        f"{format_count(removed, 'file')} of {name} compacted into {added}"
        for name, (removed, added) in sorted(result.files.items())
    ]
    if result.expired:
        parts.append(f"expired: {', '.join(result.expired)}")
    if result.promoted:
        parts.append(f"copied to separate tables: {', '.join(result.promoted)}")
    if result.dropped:
        parts.append(f"{format_count(len(result.dropped), 'copy', 'copies')} dropped")
    if result.expired_records:
        parts.append(f"{format_count(result.expired_records, 'quarantined record')} expired")
    if result.erasures:
        parts.append(f"{format_count(len(result.erasures), 'erasure')} completed")
    parts.append(f"{format_count(len(result.vacuumed), 'table')} vacuumed")
    print_line(f"{result.topic}: maintained; {'; '.join(parts)}")
    for reason in result.skipped:
        print_line(f"  skipped {reason}")


def print_source_result(result: Taken) -> None:
    """Print what was appended from a source. Skipped files go to stderr."""
    previous = f" ({format_count(result.known, 'file')} already appended)" if result.known else ""
    if result.files:
        inputs = format_count(result.files, result.kind)
        print_line(
            f"{result.topic}: appended {format_count(result.records, 'record')} in {inputs} from {result.source}"
            f"{previous}{format_offset_ranges(result.offsets)}"
        )
        for phrase in describe_transformed_rows(result.to_dict()):
            print_line(f"{result.topic}: {phrase}")
    else:
        print_line(f"{result.topic}: nothing new in {result.source}{previous}")
    print_quarantined(result.topic, result.quarantined)
    print_warnings(result.warnings)
    if result.passed_over:
        more = f" and {len(result.passed_over) - 3} more" if len(result.passed_over) > 3 else ""
        print_message(f"Skipped files that are empty or still being written: {', '.join(result.passed_over[:3])}{more}")
    for phrase in describe_unloaded_files(result.to_dict()):
        print_message(f"{result.topic}: {phrase}")


def print_unloaded_files(runs: Sequence[Run]) -> None:
    """Print the files that wait or were skipped, for appends that had nothing to do and so are not shown."""
    for run in runs:
        report = (
            next((step.report for step in run.steps if (step.step, step.outcome) == ("append", NOTHING)), None) or {}
        )
        for source in report.get("sources", ()):
            for phrase in describe_unloaded_files(source):
                print_line(f"{run.topic}: {phrase}")


def print_run_warnings(run: Run) -> None:
    """Print the number of records that a run quarantined, and each warning of its appends once, with its total."""
    print_quarantined(run.topic, run.counts.get("quarantined", 0))
    print_warnings(count_append_warnings(run.steps))


def print_cleaned(result: Cleaned) -> None:
    """Print the result of a clean or its dry run: the totals, then each partition and affected segment."""
    parts = [f"{format_count(result.records, 'record')} {'to remove' if result.dry_run else 'removed'}"]
    if result.past_retention:
        parts.append(f"{format_count(result.past_retention, 'record')} past retention")
    parts += [
        f"{format_count(getattr(result, name), noun)} {description}"
        for name, (noun, description) in TOMBSTONE_COUNTERS.items()
        if getattr(result, name)
    ]
    size = f"log {format_size(result.octets_before)} -> {format_size(result.octets_after)}"
    print_line(f"{result.topic}: {'would clean' if result.dry_run else 'cleaned'}: {', '.join(parts)}; {size}")
    for partition in result.partitions:
        has_moved = partition.to_start > partition.from_start
        start = f", log start {partition.from_start} -> {partition.to_start}" if has_moved else ""
        reason = "cleanup.policy or history.keep" if partition.reason == NO_COMPACTION else partition.reason
        decision = f"cleaned ({reason})" if partition.selected else f"not cleaned ({reason})"
        total = partition.clean_octets + partition.cleanable_octets
        dirty = f"dirty ratio {partition.dirty_ratio:.0%} of {format_size(total)}"
        print_line(f"  partition {partition.partition}: {decision}, {dirty}{start}")
        for segment in partition.segments:
            summary = _describe_segment(segment)
            if summary:
                print_line(f"    segment [{segment.base}, {segment.end}): {summary}")
        for text in partition.blocked_by:
            print_line(f"    blocked: {text}")
        if partition.error:
            print_line(f"    failed: {partition.error}")


def _describe_segment(segment: SegmentCleaning) -> str:
    if segment.past_retention:
        return f"{segment.past_retention} past retention, the whole segment"
    removed = {
        f"{segment.superseded} superseded": segment.superseded,
        f"{format_count(segment.expired, 'tombstone')} expired": segment.expired,
        f"{segment.unkeyed} without a key": segment.unkeyed,
    }
    if parts := [text for text, number in removed.items() if number]:
        return f"{', '.join(parts)}, {segment.records - segment.dropped} kept"
    return "" if segment.kept_because in (None, "not-selected") else f"kept ({segment.kept_because})"


def print_truncated(result: Truncated, *, line: Callable[[str], None] = print_line) -> None:
    """Print the result of a truncation. A dry run that would be rejected prints the reason first."""
    starts = ", ".join(
        f"{index}: {start} (from {result.from_offsets[index]})" for index, start in result.to_offsets.items()
    )
    segments = f", {format_count(result.segments, 'complete segment')}" if result.segments else ""
    removed = f"{format_count(result.records, 'record')} ({format_size(result.octets)}{segments})"
    if result.refusal is not None:
        line(f"{result.topic}: would be rejected (LOG_HELD): {result.refusal}")
        line(f"  once unblocked, it would remove {removed}, and the log would start at {starts}")
    else:
        line(f"{result.topic}: {'would remove' if result.dry_run else 'removed'} {removed}; the log starts at {starts}")


def print_records_deleted(result: RecordsDeleted, *, line: Callable[[str], None] = print_line) -> None:
    """Print the new log start offset of a partition and the number of records removed."""
    action = "would remove" if result.dry_run else "removed"
    start = f"the log of partition {result.partition} starts at {result.to_offset} (from {result.from_offset})"
    line(f"{result.topic}: {action} {format_count(result.records, 'record')}; {start}")


# Why a record is not the latest for its key. The winning record's offset follows the text.
REASONS = {
    "older-version": "older version than",
    "no-version": "no version, unlike",
    "earlier-offset": "before",
    "before-unversioned-delete": "before a delete, so superseded by",
}
# What the cleaner will do with a record. A time follows the text where there is one.
ACTIONS = {
    "latest-stays": "kept: latest record",
    "tombstone-waits-for-a-clean": "next clean sets its delete horizon",
    "tombstone-goes-at": "removable from",
    "goes-with-the-next-clean": "removed by the next clean",
    "goes-when-dirty-enough": "removed once the log is dirty enough",
    "active": "kept: active segment",
    "min-compaction-lag": "kept: compaction lag until",
    "policy": "kept: cleanup.policy or history.keep",
    "gone": "no longer in the log",
}


def print_explained(result: Explained) -> None:
    """Print a table of a key's records for each partition."""
    rule = f"{'if the rule were' if result.hypothetical else 'rule'} {result.rule}"
    if not result.partitions:
        print_line(f"{result.topic}, key {format_cell(result.key)} ({rule}): not found in the log or the latest table")
    for partition in result.partitions:
        offset = partition.latest_offset
        latest = "no row in the latest table" if offset is None else f"the latest table has offset {offset}"
        print_line(
            f"{result.topic}, key {format_cell(result.key)}, partition {partition.partition} ({rule}): {latest},"
            f" merged up to {partition.merged_to}"
        )
        columns = ["offset", "timestamp", "version", "value", "outcome", "cleaner", "load"]
        print_table(
            columns,
            [
                [
                    record.offset,
                    f"{record.timestamp:%Y-%m-%d %H:%M:%S}",
                    "-" if record.version is None else record.version,
                    "tombstone" if record.tombstone else record.value,
                    _describe_outcome(record),
                    _describe_cleaner_action(record),
                    _describe_origin(record),
                ]
                for record in partition.records
            ],
        )
        if partition.cleaned:
            print_line(f"  The log was cleaned below offset {partition.cleaned}, so superseded records may be missing.")


def _describe_outcome(record: ExplainedRecord) -> str:
    text = "the latest" if record.reason is None else f"{REASONS[record.reason]} offset {record.lost_to}"
    if record.late_behind is not None:
        text += ", late" if record.late_behind == record.lost_to else f", late relative to offset {record.late_behind}"
    return text + ("" if record.merged else ", not merged yet") + (", invalid version" if record.invalid else "")


def _describe_origin(record: ExplainedRecord) -> str:
    load = (record.load or "-")[:SHORT_ID_LENGTH]
    return load if record.file is None else f"{load} {record.file.rpartition('/')[2]}"


def _describe_cleaner_action(record: ExplainedRecord) -> str:
    at = "" if record.cleaner_at is None else f" {record.cleaner_at:%Y-%m-%d %H:%M}"
    return ACTIONS[record.cleaner] + at


def print_what_if(result: WhatIf) -> None:
    """Print how many keys would change under another ordering rule, with examples."""
    print_line(
        f"{result.topic}: with rule {result.to_rule} instead of {result.from_rule}, {result.changed} of"
        f" {format_count(result.keys, 'key')} would have a different latest record; {result.deleted} would be deleted,"
        f" {result.live_again} would be live again"
    )
    if result.examples:
        columns = ["partition", "key", "current offset", "new offset"]
        print_table(
            columns,
            [
                [example["partition"], example["key"], example["from_offset"], example["to_offset"]]
                for example in result.examples
            ],
        )
    if result.incomplete:
        partitions = ", ".join(map(str, result.incomplete))
        print_message(
            f"The log of partition {partitions} no longer contains every record. Removed records were not compared, and"
            " the rule cannot be changed."
        )


def print_requeued(result: Requeued) -> None:
    """Print the result of a requeue."""
    action = "would requeue" if result.dry_run else "requeued"
    print_line(
        f"{result.topic}: {action} {format_count(result.records, 'record')}{format_offset_ranges(result.offsets)}"
    )
    if result.overwritten:
        keys = ", ".join(result.overwritten[:20])
        print_message(f"Newer records of these keys {'would be' if result.dry_run else 'were'} overwritten: {keys}.")


def print_dropped(result: Dropped) -> None:
    """Print how many records were dropped from quarantine."""
    action = "would drop" if result.dry_run else "dropped"
    print_line(f"{result.topic}: {action} {format_count(result.records, 'record')}: {result.reason}")


def print_initialized(result: Initialized) -> None:
    """Print the starter suite files that were written."""
    print_line(f"{result.topic}: wrote {format_count(len(result.files), 'suite file')} to {result.folder}")
    for name in result.files:
        print_line(f"  {name}")
    for name in result.kept:
        print_line(f"  {name} already exists and was kept")
    if result.left_out:
        print_line(
            f"  omitted {format_count(len(result.left_out), 'rule')} over the limit per stage; combine rules with AND:"
            f" {', '.join(result.left_out[:9])} …"
        )


def print_verdict(result: Verdict) -> None:
    """Print the result of an audit, with a line for each rule that did not pass."""
    passed = len(result.of(PASSED))
    version = "" if result.version is None else f" of version {result.version}"
    print_line(
        f"{result.topic}: {result.outcome}: {passed} of {format_count(len(result.findings), 'rule')} passed,"
        f" audit{version}, run {result.run}"
    )
    for finding in result.findings:
        if finding.outcome != PASSED:
            keys = f"; keys: {', '.join(format_cell(key) for key in finding.keys)}" if finding.keys else ""
            print_line(
                f"  {finding.outcome} ({finding.severity}) {finding.rule}: {finding.description}:"
                f" {format_cell(finding.observed)}{keys}"
            )
