"""Find the row that a rule of the published table has rejected. Delta names neither its key nor its load."""

from __future__ import annotations

import contextlib
import re
from typing import Any

from lakelog.errors import LakelogError, Refused
from lakelog.latest.erasure import erased
from lakelog.log.loads import Appends
from lakelog.model.hints import spell_command
from lakelog.model.loads import find_origin
from lakelog.model.names import format_json_key, quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.publishing import columns, rows
from lakelog.publishing.attempt import Attempt
from lakelog.publishing.definition import CONSTRAINT_PREFIX, DECLARED_TYPE, Definition

ORIGIN = "_lakelog_origin"
LIMITED_TEXT = re.compile(r"(?:var)?char\((\d+)\)")


def explain_rejection(attempt: Attempt, error: Refused) -> Refused:
    """Return the error with the key and the load of the first rejected row, or unchanged if no such row is found.

    Cost: a scan of the latest table.
    """
    from pyspark.errors import PySparkException

    log = attempt.log
    with contextlib.suppress(PySparkException, LakelogError):
        count, first = _find_rejected_rows(attempt)
        if count:
            key = format_json_key(first["key"])
            load, origin = _find_load(log, first["partition"], first["offset"])
            others = f" The table also rejects {format_count(count - 1, 'other row')}." if count > 1 else ""
            revert = f" undo that load with `{spell_command('revert', log.name, load)}`," if load else ""
            return Refused(
                f"{log.name}: the published table {attempt.table} rejects the rows: {first['rule']} is violated by"
                f" the key {key}{origin}.{others}",
                effect=error.effect,
                fix=f"Append a corrected record,{revert} or remove that rule from the table.",
                name=error.name,
                key=key,
                load=load,
                count=count,
            )
    return error


def _list_rules(definition: Definition) -> dict[str, str]:
    """Map the description of each rule to its condition."""
    rules = {
        f"CHECK constraint {name.removeprefix(CONSTRAINT_PREFIX)} ({condition})": condition
        for name, condition in sorted(definition.properties.items())
        if name.startswith(CONSTRAINT_PREFIX)
    }
    for field in definition.schema:
        column = quote_identifier(field.name)
        if not field.nullable:
            rules[f"NOT NULL on {field.name}"] = f"{column} IS NOT NULL"
        if limit := LIMITED_TEXT.fullmatch(field.metadata.get(DECLARED_TYPE, "")):
            rules[f"{limit[0].upper()} on {field.name}"] = f"{column} IS NULL OR length(rtrim({column})) <= {limit[1]}"
    return rules


def _find_rejected_rows(attempt: Attempt) -> tuple[int, Any]:
    """Count the live rows that break a rule, and return the ``offset``, ``partition``, ``key`` and ``rule`` of one."""
    from pyspark.errors import AnalysisException

    log = attempt.log
    live = rows.read_stored(log, attempt.pending.cursor.version).filter("NOT tombstone")
    published = erased.exclude_erased(live, log.uuid, attempt.erasures).selectExpr(
        f"struct(`offset`, `partition`, to_json(struct(key)) AS key) AS {ORIGIN}",
        *columns.build_select_list(columns.select_types(log)),
    )
    values = attempt.conversion.build_assignments()
    written = published.selectExpr(ORIGIN, *[f"{value} AS {name}" for name, value in values.items()])
    for name, column in attempt.definition.computed.items():
        if column.expression:
            written = written.withColumn(name, F.expr(column.expression))
    broken = [F.lit(None).cast("string")]
    for description, condition in _list_rules(attempt.definition).items():
        # A rule may read a column of the table's own, which these rows lack.
        with contextlib.suppress(AnalysisException):
            written.selectExpr(condition).schema  # noqa: B018
            # Unlike standard SQL, Delta also rejects a row for which the condition is NULL.
            broken.append(F.when(~F.coalesce(F.expr(condition), F.lit(False)), description))
    rejected = written.select(f"{ORIGIN}.*", F.coalesce(*broken).alias("rule")).filter("rule IS NOT NULL")
    count, first = rejected.selectExpr("count(*)", "min(struct(*))").collect()[0]
    return count, first


def _find_load(log: TopicLog, partition: int, offset: int) -> tuple[str | None, str]:
    """Return the name under which `revert` finds a record's input, and the words that say where the record is from."""
    appends = Appends(log)
    batch, file = find_origin(appends.rows, partition, offset)
    load = next((load for load in appends.list_loads() if load.id == batch), None)
    if load is None:
        return None, ""
    source = file or ", ".join(filter(None, (load.source, load.position)))
    name = file if file and len(load.files) > 1 else load.id
    return name, f", from the load {load.id}" + (f" ({source})" if source else "")
