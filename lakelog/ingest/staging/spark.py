"""Stage an append request: validate each record, materialize the rows if needed, and summarize them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.inputs.opening import ORDER
from lakelog.ingest.request import REST_OF_FILE, Request, list_warning_columns
from lakelog.ingest.staging import screening
from lakelog.ingest.staging.groups import (
    UNVERSIONED,
    collect_groups,
    compute_positions,
    count_tagged_hazards,
    count_warnings,
    is_file_problem,
    require_each_file_once,
)
from lakelog.ingest.staging.hazards import HAZARD_COLUMNS, check_hazards, list_masks, prepare_checks
from lakelog.ingest.staging.invalid_records import list_problems, summarize_problems
from lakelog.ingest.staging.numbering import SLICE, Group, Slices, add_group_columns
from lakelog.ingest.staging.row_hazards import build_suspects, confirm_suspects
from lakelog.ingest.staging.screening import Screening
from lakelog.ingest.staging.unordered_rows import check_order, confirm_file_order
from lakelog.model import limits
from lakelog.model.config import LONG_MAX, TopicConfig
from lakelog.model.expected_offsets import UNCONDITIONAL
from lakelog.model.problems import WRONG_FIELDS_PREFIX
from lakelog.model.records import build_not_null_sql, build_timestamp, measure_record
from lakelog.model.row_rules import VIOLATIONS, RowRules, evaluate_rules, list_rule_input
from lakelog.model.segments import PartitionBatch
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables
from lakelog.storage.markers import raise_marker

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row

UNREADABLE_REMEDY = " The rest of that file is unreadable and cannot be quarantined. Fix the file, or leave it out."


def assign_partition(log: TopicLog, key: Column) -> Column:
    """Compute the default partition of a record from the hash of its key."""
    return F.lit(0) if log.partitions == 1 else F.pmod(F.xxhash64(key), F.lit(log.partitions)).cast("int")


def validate_records(log: TopicLog, request: DataFrame, now: int, keep: Sequence[str | Column] = ()) -> DataFrame:
    """Assign partitions and timestamps, compute sizes, turn null values into tombstones, and validate each record.

    ``problem`` holds a record's first problem, in this order: unparsable, timestamp out of range, invalid, too large.
    ``keep`` names further columns to pass through.
    """
    config = log.config
    append_time = build_timestamp(now, "row_order")
    size = measure_record(log.types, F.col("headers"))
    key_required = F.lit(config.policy("compact"))
    problem = F.when(
        key_required & F.col("key").isNull(),
        f"INVALID_RECORD\t{WRONG_FIELDS_PREFIX}has no key, and the log is compacted by key",
    )
    problem = problem.when(
        F.col("key").isNotNull() & ~F.expr(build_not_null_sql("key", log.types.key)),
        f"INVALID_RECORD\t{WRONG_FIELDS_PREFIX}has a key whose fields are all null",
    )
    problem = problem.when(
        ~F.col("partition").between(0, log.partitions - 1),
        F.concat(
            F.lit(f"INVALID_RECORD\tpartition should be from 0 to {log.partitions - 1} but is "),
            F.col("partition").cast("string"),
        ),
    )
    if config.flag("tombstone.strict"):
        problem = problem.when(
            F.col("value").isNull() & ~F.col("tombstone"),
            "INVALID_RECORD\thas a null value without the tombstone flag (tombstone.strict)",
        )
    if config.text("compaction.header.invalid") == "reject":
        problem = problem.when(
            log.rule.invalid_version(),
            f"INVALID_RECORD\tthe header {log.rule.header} is not a valid {log.rule.encoding} version"
            " (compaction.header.invalid=reject)",
        )
    uses_create_time = config.text("message.timestamp.type") == "CreateTime"
    out_of_range = _check_timestamp_range(now, config) if uses_create_time else F.lit(None).cast("string")
    too_large = F.when(
        size > config.number("max.message.bytes"),
        F.concat(
            F.lit("MESSAGE_TOO_LARGE\thas "),
            size.cast("string"),
            F.lit(f" bytes, more than max.message.bytes={config.number('max.message.bytes')}"),
        ),
    )
    return request.select(
        *ORDER,
        "line",
        F.coalesce("partition", assign_partition(log, F.col("key"))).alias("partition"),
        "key",
        "value",
        "headers",
        (F.coalesce("timestamp", append_time) if uses_create_time else append_time).alias("timestamp"),
        F.col("timestamp").isNotNull().alias("stamped"),
        (F.col("tombstone") | F.col("value").isNull()).alias("tombstone"),
        "expected_offset",
        size.alias("octets"),
        F.coalesce("problem", out_of_range, problem, too_large).alias("problem"),
        "raw",
        *list_warning_columns(request),
        *list_masks(request),
        *list_rule_input(request),
        *keep,
    )


def _check_timestamp_range(now: int, config: TopicConfig) -> Column:
    before = config.number("message.timestamp.before.max.ms")
    after = config.number("message.timestamp.after.max.ms")
    ms = F.unix_millis("timestamp")
    problem = F.when(F.lit(False), "")
    bounds = [("before", ms < F.lit(now - before), before)] if before < LONG_MAX else []
    bounds += [("after", ms > F.lit(min(now + after, LONG_MAX)), after)] if after < LONG_MAX else []
    for side, outside, span in bounds:
        setting = f"message.timestamp.{side}.max.ms"
        message = F.concat(
            F.lit("INVALID_TIMESTAMP\ttimestamp "),
            ms.cast("string"),
            F.lit(" ("),
            F.date_format(F.col("timestamp"), "yyyy-MM-dd HH:mm:ss"),
            F.lit(f") is more than {setting}={span} {side} now, which is {now}: correct it, or raise that setting"),
        )
        problem = problem.when((ms != -1) & outside, message)
    return problem


@dataclass(frozen=True)
class Batch:
    """A staged request that is ready to be written.

    Attributes:
        rows: The records to write, without quarantined ones.
        shares: The statistics of each topic partition.
        bases: For each group, the number to add to ``row_order`` to get the position in the request, and the group's
            last position.
        slices: The division of the groups into tasks, if the batch has several topic partitions.
        records: The number of records.
        conditional: The number of records with an expected offset.
        screening: The row rule results, if there are rules.
        assumed: Whether blocking rules are deferred to the write. If a record fails one, the write fails with
            SOURCE_CHANGED or with the rule's own error.
        warnings: The number of records that each warning affects.
        unversioned_deletes: The number of deletes without a version, if a header or a column orders the topic.
    """

    rows: DataFrame
    shares: dict[int, PartitionBatch]
    bases: Mapping[Group, tuple[int, int]]
    slices: Slices
    records: int
    conditional: int = 0
    screening: Screening | None = None
    assumed: bool = False
    warnings: Mapping[str, int] = field(default_factory=dict)
    unversioned_deletes: int = 0

    def with_positions(self) -> DataFrame:
        """Return the rows with their position in the request (``record``) and in their partition (``position``)."""
        added = ("group_base", "group_last", SLICE)
        by_group = {group: (*bounds, self.slices.numbers[group]) for group, bounds in self.bases.items()}
        rows = add_group_columns(self.rows, added, by_group)
        # If rereading the source yields extra or invalid rows, fail here, before anything is committed.
        position = F.col("row_order") + F.col("group_base")
        changed = raise_marker(tables.SOURCE_CHANGED, "row_order").cast("bigint")
        unchanged = (position <= F.col("group_last")) & F.col("problem").isNull()
        if not self.conditional:
            unchanged = unchanged & (F.coalesce("expected_offset", F.lit(UNCONDITIONAL)) <= UNCONDITIONAL)
        rows = rows.withColumn("record", F.when(unchanged, position).otherwise(changed))
        if len(self.shares) == 1:
            return rows.withColumn("position", F.col("record")).drop(*added)
        rows = rows.withColumn("position", self.slices.build_position("record"))
        # A record that has moved to another partition would take a position of the next slice.
        checked = F.when(F.col("position") < self.slices.build_end(), F.col("position")).otherwise(changed)
        return rows.withColumn("position", checked).drop(*added)


def stage_request(
    log: TopicLog, request: Request, now: int, *, listed: int = 20, rules: RowRules | None = None, assume: bool = False
) -> Batch:
    """Validate and summarize a request, ensuring that the rows counted here are the rows written later.

    Input that is not repeatable is evaluated once and materialized, since it might return other rows or another order
    next time. So are records with expected offsets, which are checked before the write. Repeatable input is read
    again by the write, which repeats the validation.

    With ``rules``, the results are in `Batch.screening`. If the rules quarantine records, the batch contains only the
    accepted ones. A request is not split if it has expected offsets or if its rules reject entire batches; the caller
    then decides from the results. ``assume`` avoids evaluating blocking rules twice for repeatable input by deferring
    them to the write. Use it when no record is expected to fail.

    Raises:
        InvalidRequest: Expected offsets are checked and one is below -1, or the topic rejects a hazard.
        InvalidRecords: Records are invalid and are not quarantined. The unread rest of a corrupt file never is.

    Cost: one Spark job. Materialized rows are kept on local disk.
    """
    checked = log.config.flag("check.expected.offsets")
    suspects = [column.alias(name) for name, column in build_suspects(log, request, now).items()]
    rows = validate_records(log, prepare_checks(log, request), now, keep=suspects)
    if log.rule.strategy in ("header", "column"):
        rows = rows.withColumn(UNVERSIONED, F.col("tombstone") & log.rule.version().isNull())
    deferred: RowRules | None = None
    if rules is not None and assume and request.repeatable:
        rules, deferred = rules.split_by_effect()
    if rules is not None:
        rows = evaluate_rules(rows, log.types, rules, now, unless="problem")
    if not request.repeatable:
        rows = frames.checkpoint_lazily(rows)
    groups = collect_groups(rows, now, rules)
    request.require_unchanged()
    conditional = sum(row["conditional"] for row in groups)
    if request.repeatable and not request.held and conditional and checked:
        rows = frames.checkpoint_lazily(rows)
        groups = collect_groups(rows, now, rules)
    if sum(row["all"] for row in groups) > limits.SINGLE_TASK_MAX_RECORDS:
        frames.seal_checkpoint(rows)
    positions = compute_positions(groups)
    if not request.offsets:
        require_each_file_once(groups, positions)
    invalid_offsets = sum(row["below"] for row in groups)
    if invalid_offsets and checked:
        raise build_negative_offsets_error(invalid_offsets)
    if rules is None:
        _require_valid(rows, groups, positions, request, listed)
        batch = _build_batch(rows, groups)
        notices = _check_rows(log, request, rows, groups, positions, None)
        return replace(batch, warnings={**batch.warnings, **notices})
    all_or_nothing = not rules.quarantine or bool(conditional and checked)
    _require_valid(rows, groups, positions, request, listed, of_files=not all_or_nothing)
    results = screening.summarize_rules(rules, rows, groups, positions)
    notices = _check_rows(log, request, rows, groups, positions, rules)
    if deferred is not None:
        rows = evaluate_rules(rows.drop(VIOLATIONS), log.types, deferred, now, unless="problem")
        batch = replace(_build_batch(rows.withColumn("problem", _build_rule_problem(deferred)), groups), assumed=True)
    elif not results.aside:
        batch = _build_batch(rows.withColumn("problem", _build_rule_problem(rules)), groups)
    elif all_or_nothing:
        batch = _build_batch(rows, groups)
        failing = rows.withColumn("problem", _build_rule_problem(rules)).filter("problem IS NOT NULL")
        results = replace(results, problems=list_problems(failing, request, positions, listed))
    else:
        batch = _build_batch(screening.select_accepted(rows, rules), groups, screening.compute_renumbering(groups))
    return replace(batch, screening=results, warnings={**batch.warnings, **notices})


def _check_rows(
    log: TopicLog,
    request: Request,
    rows: DataFrame,
    groups: Sequence[Row],
    positions: Mapping[Group, tuple[int, int, int]],
    rules: RowRules | None,
) -> dict[str, int]:
    """Stop at the hazards of the rows that ``rules`` accept, and return the notices."""
    accepted = rows.filter(F.col("problem").isNull() if rules is None else screening.is_accepted(rules))
    of_rows = confirm_suspects(log, request, accepted, groups, positions)
    of_rows |= check_order(log, request, accepted, groups) | count_tagged_hazards(rows, groups)
    request = confirm_file_order(log, request, accepted)
    return check_hazards(log, request, accepted, groups, of_rows)


def build_negative_offsets_error(count: int) -> InvalidRequest:
    """Build the error for records with an expected offset below -1."""
    return InvalidRequest(
        f"Found {format_count(count, 'record')} with an expected offset below -1.",
        effect=NOTHING_WRITTEN,
        fix="Use 0 or more, or -1 for an unconditional append.",
    )


def _build_rule_problem(rules: RowRules) -> Column:
    """Return a row's problem, counting a failed blocking rule as one."""
    names = F.array_join(rules.names(splitting=True), ", ")
    return F.coalesce("problem", F.when(rules.is_excluded(), F.concat(F.lit("GATE_FAILED\tbreaks "), names)))


def _require_valid(
    rows: DataFrame, groups: list[Row], positions: Any, request: Request, listed: int, *, of_files: bool = False
) -> None:
    """Raise `InvalidRecords` if any record has a problem.

    With ``of_files``, only problems that concern other records too count; the others are quarantined.
    """
    count = sum(row["of_files" if of_files else "problems"] for row in groups)
    if count:
        problems = rows.filter(is_file_problem() if of_files else F.col("problem").isNotNull())
        names = [row["name"] for row in problems.selectExpr(f"{screening.PROBLEM_NAME} AS name").distinct().collect()]
        entries = list_problems(problems, request, positions, listed)
        is_unreadable = of_files and REST_OF_FILE in names
        raise summarize_problems(entries, names, count, UNREADABLE_REMEDY if is_unreadable else "")


def summarize_rows(rows: DataFrame, now: int) -> Batch:
    """Build a batch from a subset of staged rows, with positions starting at 0."""
    return _build_batch(rows, collect_groups(rows, now))


def _build_batch(rows: DataFrame, groups: list[Row], renumbered: Mapping[Group, int] | None = None) -> Batch:
    """Build a batch from rows and their groups. Pass ``renumbered`` if ``rows`` has only the accepted records."""
    count_column = "all" if renumbered is None else "records"
    starts = renumbered or {}
    bases = {
        group: (first - starts.get(group, min_order), last)
        for group, (first, min_order, last) in compute_positions(groups, count_column).items()
    }
    shares: dict[int, PartitionBatch] = {}
    files: dict[int, Counter[str]] = {}
    for row in groups:
        if not row[count_column]:
            continue
        files.setdefault(row["partition"], Counter())[row["src"] or ""] += row[count_column]
        previous = shares.get(row["partition"])
        shares[row["partition"]] = PartitionBatch(
            row["partition"],
            row[count_column] + (previous.records if previous else 0),
            row["octets"] + (previous.octets if previous else 0),
            previous.first_ms if previous else row["first_ms"],
            max(row["largest_ms"], previous.largest_ms if previous else row["largest_ms"]),
            previous.undated if previous else row["undated"],
        )
    return Batch(
        rows,
        {index: replace(share, files=_list_files(files[index])) for index, share in shares.items()},
        bases,
        Slices.of_request(groups, count_column),
        sum(row[count_column] for row in groups),
        sum(row["conditional"] for row in groups),
        warnings=count_warnings(rows, groups, without=HAZARD_COLUMNS),
        unversioned_deletes=sum(row["unversioned"] for row in groups),
    )


def _list_files(counts: Mapping[str, int]) -> tuple[tuple[str, int], ...]:
    """Turn the record count of each ``src`` into that of each file. A DataFrame or Kafka partition has no path."""
    if not all("/" in source for source in counts):
        return ()
    return tuple((format_file_path(source), records) for source, records in counts.items())
