"""Find the hazards of single rows with Spark. `native_hazards` does the same in Python.

The pass that validates a batch also counts its *suspects*: rows that may be a hazard, judged by themselves. Only if
there are some do further jobs compare them with the topic's keys and locate them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.columns import fold_name
from lakelog.ingest.request import PADDED_NUMBERS, Request
from lakelog.ingest.staging import row_checks
from lakelog.ingest.staging.invalid_records import format_location, list_problems
from lakelog.ingest.staging.row_checks import DAY_MS, PADDING, Field
from lakelog.ingest.values import leading_zeros
from lakelog.ingest.values.texts import is_number
from lakelog.ingest.values.times import convert_valid_micros
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import EMPTY_ORDER, FUTURE_ORDER, PADDED_KEY, TOTAL_ROW, ZERO_PADDED
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row

    from lakelog.ingest.staging.numbering import Group
    from lakelog.model.topic_log import TopicLog

# The prefix of a hazard's column. It holds a suspect's column name, a tab and its text, and NULL in other rows.
SUSPECT = "suspect_"
TOTAL_LABEL = r"(?i)\A\s*((grand |sub-?)?totals?|summe|gesamt(summe)?|totaal|totale)( ?\(.*\))?:?\s*\z"


def build_suspects(log: TopicLog, request: Request, now: int) -> dict[str, Column]:
    """Build the `SUSPECT` columns for a request's rows."""
    checks = dict(row_checks.plan_checks(log, is_csv=request.numbered)) if request.read_known_keys else {}
    if PADDED_NUMBERS not in request.rows.columns:
        checks.pop(ZERO_PADDED, None)
    if request.changes is not None:
        # The source database tells these keys apart, and pads every CHAR.
        checks.pop(PADDED_KEY, None)
    return {
        SUSPECT + kind: F.coalesce(
            *[F.concat(F.lit(f"{field.name}\t"), _find_text(log, kind, field, now)) for field in fields]
        )
        for kind, fields in checks.items()
    }


def is_from_future(log: TopicLog, now: int) -> Column:
    """Test whether a record has the hazard `FUTURE_ORDER`."""
    fields = row_checks.plan_checks(log).get(FUTURE_ORDER)
    return _find_text(log, FUTURE_ORDER, fields[0], now).isNotNull() if fields else F.lit(False)


def list_suspects(rows: DataFrame) -> list[str]:
    """List the columns from `build_suspects`."""
    return [name for name in rows.columns if name.startswith(SUSPECT)]


def _find_text(log: TopicLog, kind: str, field: Field, now: int) -> Column:
    """Return a field's text if it makes its row a suspect, and otherwise NULL."""
    cell = F.col(field.sql)
    if kind == EMPTY_ORDER:
        return F.when(~_has_value(cell, field) & F.col("value").isNotNull() & ~F.col("tombstone"), "")
    if kind == FUTURE_ORDER:
        limit = convert_valid_micros(F.lit(row_checks.compute_first_future_day(now) * DAY_MS * 1000), field.type_name)
        in_utc = convert_valid_micros(F.unix_micros(cell), "timestamp_ntz") if field.type_name == "timestamp" else cell
        return F.when(cell >= limit, in_utc.cast("string"))
    if kind == PADDED_KEY:
        return F.when(cell != F.btrim(cell, F.lit(PADDING)), cell)
    if kind == TOTAL_ROW:
        texts = [other for other in row_checks.list_fields(log, "value") if not is_number(other.type_name)]
        is_described = F.array_contains(F.array("tombstone", *map(_has_description, texts)), True)
        return F.when(cell.rlike(TOTAL_LABEL) & ~is_described, cell)

    def is_source(number: Column) -> Column:
        # A nested JSON field may have the same name.
        return (number["name"] == fold_name(field.name)) & (number["text"].try_cast("bigint") == cell)

    return F.get(F.filter(PADDED_NUMBERS, is_source), 0)["text"]


def _has_value(cell: Column, field: Field) -> Column:
    return cell.isNotNull() & (cell != "") if field.type_name == "string" else cell.isNotNull()


def _has_description(field: Field) -> Column:
    """Test for a value that a total would not have. A text without letters, such as $1,200, may be a sum."""
    cell = F.col(field.sql)
    return cell.isNotNull() & cell.rlike(r"\p{L}") if field.type_name == "string" else cell.isNotNull()


def confirm_suspects(
    log: TopicLog,
    request: Request,
    accepted: DataFrame,
    groups: Sequence[Row],
    positions: Mapping[Group, tuple[int, int, int]],
) -> dict[Hazard, int]:
    """Return the hazards among the staged rows that are to be written, each with its number of rows."""
    hazards: dict[Hazard, int] = {}
    if request.read_known_keys is None:
        return hazards
    checks = row_checks.plan_checks(log)
    for column in list_suspects(accepted):
        if not any(group[column] for group in groups):
            continue
        kind = column.removeprefix(SUSPECT)
        found = accepted.filter(F.col(column).isNotNull())
        if kind == EMPTY_ORDER:
            found = _keep_lost_updates(log, found, accepted, request.read_known_keys(found), checks[kind][0])
        elif kind == PADDED_KEY:
            found = _keep_second_keys(found, accepted, request.read_known_keys, checks[kind])
        problem = F.concat(F.lit(f"{kind}\t"), column).alias("problem")
        found = frames.checkpoint_lazily(found.select("src", "block", "row_order", "line", problem))
        if count := found.count():
            (first,) = list_problems(found, request, positions, 1)
            name, _, text = first["reason"].partition("\t")
            hazard = row_checks.describe(log, kind, location=format_location(first), name=name, text=text, count=count)
            hazard.file = first.get("file", "")
            hazards[hazard] = count
    for field in checks.get(ZERO_PADDED, ()):
        # The Python decoder of messages only counts its warnings.
        if count := request.warnings.get(leading_zeros.WARNING.format(field.name, field.type_name.upper()), 0):
            hazard = row_checks.describe(log, ZERO_PADDED, location="A message", name=field.name, text="", count=count)
            hazards[hazard] = count
    return hazards


def _keep_lost_updates(
    log: TopicLog, suspects: DataFrame, batch: DataFrame, known: DataFrame | None, field: Field
) -> DataFrame:
    """Keep the rows whose key already has an ordering value. A new row may well get one only with its first update."""
    place = F.struct("src", "block", "row_order")
    rivals = batch.filter(_has_value(F.col(field.sql), field)).select("key", place.alias("place"))
    if known is not None:
        version = F.col("version.v0" if len(log.rule.columns) > 1 else "version")
        stored = known.filter(_has_value(version, field)).select("key")
        rivals = rivals.unionByName(stored, allowMissingColumns=True)
    rivals = rivals.toDF("rival", "place")
    is_rival = (F.col("key") == F.col("rival")) & (F.col("place").isNull() | (F.col("place") < place))
    if log.rule.barriers:
        # After a delete without a version, the key starts again, so a rival counts only in the files before that.
        deletes = batch.filter(log.rule.is_barrier())
        deletes = deletes.selectExpr("key AS deleted", "coalesce(src, '') AS deleted_in").distinct()
        rivals = rivals.join(deletes, F.expr("rival = deleted AND deleted_in >= coalesce(place.src, '')"), "left")
        rivals = rivals.groupBy("rival", "place").agg(F.min("deleted_in").alias("deleted_in"))
        is_rival &= F.expr("deleted_in IS NULL OR src < deleted_in")
    return suspects.join(rivals, is_rival, "left_semi")


def _keep_second_keys(
    suspects: DataFrame, batch: DataFrame, look_up: Callable[[DataFrame], DataFrame | None], fields: Sequence[Field]
) -> DataFrame:
    """Keep the rows whose key is new, and exists without its padding."""
    trimmed = F.col("key")
    for field in fields:
        text = F.btrim(F.col(field.sql), F.lit(PADDING))
        trimmed = trimmed.withField(quote_identifier(field.name), text) if len(field.path) > 1 else text
    twins = batch.filter("NOT tombstone").select("key")
    known = look_up(suspects.select(F.explode(F.array("key", trimmed)).alias("key")))
    if known is not None:
        live = known.filter("NOT tombstone").select("key")
        # A key that an earlier file has deleted is new again.
        deletes = batch.filter("tombstone").groupBy("key").agg(F.min("src"))
        existing = live.join(deletes, "key", "left").toDF("existing", "deleted_in")
        suspects = suspects.join(existing, F.expr("key = existing AND coalesce(src <= deleted_in, true)"), "left_anti")
        twins = twins.unionAll(live)
    return suspects.join(twins.toDF("twin"), trimmed == F.col("twin"), "left_semi")
