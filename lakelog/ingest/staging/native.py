"""Validate and summarize in-memory records, as `ingest.staging.spark` does for a DataFrame."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from lakelog.errors import InvalidRequest, build_needs_spark_error
from lakelog.ingest.columns import match_aliases
from lakelog.ingest.files import arrow
from lakelog.ingest.inputs.json_lines import require_string_map_keys
from lakelog.ingest.inputs.opening import list_paths
from lakelog.ingest.staging import hazards, native_hazards
from lakelog.ingest.staging.invalid_records import summarize_problems
from lakelog.ingest.staging.missing_columns import describe_missing, find_native_losses
from lakelog.ingest.staging.native_tables import RowParser
from lakelog.ingest.staging.spark import build_negative_offsets_error
from lakelog.ingest.values import leading_zeros
from lakelog.ingest.values import native_records as records
from lakelog.ingest.values import serialization as values
from lakelog.ingest.values.native import LineParser
from lakelog.ingest.values.native_records import NewColumn, Record, RecordProblem
from lakelog.model.expected_offsets import UNCONDITIONAL
from lakelog.model.hazards import Hazard, apply_policy, is_reported
from lakelog.model.input_settings import ALIASES, HAZARD_POLICY, ONLY_KEYS, parse_aliases
from lakelog.model.problems import WRONG_FIELDS
from lakelog.model.records import MAX_TIMESTAMP_MS, MIN_TIMESTAMP_MS
from lakelog.model.segments import PartitionBatch
from lakelog.model.topic_log import TopicLog
from lakelog.model.version_headers import decode_version

# The limits of one batch. Python records are measured as JSON, and tables as Arrow.
MAX_RECORDS = 100_000
MAX_BYTES = 64 << 20
# The timestamp of a Kafka record that has none.
UNDATED_MS = -1


@dataclass(frozen=True)
class NativeBatch:
    """Valid records in request order and by partition, with the other fields of `staging.Batch`."""

    rows: list[Record]
    by_partition: dict[int, list[Record]]
    shares: dict[int, PartitionBatch]
    conditional: bool
    warnings: dict[str, int]


def collect_input(log: TopicLog, source: Any) -> Any:
    """Consume a source, and return it as an Arrow table or a list of JSON lines.

    Raises:
        NotReady: The source is too large, or only Spark can read it (NEEDS_SPARK).
    """

    def check_size(count: int, size: int) -> None:
        if count > MAX_RECORDS or size > MAX_BYTES:
            limits = f"{MAX_RECORDS:,} records or {MAX_BYTES >> 20} MiB"
            raise build_needs_spark_error(f"Appending more than {limits} in one batch", log.root)

    if list_paths(source) or hasattr(type(source), "sparkSession"):
        raise build_needs_spark_error("Appending files or a Spark DataFrame", log.root)
    aliases = parse_aliases(log.config.text(ALIASES))

    def rename(names: Sequence[Any]) -> list[Any]:
        renames = match_aliases([name for name in names if isinstance(name, str)], aliases)
        return [renames.get(name, name) for name in names]

    def rename_record(item: Any) -> Any:
        return dict(zip(rename(list(item)), item.values(), strict=True)) if isinstance(item, Mapping) else item

    if arrow.is_arrow(source):
        table = arrow.normalize_table(source)
        check_size(table.num_rows, table.nbytes)
        return table.rename_columns(rename(table.column_names))
    if not isinstance(source, Iterable) or isinstance(source, (bytes, bytearray)):
        raise InvalidRequest(
            f"append does not accept {type(source).__name__}. Pass a DataFrame (pandas, polars, Arrow), a dict, or an"
            " iterable of dicts."
        )
    require_string_map_keys(log.types)
    lines = []
    size = 0
    items = [source] if isinstance(source, Mapping) else source
    for line in values.serialize_records(map(rename_record, items) if aliases else items, vars(log.types)):
        lines.append(line)
        size += len(line)
        check_size(len(lines), size)
    return lines


def stage_input(
    log: TopicLog,
    collected: Any,
    now: int,
    *,
    listed: int,
    look_up: native_hazards.LookUp = lambda log, keys: (),
    find_unused: Callable[[TopicLog, list[str]], list[str]] = lambda log, names: [],
    file: str = "",
) -> NativeBatch:
    """Convert, validate and summarize the result of `collect_input`.

    ``look_up`` reads the keys of records that may be a hazard, and ``file`` is where the records came from.
    ``find_unused`` returns the columns that the input may lack.

    Raises:
        InvalidRequest: Columns or expected offsets are invalid.
        InvalidRecords: Records are invalid.
        NotReady: The input has a column to add to the topic (NEEDS_SPARK).
    """
    policy = log.config.text("unknown.columns")
    missing: dict[Hazard, int] = {}
    try:
        if isinstance(collected, list):
            rows = _validate_all(log, collected, LineParser(log.types, policy).parse, now, listed)
            zeros = leading_zeros.count_in_json(collected, log.types)
        else:
            parser = RowParser(collected, log.types, policy)
            rows = _validate_all(log, parser.read_rows(), parser.parse, now, listed)
            missing = _find_missing(log, parser, rows, find_unused(log, list(parser.missing)))
            zeros = parser.count_leading_zeros(log.types)
    except NewColumn as column:
        raise build_needs_spark_error(f"Adding the column {column} to {log.name}", log.root) from None
    by_partition: dict[int, list[Record]] = {}
    for number, record in enumerate(rows):
        others = by_partition.setdefault(record.partition, [])
        record.number = number
        record.position = len(others)
        record.tombstone = bool(record.tombstone) or record.value is None
        others.append(record)
    shares = {partition: _summarize(partition, share, now) for partition, share in by_partition.items()}
    conditional = any(record.conditional for record in rows)
    of_rows = native_hazards.find_hazards(log, rows, collected, now, look_up=look_up, file=file)
    confirmed = {hazard: count for hazard, count in missing.items() if _confirm_missing(log, hazard, rows, look_up)}
    warnings = {str(hazard): count for hazard, count in missing.items() if hazard not in confirmed}
    warnings |= apply_policy(log, hazards.add_row_hazards(log, confirmed, of_rows))
    if log.config.text(HAZARD_POLICY) != "ignore":
        warnings |= zeros
    return NativeBatch(rows, by_partition, shares, conditional, warnings)


def _validate_all(
    log: TopicLog, items: Iterable[Any], parse: Callable[[Any], Record], now: int, listed: int
) -> list[Record]:
    validator = _Validator(log, now)
    rows = []
    problems = []
    names = set()
    for number, item in enumerate(items):
        try:
            rows.append(parse(item))
            validator.complete(rows[-1])
        except RecordProblem as problem:
            problems.append({"record": number, "reason": str(problem)})
            if problem.kind:
                problems[-1]["kind"] = problem.kind
            names.add(problem.name)
    negative = sum(record.expected_offset < UNCONDITIONAL for record in rows)
    if negative and log.config.flag("check.expected.offsets"):
        raise build_negative_offsets_error(negative)
    if problems:
        raise summarize_problems(problems[:listed], names, len(problems))
    return rows


def _find_missing(log: TopicLog, parser: RowParser, rows: Sequence[Record], unused: Sequence[str]) -> dict[Hazard, int]:
    """Describe the effect of missing columns on the records that are not explicit deletes."""
    has_value = "value" in parser.columns
    affected = [row for row in rows if not row.tombstone and not (has_value and row.value is None)]
    if not parser.missing or not affected:
        return {}
    only_keys = all(row.value is None for row in affected)
    missing = [name for name in parser.missing if name not in unused]
    found = describe_missing(log, "The input", missing, log.rule.columns, only_keys=only_keys)
    return {hazard: len(affected) for hazard in found if is_reported(log.config, hazard.kind)}


def _confirm_missing(log: TopicLog, hazard: Hazard, rows: Sequence[Record], look_up: native_hazards.LookUp) -> bool:
    """Return whether a stored row loses by a missing column, and give the hazard its examples."""
    lacking = [row for row in rows if row.key is not None and (hazard.kind == ONLY_KEYS or not row.tombstone)]
    losses = find_native_losses(log, hazard, lacking, look_up(log, [row.key for row in lacking]))
    hazard.examples = losses.examples
    return losses.count > 0


def _summarize(partition: int, share: Sequence[Record], now: int) -> PartitionBatch:
    stored = [record.timestamp // 1000 for record in share]
    times = [now if ms == UNDATED_MS else ms for ms in stored]
    size = sum(record.size for record in share)
    return PartitionBatch(partition, len(share), size, times[0], max(times), stored[0] == UNDATED_MS)


class _Validator:
    """Applies `staging.validate_records` to one record at a time."""

    def __init__(self, log: TopicLog, now: int) -> None:
        config = log.config
        self.log = log
        self.now = now
        self.key: Any = log.types.key
        self.value: Any = log.types.value
        self.key_required = config.policy("compact")
        self.strict = config.flag("tombstone.strict")
        self.checks_header = log.rule.strategy == "header" and config.text("compaction.header.invalid") == "reject"
        self.uses_create_time = config.text("message.timestamp.type") == "CreateTime"
        self.spans = {side: config.number(f"message.timestamp.{side}.max.ms") for side in ("before", "after")}
        self.max_size = config.number("max.message.bytes")

    def complete(self, record: Record) -> None:
        """Fill in a record's defaults and size, or raise `RecordProblem`."""
        partitions = self.log.partitions
        if record.expected_offset is None:
            record.expected_offset = UNCONDITIONAL
        record.stamped = record.timestamp is not None
        if record.stamped:
            self._check_timestamp(record.timestamp // 1000)
        if not (record.stamped and self.uses_create_time):
            record.timestamp = self.now * 1000
        if record.key is None and self.key_required:
            raise RecordProblem("has no key, and the log is compacted by key", kind=WRONG_FIELDS)
        if record.key is not None and not records.has_content(record.key):
            raise RecordProblem("has a key whose fields are all null", kind=WRONG_FIELDS)
        if record.partition is None:
            record.partition = 0 if partitions == 1 else records.hash_key(record.key, self.key) % partitions
        if not 0 <= record.partition < partitions:
            raise RecordProblem(f"partition should be from 0 to {partitions - 1} but is {record.partition}")
        if self.strict and record.value is None and not record.tombstone:
            raise RecordProblem("has a null value without the tombstone flag (tombstone.strict)")
        record.size = records.measure_size(record.key, self.key, "key")
        record.size += records.measure_size(record.value, self.value, "value")
        if record.headers:
            headers = [(header["key"] or "", header["value"]) for header in record.headers if header]
            record.size += sum(len(name.encode()) + len(data or b"") for name, data in headers)
            self._check_version(dict(headers))
        if record.size > self.max_size:
            raise RecordProblem(
                f"has {record.size} bytes, more than max.message.bytes={self.max_size}", "MESSAGE_TOO_LARGE"
            )

    def _check_version(self, headers: Mapping[str, bytes | None]) -> None:
        rule = self.log.rule
        if self.checks_header and rule.header in headers:
            if decode_version(headers[rule.header], rule.encoding) is None:
                raise RecordProblem(
                    f"the header {rule.header} is not a valid {rule.encoding} version"
                    " (compaction.header.invalid=reject)"
                )

    def _check_timestamp(self, ms: int) -> None:
        if not MIN_TIMESTAMP_MS <= ms <= MAX_TIMESTAMP_MS:
            raise RecordProblem(f"timestamp is not in the years 1 to 9999: {ms}", "INVALID_TIMESTAMP")
        side = "before" if ms < self.now else "after"
        if self.uses_create_time and ms != UNDATED_MS and abs(ms - self.now) > self.spans[side]:
            raise RecordProblem(
                f"timestamp {ms} ({records.format_time(ms * 1000)[:19]}) is more than"
                f" message.timestamp.{side}.max.ms={self.spans[side]} {side} now, which is {self.now}: correct it, or"
                " raise that setting",
                "INVALID_TIMESTAMP",
            )
