"""Tell the user that a trial and the old job do different things with their input."""

from __future__ import annotations

from lakelog.comparison.causes import LACKS, SKIPPED
from lakelog.comparison.difference_report import list_examples
from lakelog.comparison.verdict import Verdict
from lakelog.errors import GateFailed, join_sentences
from lakelog.metadata.adoption import Takeover
from lakelog.model.hints import name_invocation, spell_option, spell_options
from lakelog.model.results.databases import ComparedWithTable
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog

UNCHANGED = "The table is unchanged, and the trial goes on."
CAUSES = (
    "The function or an option probably differs from the job. If the function joins a lookup table, that table may"
    " instead have changed between the two jobs' reads."
)


def build_error(log: TopicLog, verdict: Verdict, compared: ComparedWithTable) -> GateFailed:
    """Build the error that stops a switch. ``compared`` is the report of all differences, with its warnings."""
    found = verdict.differences
    disagreeing = found.rows.filter(verdict.select(lambda group: group.ruling.rule.disagreement))
    columns, examples = list_examples(log, found, disagreeing)
    place = f", in {', '.join(columns)}" if columns else ""
    lines = [
        f"{log.name}: the trial and the job that writes {found.table} differ for {format_count(verdict.keys, 'key')}"
        f"{place}. {verdict.describe_disagreements()}",
        *(f"  {example['key']}: {example['explanation']}" for example in examples),
        join_sentences(*compared.warnings, CAUSES),
    ]
    # A job that limits its batches may stop further on in one Kafka partition than in another.
    may_be_behind = verdict.undecided or (
        verdict.disagreements.keys() & {LACKS, SKIPPED} and any(found.applied.partial_ends)
    )
    finish = "Let the old job finish its input first." if may_be_behind else ""
    return GateFailed(
        "\n".join(lines),
        effect=UNCHANGED,
        fix=join_sentences(
            f"Correct the cause, and repeat {name_invocation()} with {spell_options(trial=True, replace=True)} to"
            " start again from the table's rows. If you have stated the old job's position, state where it is now. To"
            f" switch anyway, add {spell_option('accept_differences')}, which keeps those rows as the table has them,"
            " until their next change.",
            finish,
        ),
        name="SOURCE_DIFFERS",
        keys=verdict.keys,
        disagreements=verdict.disagreements,
        columns=columns,
        examples=examples,
        compared=compared.to_dict(),
    )


def require_evidence(log: TopicLog, takeover: Takeover | None, compared: ComparedWithTable) -> None:
    """Raise `GateFailed` if the trial's only evidence is that the earlier input gives other rows than the table has."""
    if takeover is not None and takeover.differences and not (compared.inserts or compared.updates):
        raise GateFailed(
            f"{log.name}: the two jobs have not written any row alike during the trial."
            f" {' '.join(takeover.differences)}",
            effect=UNCHANGED,
            fix=f"Correct the cause, and repeat {name_invocation()} with {spell_options(trial=True, replace=True)}. If"
            f" the trial is right, let both jobs apply some changes, or add {spell_option('accept_differences')}.",
            name="SOURCE_DIFFERS",
        )


def describe_acceptance(verdict: Verdict) -> list[str]:
    """Return the notes of a switch that has accepted the differences, if there are any."""
    if not verdict.keys:
        return []
    notes = [
        f"The jobs differed for {format_count(verdict.keys, 'key')}. {verdict.describe_disagreements()} From now on,"
        " each change is written as the trial would have written it."
    ]
    if verdict.undecided:
        notes.append(
            f"If the old job had not finished its input, up to {format_count(verdict.undecided, 'key')} of those may"
            " lack their last change."
        )
    return notes
