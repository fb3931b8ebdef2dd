"""Give a topic's records the columns and types of its copy, and reject a change that would lose or confuse any."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidRecords, InvalidRequest
from lakelog.ingest.inputs.tabular import flatten_type, flatten_types
from lakelog.ingest.values.conversion import convert_column
from lakelog.ingest.values.texts import is_number
from lakelog.model.mapping import RowMapping, find_references, parse_output_name, parse_rename
from lakelog.model.names import format_json_key, quote_identifier
from lakelog.model.problems import drop_kind
from lakelog.model.records import (
    Types,
    build_not_null_sql,
    coalesce_problems,
    format_ddl,
    list_flat_columns,
    make_nullable,
)
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint, format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.widening import build_struct
from lakelog.storage import frames
from lakelog.storage.errors import summarize_error

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame
    from pyspark.sql.types import DataType

# The column that carries the original record past the user's expressions.
ORIGINAL = "_lakelog_original"


@dataclass(frozen=True)
class Reshaping:
    """The requested changes: expressions over the flat columns, and the new types in DDL. Each is optional."""

    mapping: RowMapping
    key: str | None
    value: str | None

    def keeps_key(self, old: TopicLog, new: TopicLog) -> bool:
        """Return whether the new key has the old key's columns, perhaps renamed, with the same values."""
        renames = self.trace_renames(old)
        names = set(flatten_type("key", new.types.key))
        if names != {renames.get(name) for name in flatten_type("key", old.types.key)}:
            return False
        computed = {parse_output_name(item).lower() for item in self.mapping.computed}
        return computed.isdisjoint(map(str.lower, names))

    def trace_renames(self, old: TopicLog) -> dict[str, str]:
        """Map each old column that is kept or merely renamed to its new name."""
        names = list(flatten_types(old.types))
        renames = [pair for item in self.mapping.select if (pair := parse_rename(item))]
        by_lower = {name.lower(): name for name in names}
        renamed = {
            by_lower[source.lower()]: output for source, output in reversed(renames) if source.lower() in by_lower
        }
        if self.mapping.keeps_all_columns:
            dropped = {
                path[0].lower()
                for item in self.mapping.select
                if item.startswith("*")
                for path in find_references(item)
            }
            renamed |= {name: name for name in names if name.lower() not in dropped}
        return renamed


def select_columns(old: TopicLog, records: DataFrame, mapping: RowMapping) -> DataFrame:
    """Return the flat columns that the expressions produce, and each record as it was in `ORIGINAL`."""
    from pyspark.errors import AnalysisException

    columns = [
        (F.col(side)[field] if field else F.col(side)).alias(name)
        for name, side, field in list_flat_columns(old.types.key, old.types.value)
    ]
    flat = records.select(*columns, F.struct(*records.columns).alias(ORIGINAL))
    try:
        for expression in mapping.computed:
            earlier = mapping.list_earlier(expression, flat.columns)
            # Spark rejects an aggregate or a generator here. Both would change the number of records.
            flat.selectExpr(ORIGINAL, *earlier, f"struct({expression}\n)").schema  # noqa: B018
        selected = flat.selectExpr(*(mapping.select or ["*"]), *([] if mapping.keeps_all_columns else [ORIGINAL]))
        repeated = [name for name, count in Counter(map(str.lower, selected.columns)).items() if count > 1]
    except AnalysisException as error:
        reason = summarize_error(error).partition(" SQLSTATE")[0].partition(" Did you mean")[0].rstrip(".")
        raise InvalidRequest(
            f"{old.name}: invalid select: {reason}. Its columns are {', '.join(flatten_types(old.types))}.",
            effect=NOTHING_WRITTEN,
        ) from error
    if repeated:
        raise InvalidRequest(
            f"{old.name}: select has the column {repeated[0]} twice.",
            effect=NOTHING_WRITTEN,
            fix=f"To replace a column, write `* EXCEPT ({repeated[0]}), ... AS {repeated[0]}`.",
        )
    return selected


def choose_types(old: TopicLog, selected: DataFrame, reshaping: Reshaping) -> Types:
    """Return the declared types, or else those of the selected columns. A renamed key column stays in the key.

    Raises:
        InvalidRequest: A key column is missing, or the types look like a rename that ``select`` does not make.
        InvalidConfig: A type is invalid.
    """
    available = {field.name: make_nullable(field.dataType) for field in selected.schema if field.name != ORIGINAL}
    by_lower = {name.lower(): name for name in available}

    def choose(side: str, declared: str | None, names: list[str]) -> DataType:
        if declared is None:
            is_single = names == [side] and getattr(old.types, side).typeName() != "struct"
            declared = format_ddl(
                available[side] if is_single else build_struct({name: available[name] for name in names})
            )
        return frames.parse_type(old.spark, declared, what=side)

    renames = reshaping.trace_renames(old)
    key_names = [renames.get(name, name) for name in flatten_type("key", old.types.key)]
    if reshaping.key is not None:
        key_names = list(flatten_type("key", choose("key", reshaping.key, [])))
    if missing := [name for name in key_names if name.lower() not in by_lower]:
        raise InvalidRequest(
            f"{old.name}: the copy needs the key column {missing[0]}, but has only {', '.join(available)}.",
            effect=NOTHING_WRITTEN,
            fix=f"Produce it with {choose_hint('select=', '--select')}, or declare another key with"
            f" {choose_hint('key=', '--key')}.",
        )
    key_names = [by_lower[name.lower()] for name in key_names]
    others = [name for name in available if name not in key_names]
    if not others and reshaping.value is None:
        raise InvalidRequest(
            f"{old.name}: the copy would have no value column.", effect=NOTHING_WRITTEN, fix="Select one."
        )
    types = Types(choose("key", reshaping.key, key_names), choose("value", reshaping.value, others))
    wanted = {name.lower(): name for name, _, _ in list_flat_columns(types.key, types.value)}
    dropped = [name for name in others if name.lower() not in wanted]
    added = [name for lower, name in wanted.items() if lower not in by_lower]
    if dropped and added:
        raise InvalidRequest(
            f"{old.name}: the copy would drop {dropped[0]} and leave {added[0]} empty.",
            effect=NOTHING_WRITTEN,
            fix=f"To rename it, select `* EXCEPT ({dropped[0]}), {dropped[0]} AS {added[0]}`. To drop it, select `*"
            f" EXCEPT ({dropped[0]})`.",
        )
    return types


def convert_records(selected: DataFrame, new: TopicLog) -> DataFrame:
    """Return the new ``key``, ``value`` and ``version`` of each record, its ``problem``, and `ORIGINAL`."""
    sources = {field.name.lower(): field for field in selected.schema}
    problems = []

    def convert(name: str, target: DataType) -> Column:
        if name.lower() not in sources:
            return F.lit(None).cast(target)
        field = sources[name.lower()]
        column = F.col(quote_identifier(field.name))
        source = field.dataType.simpleString()
        if target.simpleString() == "string" and (is_number(source) or source in ("boolean", "date")):
            return column.cast("string")
        try:
            converted, problem = convert_column(column, field.dataType, target, name, text=False)
        except InvalidRequest as error:
            raise InvalidRequest(
                f"The column {name} is {source}, which has no lossless conversion to {target.simpleString()}.",
                effect=NOTHING_WRITTEN,
                fix=f"Convert it with {choose_hint('select=', '--select')}.",
            ) from error
        problems.extend([] if problem is None else [problem])
        return converted.cast(target)

    def build(side: str, data_type: DataType) -> Column:
        fields = [convert(name, kind).alias(name) for name, kind in flatten_type(side, data_type).items()]
        return F.struct(*fields) if data_type.typeName() == "struct" else fields[0]

    key = build("key", new.types.key)
    value = build("value", new.types.value)
    original = F.col(ORIGINAL)
    rows = selected.select(
        F.when(original["key"].isNotNull(), key).alias("key"),
        F.when(original["value"].isNotNull(), value).alias("value"),
        drop_kind(coalesce_problems(problems)).alias("problem"),
        ORIGINAL,
    )
    problem = F.when(
        original["key"].isNotNull() & (~F.expr(build_not_null_sql("key", new.types.key)) | F.col("key").isNull()),
        "the new key is NULL (a delete may have only the old key's columns)",
    ).when(F.col("value").isNull() & ~original["tombstone"], "the new value is NULL, which would delete the key")
    version = new.rule.version() if new.rule.columns else original["version"]
    return rows.withColumns({"problem": F.coalesce("problem", problem), "version": version})


def validate_records(old: TopicLog, rows: DataFrame) -> None:
    """Require of `convert_records` that each key stays one key of its own, with the same latest record.

    Raises:
        InvalidRecords: A value does not fit (INVALID_RECORD), or keys would collide or split (KEY_COLLISION).
    """
    original = F.col(ORIGINAL)

    def rank(version: Column) -> Column:
        return F.max(F.struct(version.alias("version"), original["offset"].alias("offset")))["offset"]

    # Records without a key neither compete nor collide. Only their values are checked.
    keeps_order = (F.count("key") == 0) | (
        (rank(F.col("version")) == rank(original["version"])) & (F.count("version") == F.count(original["version"]))
    )
    new_key = F.when(F.col("key").isNotNull(), F.struct("partition", "key"))
    old_key = F.to_json(F.struct(original["key"].alias("key"))).alias("old_key")
    by_old_key = rows.groupBy(original["partition"].alias("old_partition"), original["key"].alias("old")).agg(
        F.first(old_key).alias("old_key"),
        F.min(new_key).alias("new"),
        F.max(new_key).alias("other"),
        F.coalesce(
            F.min("problem"), F.when(~keeps_order, "the new ordering columns rank its records differently")
        ).alias("problem"),
    )
    by_new_key = by_old_key.groupBy("new").agg(
        F.min(F.when(F.col("problem").isNotNull(), F.struct("old_key", "problem"))).alias("invalid"),
        F.count("problem").alias("problems"),
        F.min(F.when(F.col("new") != F.col("other"), F.col("old_key"))).alias("split"),
        F.when(F.count("new") > 1, F.struct(F.min("old_key").alias("a"), F.max("old_key").alias("b"))).alias(
            "collision"
        ),
    )
    found = by_new_key.agg(
        *(F.min(name).alias(name) for name in ("invalid", "split", "collision")),
        F.sum("problems").alias("problems"),
        F.count("collision").alias("collisions"),
    ).collect()[0]
    if found["invalid"]:
        key = format_json_key(found["invalid"]["old_key"])
        raise InvalidRecords(
            f"{old.name}: {('a record without a key' if key == '{}' else f'the key {key}')} cannot be copied:"
            f" {found['invalid']['problem']}. This affects {format_count(found['problems'], 'key')}, counting deleted"
            " keys and earlier values in the log.",
            effect=NOTHING_WRITTEN,
            fix=f"Choose another type, or convert the column with {choose_hint('select=', '--select')}.",
            name="INVALID_RECORD",
            problems=[],
            count=found["problems"],
        )
    if found["split"]:
        raise InvalidRequest(
            f"{old.name}: the records of the key {format_json_key(found['split'])} would get different keys, so its"
            " earlier values would come back.",
            effect=NOTHING_WRITTEN,
            fix="Compute the new key from the old key's columns.",
            name="KEY_COLLISION",
        )
    if found["collision"]:
        first, last = map(format_json_key, found["collision"])
        problem = (
            f"the key {first} is in several partitions, which the copy would combine"
            if first == last
            else f"the keys {first} and {last} would become one key"
        )
        raise InvalidRequest(
            f"{old.name}: {problem} ({format_count(found['collisions'], 'collision')}, counting deleted keys).",
            effect=NOTHING_WRITTEN,
            fix="Keep the keys apart, or erase one of them.",
            name="KEY_COLLISION",
        )


def rename_ordering_columns(old: TopicLog, reshaping: Reshaping) -> Mapping[str, str]:
    """Return the setting that follows a rename of the ordering columns, or nothing if they keep their names."""
    renames = reshaping.trace_renames(old)
    columns = tuple(renames.get(name, name) for name in old.rule.columns)
    return {} if columns == old.rule.columns else {"compaction.strategy.column": ",".join(columns)}
