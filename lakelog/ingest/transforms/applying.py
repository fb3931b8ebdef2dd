"""Open a source's input through its transform. The result is an ordinary input, to which the mapping then applies."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import InvalidRequest
from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.flattening import expand_structs
from lakelog.ingest.inputs.opening import FileOptions, open_input
from lakelog.ingest.inputs.tabular import LINE, SRC, TabularInput, flatten_types
from lakelog.ingest.inputs.unordered import assign_blocks
from lakelog.ingest.limits import MAX_RECORD_BYTES, check_schema
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.request import RecordSource
from lakelog.ingest.transforms import calls, file_names, positions, removed_keys
from lakelog.ingest.transforms.clock_columns import backdate
from lakelog.ingest.transforms.delete_markers import ROWS_IN, DroppedDeletes, find_dropped_deletes, sum_with_markers
from lakelog.ingest.transforms.failures import translate_evaluation_errors
from lakelog.ingest.transforms.typed_rows import TypedRows, read_typed_rows
from lakelog.model import limits
from lakelog.model.mapping import RowMapping, find_references
from lakelog.model.names import quote_identifier
from lakelog.model.records import Types
from lakelog.model.spark_functions import F
from lakelog.model.transform import Deliveries, Delivery, Returned, Transform
from lakelog.storage import frames, session_conf, tables
from lakelog.storage.operation_conf import NO_CODEGEN_CONF, VALUE_CONF
from lakelog.storage.session import count_cores
from lakelog.storage.session_state import get_user_session
from lakelog.storage.statement import plan_once
from lakelog.storage.workarounds import conf_requests

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import DataType

# A sample has at most this many of the first deliveries, and as many of the last.
SAMPLED_DELIVERIES = 10
# Spark compiles each delivery separately. For more small deliveries than this, that takes longer than it saves.
COMPILED_DELIVERIES = 4


@dataclass(frozen=True)
class TransformedInput(TabularInput):
    """The computed result of a transform.

    Attributes:
        call_again: Returns its query for the first delivery, for inspection.
        transform: The function.
        sample: Returns the rows that it was given for the largest delivery.
        call_on: Returns its query for some of those rows.
        call_on_old_delivery: Likewise, as if the delivery were years old. None if the function does not ask for it.
        rows_in: The number of rows that the function was given.
        rows_out: The number of rows that it returned.
        is_current: They come from a table of current rows, whose removed rows bypass the function.
        dropped_deletes: Set if it has returned fewer deletes than it was given.
    """

    call_again: Callable[[], DataFrame] = field(kw_only=True)
    transform: Transform = field(kw_only=True)
    sample: Callable[[], DataFrame] = field(kw_only=True)
    call_on: Callable[[DataFrame], DataFrame] = field(kw_only=True)
    call_on_old_delivery: Callable[[DataFrame], DataFrame | None] = field(kw_only=True)
    rows_in: int = field(default=0, kw_only=True)
    rows_out: int = field(default=0, kw_only=True)
    is_current: bool = field(default=False, kw_only=True)
    dropped_deletes: DroppedDeletes | None = field(default=None, kw_only=True)


class _Result(NamedTuple):
    rows: DataFrame
    counts: Mapping[str, int]
    dropped_deletes: DroppedDeletes | None


def open_records(
    spark: SparkSession,
    records: Any,
    options: FileOptions,
    types: Types,
    limit: int = MAX_RECORD_BYTES,
    ordering: Sequence[str] = (),
    *,
    casts_like_merge: bool = True,
) -> TabularInput | RecordSource:
    """Do what `open_input` does, but pass `Deliveries` through their transform.

    Args:
        ordering: The topic's ordering columns.
        casts_like_merge: See `TabularInput`. The function of an adopted job relies on the casts of its MERGE.

    Raises:
        InvalidConfig: The function cannot be imported, or the mapping asks for the file of a row.
        InvalidRequest: It has failed, or its result cannot be loaded safely.

    Cost: `read_typed_rows`, a call for each delivery, and one query for all of them, whose rows are kept.
    """
    if not isinstance(records, Deliveries):
        return open_input(spark, records, options, types, limit)
    key = positions.find_message_key(records, options.mapping, types)
    with tables.translate_errors("the input"), tables.translate_input_errors():
        typed = read_typed_rows(spark, records, options, key, limit)
    application = _Application(records, typed, key)
    result = application.compute(options.mapping.delete_when)
    file_names.check_mapping(records.transform, options.mapping, result.rows.columns)
    origin = typed.table.origin
    if records.on_result is not None:
        hazards = file_names.find_hazards(records.transform, application.call_on_first)
        origin = replace(origin, hazards=(*origin.hazards, *hazards))
    rows = result.rows
    if origin.offsets:
        rows = positions.restore_messages(rows, typed.tombstones, key)
    if records.keeps_keys:
        removed_keys.require_same_keys(records.transform, typed.valid, rows, options.mapping, types)
    if records.keep_rows is not None:
        rows = records.keep_rows(rows)
    if records.removed is not None:
        rows = removed_keys.add_tombstones(rows, records.removed, records.name)
    if typed.invalid is not None:
        rows = rows.unionByName(typed.invalid, allowMissingColumns=True)
    if origin.offsets:
        rows = positions.sort_messages(rows)
    else:
        is_mixed = len(typed.sizes) > 1 or typed.invalid is not None
        rows = assign_blocks(rows, options.mapping, ordering, is_mixed=is_mixed)
    request = replace(
        origin,
        rows=rows,
        repeatable=False,
        lines=None,
        numbered=not origin.offsets,
        formats=ValueFormats(),
        is_unordered=not origin.offsets,
        dropped_rows=max(sum(typed.sizes.values()) - result.counts["size"], 0),
    )
    table = TransformedInput(
        request,
        flat=True,
        text=typed.table.text.intersection(name for name, kind in result.rows.dtypes if kind == "string"),
        mapped=True,
        may_be_untyped=typed.table.may_be_untyped,
        casts_like_merge=casts_like_merge,
        call_again=application.call_on_first,
        transform=records.transform,
        sample=application.select_largest,
        call_on=application.call_on_part,
        call_on_old_delivery=application.call_on_old_delivery,
        rows_in=result.counts.get(ROWS_IN, application.rows_in),
        rows_out=result.counts["size"],
        is_current=records.keeps_keys,
        dropped_deletes=result.dropped_deletes,
    )
    expanded = expand_structs(table, tuple(side for side in ("key", "value") if side not in flatten_types(types)))
    if records.on_result is not None:
        records.on_result(Returned(table.rows_in, table.rows_out, _list_passed_columns(expanded, options.mapping)))
    return expanded


def _list_passed_columns(table: TabularInput, mapping: RowMapping) -> dict[str, DataType]:
    """Return the columns that a mapping neither reads nor leaves out."""
    read = {fold_name(path[0]) for path in find_references(*mapping.expressions)}
    columns = table.columns if mapping.keeps_all_columns else {}
    return {name: data_type for name, data_type in columns.items() if fold_name(name) not in read}


class _Application:
    """The function applied to one input. ``key`` has the columns that the key of a message fills."""

    def __init__(self, deliveries: Deliveries, typed: TypedRows, key: Collection[str]) -> None:
        self._deliveries = deliveries
        self._transform = deliveries.transform
        self._key = key
        self._has_messages = typed.table.origin.offsets
        position = [positions.build_position(key)] if self._has_messages else []
        self._rows = typed.valid.select(SRC, *map(quote_identifier, typed.columns), *position)
        self._is_single = self._has_messages or deliveries.is_dump or len(typed.sizes) < 2
        names = list(typed.sizes)
        if deliveries.max_rows is not None:
            del names[SAMPLED_DELIVERIES:-SAMPLED_DELIVERIES]
        self._sizes = {name: typed.sizes[name] for name in names}
        self._first = next(iter(names), None)
        self._largest = max(self._sizes, key=self._sizes.__getitem__, default=None)
        self._is_described = False
        self.rows_in = sum((typed.sizes if self._is_single else self._sizes).values())

    def call_on_first(self) -> DataFrame:
        """Return the function's query for the first delivery."""
        return calls.call_once(self._transform, self._select_delivery(self._first), self._first, self._describe)

    def call_on_part(self, rows: DataFrame) -> DataFrame:
        """Return the function's query for some rows of `select_largest`."""
        return calls.call_once(self._transform, rows, self._largest, self._describe)

    def call_on_old_delivery(self, rows: DataFrame) -> DataFrame | None:
        """Do the same with earlier dates in the delivery. Return None if the function ignores or rejects those."""
        if self._is_described:
            with contextlib.suppress(InvalidRequest):
                return calls.call_once(self._transform, rows, self._largest, lambda src: backdate(self._describe(src)))
        return None

    def _describe(self, name: str | None) -> Delivery:
        self._is_described = True
        return self._deliveries.describe(name)

    def select_largest(self) -> DataFrame:
        """Return the function's input for the delivery with the most rows."""
        return self._select_delivery(self._largest)

    def _select_delivery(self, name: str | None) -> DataFrame:
        return (self._rows if self._is_single else self._rows.filter(F.col(SRC) == F.lit(name))).drop(SRC)

    def compute(self, delete_when: str | None) -> _Result:
        """Compute the result now, so that every later step sees the same rows, and a failure is the function's."""
        spark = self._rows.sparkSession
        with session_conf.run_foreign_query(spark):
            rows = self._call()
        check_schema(rows.schema)
        with (
            translate_evaluation_errors(self._transform, self._first if self._is_single else None),
            use_settings(spark, {} if self._is_single else self._sizes),
        ):
            with session_conf.run_foreign_query(spark):
                rows = frames.checkpoint_lazily(rows)
            checks = positions.build_checks(rows, self._key) if self._has_messages else {}
            with plan_once(spark):
                # A dump deletes the keys that it lacks anyway, and a sample leaves deliveries out.
                if self._deliveries.is_dump or self._deliveries.max_rows is not None:
                    counts = frames.sum_columns(rows, size=F.lit(1), **checks)
                else:
                    columns = {"size": F.lit(1), **checks}
                    is_uncounted = bool(self._sizes) and not self.rows_in
                    counts = sum_with_markers(self._rows, rows, delete_when, columns, counts_input=is_uncounted)
            frames.seal_checkpoint(rows)
        dropped = find_dropped_deletes(self._rows, rows, delete_when, counts)
        if self._has_messages:
            if self._deliveries.max_rows is None or counts["unplaced"]:
                # A sample is taken before the topic's key is chosen.
                positions.require_intact(self._transform, self._key, counts)
            return _Result(rows, counts, dropped)
        return _Result(rows.withColumn(LINE, F.lit(0).cast("bigint")), counts, dropped)

    def _call(self) -> DataFrame:
        if not self._is_single:
            may_split = self._deliveries.may_split
            rows = calls.call_on_each(self._transform, self._rows, self._sizes, self._describe, may_split=may_split)
            tasks = sum(self._sizes.values()) // limits.SINGLE_TASK_MAX_RECORDS
            # Each task would receive the plans of all deliveries.
            return rows.coalesce(max(tasks, count_cores(rows.sparkSession), 1))
        # Without input, the call only shows the columns of the result.
        rows = self.call_on_first() if self._sizes else self.call_on_first().limit(0)
        return rows if self._has_messages else rows.withColumn(SRC, F.lit(self._first).cast("string"))


@contextlib.contextmanager
def use_settings(spark: SparkSession, sizes: Mapping[str, int]) -> Iterator[None]:
    """Evaluate the user's expressions under the user's own settings, such as the rules for parsing dates."""
    user = get_user_session(spark)
    if user is spark:
        settings = dict(session_conf.read_users_values(spark, VALUE_CONF))
    else:
        # The function or its module may have changed them since the session was cloned.
        settings = conf_requests.read(user, list(VALUE_CONF))
    if len(sizes) > COMPILED_DELIVERIES and max(sizes.values()) <= limits.INTERPRETED_MAX_ROWS:
        settings |= NO_CODEGEN_CONF
    with session_conf.override_conf(spark, settings):
        yield
