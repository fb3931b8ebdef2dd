"""Lookups, fresh reads and history without a JVM.

delta-rs reads both tables. DuckDB ranks the records with the SQL that Spark runs, and returns only row numbers, so the
result never passes through its type system.
"""

# The queries interpolate only numbers and quoted names.
# ruff: noqa: S608

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, reduce
from typing import TYPE_CHECKING, cast

from lakelog.latest import history, history_columns, ordering_sql
from lakelog.latest.change_times import find_time_bounds, joins_equal_periods
from lakelog.latest.fresh import TopicState
from lakelog.latest.key_filter import MAX_KEYS, KeyFilter
from lakelog.latest.native_scan import build_flat_fields, flatten_columns, require_latest_table
from lakelog.latest.period_ids import compute_period_ids
from lakelog.metadata.control_rows import CONTROL_BUCKET
from lakelog.model import derived
from lakelog.model.delta_types import DeltaType, build_struct
from lakelog.model.names import TableRef
from lakelog.model.ordering import OrderingRule
from lakelog.model.topic_log import TopicLog
from lakelog.model.tracked_columns import list_tracked_columns
from lakelog.model.version_headers import decode_version
from lakelog.storage.deltars.arrow_types import evolve_array, to_arrow_type
from lakelog.storage.deltars.row_groups import read_matching_rows
from lakelog.storage.deltars.rows import Rows, simplify_table, sort_batches
from lakelog.storage.deltars.table import Table
from lakelog.storage.duckdb_session import connect_duckdb

if TYPE_CHECKING:
    import duckdb
    import pyarrow

    from lakelog.ingest.values.native_records import Record

# A fresh read joins the latest table with the tail in chunks of about this many bytes.
CHUNK_BYTES = 128 << 20
# A lookup of more keys reads most row groups of its files anyway.
MAX_SELECTIVE_KEYS = 100
HEADERS = DeltaType("array", elementType=build_struct([("key", DeltaType("string")), ("value", DeltaType("binary"))]))
HAS_DERIVED_VERSION = (
    f"coalesce(list_contains(list_transform(headers, lambda item: item['key']), '{derived.VERSION}'), false)"
)


@dataclass(frozen=True)
class NativeReader:
    """Reads the rows of a topic that was opened without a session, optionally only those of some keys."""

    log: TopicLog
    keys: KeyFilter | None = None
    with_headers: bool = False

    def read_merged(self, silver: Table) -> Rows:
        """Return the live rows of a version of the latest table, which may have been built under another rule."""
        require_latest_table(silver)
        schema = self._build_schema(silver.schema["version"].dataType)
        return self._to_rows(schema, lambda: self._scan_stored(silver, schema, live=True))

    def read_fresh(self, get_state: Callable[[], TopicState], *, deleted: bool = False) -> Rows:
        """Return the live rows or tombstones that a merge would produce. The tail is held in memory."""

        def read() -> Iterator[pyarrow.RecordBatch]:
            from pyarrow import compute

            for batch in self._overlay(get_state()):
                tombstone = batch.column("tombstone")
                yield batch.filter(
                    compute.and_(tombstone, batch.column("control").is_null()) if deleted else compute.invert(tombstone)
                )

        return self._to_rows(self._schema, read)

    def read_keys(self, state: TopicState) -> Iterator[pyarrow.Array]:
        """Yield every key that has a row, a tombstone or a remembered version, merged or not."""
        return (batch.column("key") for batch in self._overlay(state))

    def read_columns(self, state: TopicState, names: Sequence[str]) -> Iterator[pyarrow.RecordBatch]:
        """Yield some stored columns for the keys of `read_keys`."""
        return (batch.select(list(names)) for batch in self._overlay(state))

    def read_history(self, get_state: Callable[[], TopicState], *, fresh: bool = False) -> Rows:
        """Return the rows of `history.build_history_sql`, in order. The records are held in memory."""
        fields = history_columns.list_period_fields(self.log)
        if not history_columns.has_period_id(self.log.config):
            fields.pop()
        time_bounds = find_time_bounds(self.log)
        reader = replace(self, with_headers=self.log.rule.versioned or time_bounds is not None)
        is_derived = HAS_DERIVED_VERSION if reader.with_headers else "false"

        def read() -> Iterator[pyarrow.RecordBatch]:
            state = get_state()
            merged = ordering_sql.build_below_offsets_sql(state.progress.next)
            batches = list(reader._scan_records(state, merged if state.tail_starts and not fresh else "true"))
            if history.find_removed_ranges(state):
                batches += reader._scan_current(state)
            if not batches:
                return
            records = _number_rows(batches)
            with connect_duckdb() as db:
                source = self._register(db, "records", records)
                query = ordering_sql.build_intervals_sql(
                    self.log.rule,
                    source,
                    content="value",
                    derived=is_derived,
                    position="number",
                    tracked=self._build_tracked_sql(),
                    times=time_bounds.duckdb_times if time_bounds else None,
                )
                order = f"{_build_comparable_sql('key', self._schema['key'].dataType)}, `partition`, place"
                times = ", start_micros, end_micros" if time_bounds else ""
                selected = f"number, valid_from, valid_to, is_current{times}"
                shown, starts, ends, current, *micros = _run(db, f"SELECT {selected} FROM ({query}) ORDER BY {order}")
            if not len(shown):
                return
            rows = records.take(shown)
            position = records["version" if self.log.rule.versioned else "offset"]
            start, end = self._to_bounds(position.take(starts), position.take(ends), micros, current)
            columns = [start, end, current]
            if len(fields) > len(columns):
                columns.append(compute_period_ids(rows, self._schema["key"].dataType, start, fields[0][1]))
            for (name, _), column in zip(fields, columns, strict=True):
                rows = rows.append_column(name, column)
            yield from rows.to_batches()

        return self._to_rows(self._schema, read, fields)

    def _to_bounds(
        self,
        starts: pyarrow.ChunkedArray,
        ends: pyarrow.ChunkedArray,
        micros: Sequence[pyarrow.ChunkedArray],
        is_current: pyarrow.ChunkedArray,
    ) -> tuple[pyarrow.ChunkedArray, pyarrow.ChunkedArray]:
        """Turn the versions or offsets at which periods start and end, and their times if any, into the bounds."""
        import pyarrow
        from pyarrow import compute

        bounds = find_time_bounds(self.log)
        if bounds is None:
            return starts, ends
        start_micros, end_micros = micros
        if (open_end := history_columns.find_open_end(self.log, bounds)) is not None:
            end_micros = compute.if_else(is_current, pyarrow.scalar(open_end, pyarrow.int64()), end_micros)
        time_type = to_arrow_type(DeltaType(bounds.type_name))
        return bounds.to_bounds(start_micros, starts, time_type), bounds.to_bounds(end_micros, ends, time_type)

    def _build_tracked_sql(self) -> str | None:
        """Select the columns in ``history.columns`` from a value in the form of `_build_comparable_sql`."""
        tracked = list_tracked_columns(self.log)
        if tracked is None:
            return "value" if joins_equal_periods(self.log) else None
        numbers = [self._schema["value"].dataType.names.index(name) + 1 for name in tracked]
        fields = ", ".join(f"f{number} := value.f{number}" for number in numbers)
        return f"struct_pack({fields})" if fields else "true"

    def _overlay(self, state: TopicState) -> Iterator[pyarrow.RecordBatch]:
        """Yield the stored rows that no unmerged record supersedes, then the unmerged records that win."""
        import pyarrow
        from pyarrow import compute

        rule = self.log.rule
        starts = state.tail_starts
        batches = list(self._scan_records(state, ordering_sql.build_from_offsets_sql(starts))) if starts else []
        if not batches:
            yield from self._scan_current(state)
            return
        tail = _number_rows(batches)
        wins = ordering_sql.build_supersedes_sql(rule, "t", "s") + (
            " OR t.barrier IS NOT NULL" if rule.barriers else ""
        )
        with connect_duckdb() as db:
            # Arrow would evaluate the key range that DuckDB derives from a join, and orders NaN differently.
            db.execute("SET disabled_optimizers = 'join_filter_pushdown'")
            winners = ordering_sql.build_winners_sql(rule, self._register(db, "tail", tail))
            db.execute(f"CREATE TABLE winners AS SELECT * EXCLUDE (value) FROM ({_requote(winners)})")
            late: list[pyarrow.Array] = []
            for chunk in _group_batches(self._scan_current(state)):
                stored = _number_rows(chunk)
                stored_numbers, tail_numbers, superseded = _run(
                    db,
                    f"SELECT s.number, t.number, {wins} FROM {self._register(db, 'latest', stored)} s JOIN winners t"
                    " ON s.`partition` = t.`partition` AND s.key IS NOT DISTINCT FROM t.key",
                )
                late += tail_numbers.filter(compute.invert(superseded)).chunks
                yield from _filter_by_number(stored, stored_numbers.filter(superseded), keep=False).to_batches()
            tail = _filter_by_number(tail, _run(db, "SELECT number FROM winners")[0], keep=True)
        yield from _filter_by_number(tail, pyarrow.chunked_array(late, pyarrow.uint64()), keep=False).to_batches()

    def _register(self, db: duckdb.DuckDBPyConnection, name: str, rows: pyarrow.Table) -> str:
        """Register rows with DuckDB, and return them as a ``source`` for `ordering_sql`."""
        db.register(name, rows)
        version, value = (_build_comparable_sql(name, self._schema[name].dataType) for name in ("version", "value"))
        return f"(SELECT * REPLACE ({version} AS version, {value} AS value) FROM {name})"

    def _scan_current(self, state: TopicState) -> Iterator[pyarrow.RecordBatch]:
        if not state.progress.empty:
            yield from self._scan_stored(_open_version(self.log.silver, state.progress.version), self._schema)

    def _scan_stored(self, silver: Table, schema: DeltaType, *, live: bool = False) -> Iterator[pyarrow.RecordBatch]:
        from pyarrow import compute

        batches: Iterable[pyarrow.RecordBatch] | None = None
        if self.keys and len(self.keys.keys) <= MAX_SELECTIVE_KEYS:
            condition = self.keys.to_arrow_expression()
            condition = condition & ~compute.field("tombstone") if live else condition
            batches = read_matching_rows(silver, schema.names, condition, ["key", "tombstone"])
        if batches is None:
            batches = self._query(
                silver, schema.names, f"bucket > {CONTROL_BUCKET}" + (" AND NOT tombstone" if live else "")
            )
        for columns in self._convert(batches, silver, schema):
            yield _build_batch(columns, schema)

    def _scan_records(self, state: TopicState, condition: str) -> Iterator[pyarrow.RecordBatch]:
        rule = self.log.rule
        bronze = _open_version(self.log.table, state.end.version)
        names = [name for name in self._schema.names if name != "version"]
        if rule.strategy == "header" and not self.with_headers:
            names.append("headers")
        batches = self._query(bronze, names, f"{ordering_sql.IS_KEYED_RECORD} AND {condition}")
        for columns in self._convert(batches, bronze, self._schema):
            yield _build_batch({**columns, "version": _extract_versions(rule, columns)}, self._schema)

    def _query(self, table: Table, names: Sequence[str], condition: str) -> Iterator[pyarrow.RecordBatch]:
        query = _requote(f"SELECT {', '.join(f'`{name}`' for name in names)} FROM t WHERE {condition}")
        return table.query_batches(f"{query} AND {self.keys.to_datafusion_sql()}" if self.keys else query)

    def _convert(
        self, batches: Iterable[pyarrow.RecordBatch], table: Table, schema: DeltaType
    ) -> Iterator[dict[str, pyarrow.Array]]:
        """Yield non-empty batches of the wanted keys, with values and versions in the types of ``schema``."""
        for batch in map(simplify_table, batches):
            rows = self.keys.filter_rows(batch) if self.keys else batch
            if rows.num_rows:
                columns = dict(zip(rows.schema.names, rows.columns, strict=True))
                for name in {"value", "version"}.intersection(columns):
                    columns[name] = evolve_array(columns[name], table.schema[name].dataType, schema[name].dataType)
                yield columns

    @cached_property
    def _schema(self) -> DeltaType:
        """The columns that records and stored rows have in common under the topic's rule."""
        rule = self.log.rule
        value = cast("DeltaType", self.log.types.value)
        if rule.strategy != "column":
            return self._build_schema(DeltaType("timestamp" if rule.strategy == "timestamp" else "long"))
        fields = [(f"v{index}", value[name].dataType) for index, name in enumerate(rule.columns)]
        return self._build_schema(fields[0][1] if len(fields) == 1 else build_struct(fields))

    def _build_schema(self, version: DeltaType) -> DeltaType:
        return build_struct(
            [
                ("partition", DeltaType("integer")),
                ("key", cast("DeltaType", self.log.types.key)),
                ("value", cast("DeltaType", self.log.types.value)),
                ("timestamp", DeltaType("timestamp")),
                ("version", version),
                ("offset", DeltaType("long")),
                ("tombstone", DeltaType("boolean")),
                ("control", DeltaType("string")),
                *([("headers", HEADERS)] if self.with_headers else []),
            ]
        )

    def _to_rows(
        self,
        schema: DeltaType,
        read_batches: Callable[[], Iterable[pyarrow.RecordBatch]],
        extra_fields: Sequence[tuple[str, DeltaType]] = (),
    ) -> Rows:
        """Return batches of ``schema`` and ``extra_fields`` as rows with flattened keys and values."""
        key = schema["key"].dataType
        value = schema["value"].dataType
        flat = build_struct([*build_flat_fields(key, value, schema), *extra_fields])

        def flatten() -> Iterator[pyarrow.RecordBatch]:
            import pyarrow

            for batch in read_batches():
                columns = [*flatten_columns(batch, key, value), *(batch.column(name) for name, _ in extra_fields)]
                yield pyarrow.RecordBatch.from_arrays(columns, names=flat.names)

        return Rows(flat, lambda order_by, limit: sort_batches(flatten(), order_by, limit))


def count_tied_deletes(log: TopicLog, state: TopicState, records: Sequence[Record]) -> int:
    """Count the deleted keys for which one of the records has the version of the delete."""
    import pyarrow

    key = cast("DeltaType", log.types.key)
    value = cast("DeltaType", log.types.value)
    keys = KeyFilter(key, [record.key for record in records]) if len(records) <= MAX_KEYS else None
    reader = NativeReader(log, keys)
    deletes = [batch.filter(batch.column("tombstone")) for batch in reader._overlay(state)]
    if not any(batch.num_rows for batch in deletes):
        return 0
    columns = {
        name: pyarrow.array([getattr(record, name) for record in records], to_arrow_type(data_type))
        for name, data_type in {
            "partition": DeltaType("integer"),
            "key": key,
            "value": value,
            "headers": HEADERS,
        }.items()
    }
    with connect_duckdb() as db:
        db.execute("SET disabled_optimizers = 'join_filter_pushdown'")
        stored = reader._register(db, "deletes", pyarrow.Table.from_batches(deletes))
        batch = reader._register(
            db, "batch", pyarrow.table({**columns, "version": _extract_versions(log.rule, columns)})
        )
        same = " AND ".join(f"(s.`{name}` IS NOT DISTINCT FROM t.`{name}`)" for name in ("partition", "key", "version"))
        query = f"SELECT count(*) FROM {stored} s SEMI JOIN {batch} t ON {same} WHERE s.version IS NOT NULL"
        return int(_run(db, query)[0][0].as_py())


def _open_version(table: TableRef, version: int | None) -> Table:
    """Open a version. If it is the current one, a missing file is reported as damage instead of as expired."""
    current = Table(table)
    return current if version is None else current.at_version(version)


def _build_batch(columns: dict[str, pyarrow.Array], schema: DeltaType) -> pyarrow.RecordBatch:
    import pyarrow

    arrays = [columns[field.name].cast(to_arrow_type(field.dataType)) for field in schema.fields]
    return pyarrow.RecordBatch.from_arrays(arrays, names=schema.names)


def _extract_versions(rule: OrderingRule, records: dict[str, pyarrow.Array]) -> pyarrow.Array:
    """Compute `OrderingRule.version` for Arrow columns."""
    import pyarrow
    from pyarrow import compute

    if rule.strategy == "timestamp":
        return records["timestamp"]
    if rule.strategy == "header":
        return decode_header_versions(rule, records["headers"])
    if rule.strategy == "offset":
        return pyarrow.nulls(len(records["offset"]), pyarrow.int64())
    value = records["value"]
    fields = [compute.struct_field(value, value.type.get_field_index(name)) for name in rule.columns]
    if len(fields) == 1:
        return fields[0]
    all_null = reduce(compute.and_, (field.is_null() for field in fields))
    return pyarrow.StructArray.from_arrays(fields, names=[f"v{index}" for index in range(len(fields))], mask=all_null)


def decode_header_versions(rule: OrderingRule, headers: pyarrow.Array) -> pyarrow.Array:
    """Decode each record's last version header. The version is NULL if the header is missing or malformed."""
    import pyarrow
    from pyarrow import compute

    names, values = headers.flatten().flatten()
    matching = compute.equal(names, rule.header)
    owners = compute.list_parent_indices(headers).filter(matching)
    last = dict(zip(owners.to_pylist(), values.filter(matching).to_pylist(), strict=True))
    return pyarrow.array([decode_version(last.get(row), rule.encoding) for row in range(len(headers))], pyarrow.int64())


def _build_comparable_sql(value: str, data_type: DeltaType) -> str:
    """Build a DuckDB expression that compares as the value does in Spark, where a nested NULL is the lowest value."""

    def build_member(member: str, member_type: DeltaType) -> str:
        return f"struct_pack(present := {member} IS NOT NULL, member := {_build_comparable_sql(member, member_type)})"

    if data_type.word == "struct":
        fields = (
            f"f{index} := {build_member(f'struct_extract_at({value}, {index})', field.dataType)}"
            for index, field in enumerate(data_type.fields, start=1)
        )
        return f"CASE WHEN {value} IS NOT NULL THEN struct_pack({', '.join(fields)}) END"
    if data_type.elementType is not None:
        return f"list_transform({value}, lambda item: {build_member('item', data_type.elementType)})"
    if data_type.keyType is not None and data_type.valueType is not None:
        entry = build_struct([("key", data_type.keyType), ("value", data_type.valueType)])
        return f"list_sort({_build_comparable_sql(f'map_entries({value})', DeltaType('array', elementType=entry))})"
    return value


def _group_batches(batches: Iterable[pyarrow.RecordBatch]) -> Iterator[list[pyarrow.RecordBatch]]:
    chunk = []
    size = 0
    for batch in batches:
        chunk.append(batch)
        size += batch.nbytes
        if size >= CHUNK_BYTES:
            yield chunk
            chunk = []
            size = 0
    if chunk:
        yield chunk


def _number_rows(batches: Sequence[pyarrow.RecordBatch]) -> pyarrow.Table:
    """Combine batches into a table, and add each row's index as ``number``."""
    import pyarrow
    from pyarrow import compute

    rows = pyarrow.Table.from_batches(batches)
    return rows.append_column("number", compute.indices_nonzero(rows["offset"].is_valid()))


def _filter_by_number(rows: pyarrow.Table, numbers: pyarrow.ChunkedArray, *, keep: bool) -> pyarrow.Table:
    from pyarrow import compute

    listed = compute.is_in(rows["number"], numbers)
    return rows.filter(listed if keep else compute.invert(listed))


def _run(db: duckdb.DuckDBPyConnection, query: str) -> list[pyarrow.ChunkedArray]:
    return list(db.sql(_requote(query)).to_arrow_table().columns)


def _requote(query: str) -> str:
    return query.replace("`", '"')
