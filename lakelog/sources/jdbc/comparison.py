"""Compare a topic with a database table that keeps changing, and repair the differences.

The first read of the table only gives suspects. A key that then changes on either side was in flight. The others have
differed for the whole time between two reads, and are reported.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.operations.appending import append, sync
from lakelog.api.operations.appending.parsing import parse_input
from lakelog.checks.known_keys import CurrentRows
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, Refused
from lakelog.ingest.columns import fold_name, list_names
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.inputs.tabular import flatten_type, flatten_types
from lakelog.ingest.request import Request
from lakelog.ingest.values.conversion import convert_column
from lakelog.latest.erasure import erased_keys
from lakelog.latest.lookup import collect_keys
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hints import compare_hint
from lakelog.model.mapping import RowMapping
from lakelog.model.names import format_json_key, quote_identifier, quote_literal
from lakelog.model.problems import split_problem
from lakelog.model.records import UNUSED_FIELD, format_ddl
from lakelog.model.results.databases import Compared
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.widening import widen_column
from lakelog.sources.jdbc.dialects import fill
from lakelog.sources.jdbc.digests import ALL_KEYS, Scope
from lakelog.sources.jdbc.following import add_nulls, list_dropped_columns, require_exclusions
from lakelog.sources.jdbc.reading import JdbcColumn, JdbcTableReader
from lakelog.sources.jdbc.settings import JdbcSettings
from lakelog.sources.jdbc.state import read_last_state
from lakelog.storage import frames, tables
from lakelog.storage.joins import hint_shuffle

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame
    from pyspark.sql.types import DataType

KINDS = ("missing", "extra", "different")
EXAMPLES_PER_KIND = 5


class Comparison:
    """One topic's comparison. Creating it reads the table for the first time.

    Args:
        source: The table.
        is_direct: The topic is loaded from this source. Otherwise a change stream has spelled its values, and the
            columns for which that matters are left out.
        scope: The keys to compare.
    """

    def __init__(self, topic: TopicContext, source: JdbcSettings, *, is_direct: bool, scope: Scope = ALL_KEYS) -> None:
        self.topic = topic
        self._source = source
        self._scope = scope
        self._reader = reader = JdbcTableReader(topic.spark, replace(source, cursor=None))
        require_exclusions(reader, read_last_state(topic.log, source.identity) if reader.missing_exclusions else None)
        reader.require_unique_keys(topic.name, list_names("key", topic.types.key))
        targets = {fold_name(name): kind for name, kind in flatten_type("value", topic.types.value).items()}
        self._unread = [
            column.name
            for column in ([] if is_direct or source.mapping.select else reader.columns)
            if not self._is_comparable(column, targets.get(fold_name(column.name)))
        ]
        unread = [
            name for name in list_names("value", topic.types.value) if fold_name(name) in map(fold_name, self._unread)
        ]
        self._nulls = [*list_dropped_columns(topic, reader), *unread]
        self._skipped = [] if is_direct else [name for name in self._nulls if name != UNUSED_FIELD]
        # The topic is pinned first, so that it cannot have a change that the read of the table lacks.
        end = topic.prepare_operation(dry_run=True)
        self._log = topic.log
        self._rows = 0
        with self._source.connection.translate_errors(), tables.translate_errors(topic.name):
            current = append.read_current_rows(topic, topic.log, end).filter(scope.topic)
            self._suspects = frames.checkpoint_lazily(self._find_suspects(self._read_table(), current))
            self._first_count = self.count = self._suspects.count()

    def _is_comparable(self, column: JdbcColumn, target: DataType | None) -> bool:
        kind = column.type
        if target is None or not kind.is_standard:
            return kind.is_standard
        if format_ddl(target) in ("string", "variant", "boolean"):
            is_text = kind.ddl.startswith(("string", "decimal")) or kind.ddl.endswith("int")
            return is_text or kind.ddl == format_ddl(target)
        try:
            own = frames.parse_type(self.topic.spark, kind.ddl, what="value")
            convert_column(F.lit(None), own, target, column.name, text=False)
        except InvalidRequest:
            return False
        return kind.ddl != "string"

    def _read_table(self) -> DataFrame:
        """Read the table as records. Under ``unknown.columns=add``, `_log` gets the columns that the topic lacks."""
        topic = self.topic
        mapping = self._source.mapping
        extent = self._reader.measure(list_names("key", topic.types.key), condition=self._scope.source)
        targets = {} if mapping.select else flatten_types(topic.types)
        rows = add_nulls(topic, self._reader.read(extent, targets, self._unread), self._nulls)
        policy = "add" if topic.config.text("unknown.columns") == "add" else "ignore"
        with translate_mapping_errors(mapping):
            opened = append.open_source(topic, rows, FileOptions(), mapping)
            self._log, request = parse_input(replace(topic.log, types=self._log.types), opened, mapping, policy)
        self._rows = extent.rows
        return request.rows.filter("NOT tombstone").selectExpr("key", "value", "problem", "true AS in_source")

    def _build_differences_sql(self, left: str, right: str) -> str:
        """Return SQL for the names of the compared columns in which two values differ."""
        value = self._log.types.value
        normalize = {fold_name(column.name): column.type.normalize for column in self._reader.columns}
        names = []
        for name, data_type in flatten_type("value", value).items():
            path = f".{quote_identifier(name)}" if value.typeName() == "struct" else ""
            template = normalize.get(fold_name(name), "@") if data_type.typeName() == "string" else "@"
            sides = (build_comparable_sql(fill(template, side + path), data_type) for side in (left, right))
            if name not in self._skipped:
                names.append(f"if({' <=> '.join(sides)}, NULL, {quote_literal(name)})")
        return f"array_compact(array({', '.join([*names, 'string(NULL)'])}))"

    def _find_suspects(self, records: DataFrame, current: DataFrame) -> DataFrame:
        """Join the table with the topic, and keep the keys that differ. ``seen`` identifies the topic's record."""
        old = widen_column(F.col("value"), current.schema["value"].dataType, self._log.types.value).alias("old")
        stored = current.select("key", old, F.expr("NOT tombstone AS in_topic"), _select_identity())
        same = " <=> ".join(build_comparable_sql(side, self._log.types.value) for side in ("value", "old"))
        kind = (
            "CASE WHEN in_source IS NULL THEN if(in_topic, 'extra', NULL) WHEN NOT in_topic <=> true THEN 'missing'"
            " WHEN problem IS NOT NULL OR size(columns) > 0 THEN 'different' END"
        )
        return (
            records.join(stored, "key", "full_outer")
            .filter(f"NOT (in_source <=> in_topic AND problem IS NULL AND {same})")
            .withColumn("columns", F.expr(self._build_differences_sql("value", "old")))
            .withColumn("kind", F.expr(kind))
            .filter("kind IS NOT NULL")
        )

    def _open_current(self) -> CurrentRows:
        context = self.topic
        end = context.prepare_operation(dry_run=True)
        return CurrentRows(context.log, context.log, end)

    def _drop_changed(self, suspects: DataFrame, current: CurrentRows) -> DataFrame:
        """Drop the suspects for which the topic has had a record since the first read."""
        stored = current.look_up(collect_keys(current.log, suspects))
        earlier = hint_shuffle(suspects.selectExpr("key", "seen AS earlier"))
        pairs = stored.select("key", _select_identity()).join(earlier, "key")
        return suspects.join(hint_shuffle(pairs.filter("NOT seen <=> earlier").select("key")), "key", "left_anti")

    def drop_arrived(self) -> bool:
        """Drop the suspects whose changes have reached the topic, and return whether there were any."""
        before = self.count
        with tables.translate_errors(self.topic.name):
            self._suspects = frames.checkpoint_lazily(self._drop_changed(self._suspects, self._open_current()))
            self.count = self._suspects.count()
        return self.count < before

    def _drop_erased(self) -> int:
        """Drop the missing keys that have been erased from the topic, and return their number."""
        context = self.topic
        before = self.count
        is_erased = erased_keys.select_is_erased(self._log, context.read_end(), context.properties)
        if is_erased is not None:
            self._suspects = self._suspects.filter((F.col("kind") != "missing") | ~is_erased)
            self.count = self._suspects.count()
        return before - self.count

    def finish(self) -> Compared:
        """Read the table again if there are suspects, and report those that are unchanged in it."""
        counts = dict.fromkeys(KINDS, 0)
        examples = list[dict[str, Any]]()
        erased = self._drop_erased() if self.count else 0
        if self.count:
            with self._source.connection.translate_errors(), tables.translate_errors(self.topic.name):
                types = self._log.types
                again = collect_keys(self._log, self._suspects).match(self._read_table())
                self._log = replace(self._log, types=types)
                again = again.selectExpr("key", "value AS later", "in_source AS still_in_source")
                is_stable = (
                    f"in_source <=> still_in_source AND size({self._build_differences_sql('value', 'later')}) = 0"
                )
                stable = self._suspects.join(hint_shuffle(again), "key", "left").filter(is_stable)
                self._suspects = frames.checkpoint_lazily(stable.drop("later", "still_in_source"))
                counts |= dict(map(tuple, self._suspects.groupBy("kind").count().collect()))
                examples = [example for kind in KINDS if counts[kind] for example in self._list_examples(kind)]
            self.count = sum(counts.values())
        in_flight = max(self._first_count - erased - self.count, 0)
        return Compared(
            self.topic.name,
            str(self._source),
            self._rows,
            counts["missing"],
            counts["extra"],
            counts["different"],
            in_flight=in_flight,
            examples=examples,
            skipped_columns=sorted({*self._skipped, *self._unread}, key=fold_name),
            warnings=[f"It {erased_keys.describe_erased(erased)}"] if erased else [],
            erased=erased,
        )

    def _list_examples(self, kind: str) -> list[dict[str, Any]]:
        rows = self._suspects.filter(f"kind = '{kind}'").orderBy("key").limit(EXAMPLES_PER_KIND)
        return [
            {
                "key": format_json_key(key),
                "difference": kind,
                "columns": list(columns) if kind == "different" else [],
                **({"problem": split_problem(problem)["reason"]} if problem else {}),
            }
            for key, columns, problem in rows.selectExpr("to_json(struct(key))", "columns", "problem").collect()
        ]

    def repair(self, result: Compared, *, confirm: bool) -> Compared:
        """Append the table's rows for the keys that `finish` reported, and tombstones for the extra ones.

        The records take the versions of those that they replace, so every later change wins over them.

        Raises:
            Refused: It would delete more than ``sync.max.delete.ratio`` of the rows, without ``confirm``.
        """
        topic = self.topic
        limit = self.topic.config.share(sync.MAX_DELETE_RATIO)
        if not self.count:
            return result
        if result.extra and not confirm:
            live = self._open_current().read_all().filter(self._scope.topic).filter("NOT tombstone").count()
            if result.extra > limit * live:
                raise Refused(
                    f"{topic.name}: the repair would delete {result.extra:,} of {format_count(live, 'row')}, more than"
                    f" {sync.MAX_DELETE_RATIO}={limit:g}.",
                    effect=NOTHING_WRITTEN,
                    fix=f"If {self._source.table} has lost those rows on purpose, run"
                    f" {compare_hint(topic.name, 'repair', 'confirm')}.",
                    name="SYNC_UNCONFIRMED",
                    compared=result.to_dict(),
                )
        value = F.col("value")
        for name in self._skipped:
            value = value.withField(quote_identifier(name), F.col("old")[name])
        suspects = self._suspects.filter("problem IS NULL")
        records = suspects.select("key", value.alias("value"), F.expr("kind = 'extra' AS tombstone"))

        def narrow(dump: Request, current: CurrentRows) -> tuple[Request, DataFrame]:
            unchanged = self._drop_changed(suspects, current).select("key")
            dump = replace(dump, rows=dump.rows.join(hint_shuffle(unchanged), "key", "left_semi"))
            return sync.restrict_to_listed_keys(dump, current)

        appended, difference = sync.sync_rows(topic, records, RowMapping(), narrow=narrow)
        assert appended is not None and difference is not None
        left = difference.counts["late"] + appended.quarantined + self.count - suspects.count()
        warnings = [*result.warnings, *appended.warnings]
        if self._skipped and result.missing:
            warnings.append(f"The repair left these columns of the missing rows NULL: {', '.join(self._skipped)}.")
        return replace(result, repaired=self.count - left, warnings=warnings)


def _select_identity() -> Column:
    return F.struct("epoch", "partition", "offset").alias("seen")
