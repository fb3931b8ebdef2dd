"""Count the differences between a topic and another table, and explain examples from the log."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from lakelog.comparison.causes import KEPT, RESEND, Facts, find_rule
from lakelog.comparison.differences import Differences
from lakelog.comparison.flagged import describe_remains
from lakelog.comparison.pairing import DELETE, INSERT, UPDATE
from lakelog.comparison.verdict import Verdict
from lakelog.latest.erasure.erased_keys import describe_erased
from lakelog.metadata import ignored_columns
from lakelog.model.config import KEPT_COLUMNS
from lakelog.model.hints import spell_option, spell_options
from lakelog.model.loads import find_origin
from lakelog.model.names import format_json_key, quote_identifier
from lakelog.model.results.databases import (
    CAUSES,
    ERASED,
    MISTAKE,
    NOT_LOADED,
    PENDING,
    TIE,
    UNEXPLAINED,
    ComparedWithTable,
)
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row

EXAMPLES_PER_CAUSE = 5
SHOWN_COLUMNS = 3
SHOWN_CHARACTERS = 60


def report_differences(log: TopicLog, verdict: Verdict, warnings: Sequence[str] = ()) -> ComparedWithTable:
    """Count the differences by kind, cause and column, with examples of each cause. Cost: up to three Spark queries."""
    differences = verdict.differences
    causes = Counter[str]()
    kinds = Counter[str]()
    changes = Counter[str | None](differences.equal_changes)
    for group in verdict.groups:
        cause = group.ruling.rule.cause
        causes[cause] += group.keys
        if cause in (PENDING, TIE):
            # The table shows a record of the topic, if not the one that has won there.
            changes[group.change] += group.keys
        if cause in (MISTAKE, UNEXPLAINED):
            kinds[group.difference] += group.keys
    rows = differences.rows.filter(F.col("cause") != ERASED)
    columns, examples = list_examples(log, differences, rows) if causes else ({}, [])
    warnings = [
        *warnings,
        *(_advise_on_own_columns(verdict) if causes[UNEXPLAINED] else ()),
        *advise_on_stamps(log, differences),
        *describe_ties(log, verdict),
        *describe_remains(log, differences.remains),
    ]
    return ComparedWithTable(
        topic=log.name,
        source=str(differences.table),
        rows=differences.table_rows,
        missing=kinds["missing"],
        extra=kinds["extra"],
        different=kinds["different"],
        in_flight=causes[PENDING] + causes[NOT_LOADED],
        examples=examples,
        skipped_columns=list(differences.columns.skipped),
        warnings=[f"It {describe_erased(causes[ERASED])}", *warnings] if causes[ERASED] else list(warnings),
        erased=causes[ERASED],
        mistakes=causes[MISTAKE],
        unexplained=causes[UNEXPLAINED],
        pending=causes[PENDING],
        not_loaded=causes[NOT_LOADED],
        columns=columns,
        ties=causes[TIE],
        compared_columns=[field.name for field in differences.columns.compared],
        skip_reasons=differences.columns.skipped,
        inserts=changes[INSERT],
        updates=changes[UPDATE],
        deletes=changes[DELETE],
    )


def list_examples(log: TopicLog, found: Differences, rows: DataFrame) -> tuple[dict[str, int], list[dict[str, Any]]]:
    """Return the ``columns`` and ``examples`` of a report for some rows of the differences."""
    names = rows.filter(F.col("cause").isin(MISTAKE, UNEXPLAINED)).selectExpr("explode(columns) AS name")
    with tables.translate_errors(log.name):
        counts = sorted(names.groupBy("name").count().collect(), key=lambda row: (-row["count"], row["name"]))
        examples = _collect_examples(rows)
    return dict(map(tuple, counts)), [_describe(log, found, row) for row in examples]


def _advise_on_own_columns(verdict: Verdict) -> list[str]:
    unset, run_ids, gained = verdict.differences.own_columns
    # Ignoring the job's flag would hide that the topic removes such rows. The clause has its own advice.
    unset = [name for name in unset if name != verdict.review.flag]
    advice = []
    if gained:
        advice.append(
            f"The other table has gained {', '.join(gained)} during the trial, with values that the topic would not"
            " have written. If the job sets them, compute them in select or in the transform. If they need no more"
            f" updates, add {spell_option(ignored_columns.OPTION, ','.join(gained))}."
        )
    if unset:
        advice.append(
            f"The other table has new values in {', '.join(unset)}, which the topic keeps as it is ({KEPT_COLUMNS})"
            " unless the source has a value. If the job sets them, compute them in select or in the transform. If they"
            f" need no more updates, add {spell_option(ignored_columns.OPTION, ','.join(unset))}."
        )
    if run_ids:
        advice.append(
            f"Every row that the other job has written differs in {', '.join(run_ids)}. If that is expected, as for the"
            f" id of a run, add {spell_option(ignored_columns.OPTION, ','.join(run_ids))}."
        )
    return advice


def advise_on_stamps(log: TopicLog, differences: Differences) -> list[str]:
    """Name the options with which the topic would keep the columns from the clock as the other job does."""
    advice = []
    for option, in_changes, rows in (("insert_only", True, "it updates"), ("change_only", False, "arrive unchanged")):
        names = [name for name, is_changed in differences.kept_stamps.items() if is_changed == in_changes]
        if not names:
            continue
        options = {option: ",".join(names)}
        order = [name for name in log.rule.columns if name not in names]
        if len(order) == len(log.rule.columns):
            remedy = f"To keep it too, repeat adopt with {spell_options(**options)}."
        else:
            restart = spell_options(order_by=",".join(order) or "none", **options, trial=True, replace=True)
            remedy = f"A column that keeps its value cannot order the records. To keep it, start again with {restart}."
        advice.append(
            f"The other job keeps {', '.join(names)} in rows that {rows}, and the topic sets a new value. {remedy}"
        )
    return advice


def describe_ties(log: TopicLog, verdict: Verdict) -> list[str]:
    """Say how the topic will treat the records that the other job has left out for a good reason."""
    sentences = []
    if verdict.count(lambda group: group.ruling.rule.cause == TIE and group.facts.is_tie):
        sentences.append(
            "A switch keeps the table's rows for the ties. In later ties, the record that is loaded last wins."
        )
    if resent := verdict.count(lambda group: group.facts.is_resent):
        order = ", ".join(log.rule.columns)
        sentences.append(
            f"The other job skips a record that only raises {order}, as for {format_count(resent, 'key')}. lakelog"
            f" applies it, so {order} will now advance in such rows."
        )
    return sentences


def _collect_examples(rows: DataFrame) -> list[Row]:
    """Collect the first keys of each cause, taking turns between the kinds of difference. Values become text."""
    compared: Any = rows.schema["theirs"].dataType

    def build_texts_sql(side: str) -> str:
        names = map(quote_identifier, compared.names)
        return f"struct({', '.join(f'left(string({side}.{name}), {SHOWN_CHARACTERS}) AS {name}' for name in names)})"

    ranked = rows.withColumn("place", F.expr("row_number() OVER (PARTITION BY cause, difference ORDER BY key)"))
    first = ranked.filter(F.col("place") <= EXAMPLES_PER_CAUSE).selectExpr(
        "to_json(struct(key)) AS key",
        "cause",
        "place",
        "difference",
        "columns",
        "unmatched",
        "copies",
        "facts",
        "ours.partition",
        "ours.offset",
        "ours.tombstone",
        "string(ours.version) AS version",
        "shown.offset AS shown_offset",
        "shown.is_live AS shown_is_live",
        "string(coalesce(shown.version, their_version)) AS shown_version",
        f"{build_texts_sql('ours.compared')} AS our_texts",
        f"{build_texts_sql('theirs')} AS their_texts",
    )
    found = sorted(first.collect(), key=lambda row: (row["place"], row["difference"]))
    return [row for cause in CAUSES for row in [row for row in found if row["cause"] == cause][:EXAMPLES_PER_CAUSE]]


def _describe(log: TopicLog, differences: Differences, row: Row) -> dict[str, Any]:
    load, file = find_origin(differences.appends.rows, row["partition"], row["offset"])
    ours = "not in the log"
    if row["offset"] is not None:
        ours = f"{'deleted' if row['tombstone'] else 'written'} at {_name_record(log, row['version'], row['offset'])}"
    return {
        "key": format_json_key(row["key"]),
        "difference": row["difference"],
        "columns": list(row["columns"]),
        "cause": row["cause"],
        "explanation": f"{ours}; the other table {_describe_theirs(log, row)}{_list_values(log, row)}",
        "load": load,
        "file": file,
    }


def _describe_theirs(log: TopicLog, row: Row) -> str:
    """Say what the other table has for a key, as the rest of a sentence."""
    facts = Facts.parse(row["facts"])
    rule = find_rule(facts)
    if rule.disagreement == KEPT:
        return f"has kept its {', '.join(row['columns'])}"
    if row["copies"] > 1:
        return f"has {row['copies']:,} rows for the key"
    if row["cause"] in (UNEXPLAINED, NOT_LOADED) and (row["shown_offset"] is None or row["unmatched"]):
        if not row["copies"]:
            return "has no row, and the log has no delete"
        return "has a row" if row["offset"] is None else "has values that no record in the log has"
    if not row["copies"] and row["cause"] == PENDING:
        return "has no row yet"
    if not row["copies"] and row["shown_offset"] is None:
        return "has no row"
    if facts.has_rewritten_value:
        return "has updated a column that is insert-only or change-only"
    if facts.has_other_filling:
        return "has kept the value of another record"
    shown = _name_record(log, row["shown_version"], row["shown_offset"])
    if rule is RESEND:
        return f"has skipped it as unchanged, and still has {shown}"
    if facts.is_tie:
        rank = f"with the same {shown}" if log.rule.versioned else "of the same file or commit"
        return f"has {'another record' if row['copies'] else 'applied a delete'} {rank}"
    is_late = row["cause"] == MISTAKE and (row["shown_offset"] or 0) > row["offset"]
    if not row["copies"]:
        return f"applied the late delete at {shown}" if is_late else f"has had no row since the delete at {shown}"
    if row["shown_is_live"] is False:
        return f"stored the delete at {shown} as a row"
    return f"has the late {shown}" if is_late else f"still has {shown}"


def _name_record(log: TopicLog, version: str | None, offset: int | None) -> str:
    """Name a record by its ordering value, such as ``rev 7``, or else by its offset."""
    if version is None:
        return f"offset {offset}"
    return f"{', '.join(log.rule.columns) or 'version'} {version}"


def _list_values(log: TopicLog, row: Row) -> str:
    """Show the first values that differ. An explained difference has named its ordering values already."""
    is_explained = row["cause"] in (MISTAKE, TIE, PENDING)
    # A stamp has no text, because it is not compared.
    names = [name for name in row["columns"] if name in row["our_texts"].asDict()]
    names = [name for name in names if not is_explained or name not in log.rule.columns]
    names.sort(key=lambda name: name not in row["unmatched"])
    values = [
        f"{name} is {_format_text(row['their_texts'][name])} instead of {_format_text(row['our_texts'][name])}"
        for name in names[:SHOWN_COLUMNS]
    ]
    return f" ({', '.join(values)})" if values else ""


def _format_text(text: str | None) -> str:
    if text is None:
        return "NULL"
    is_plain = text.isprintable() and text == text.strip() and text not in ("", "NULL")
    return text if is_plain else repr(text)
