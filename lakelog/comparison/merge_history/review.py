"""Review the old job's statements against a topic, for the user and for the verdict of a trial."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from lakelog.comparison.merge_history.commits import JobHistory
from lakelog.comparison.merge_history.flags import guess_flag
from lakelog.comparison.merge_history.judging import UNCHECKED, Finding, Judge, TopicRules, advise_flag
from lakelog.comparison.merge_history.logic import Order
from lakelog.errors import GateFailed
from lakelog.model.hints import spell_option
from lakelog.model.results.previews import APPLIED, NOT_APPLIED, NOT_CHECKED, MergeClause


class Review(NamedTuple):
    """The old job's clauses, and what follows from them.

    Attributes:
        open_clauses: Those that are not applied, or not checked, and may be why the job decides a tie differently.
        skips_unchanged: The job leaves a row alone whose record changes nothing.
        other_order: The order by which the job ranks records, if that is not the topic's.
        flag: The column in which the job probably flags the rows that the topic would remove.
    """

    clauses: Sequence[MergeClause] = ()
    open_clauses: Sequence[MergeClause] = ()
    skips_unchanged: bool = False
    other_order: Order | None = None
    flag: str | None = None

    @property
    def has_unapplied(self) -> bool:
        """Whether the history proves that the topic would write other rows than the job for some input."""
        return any(clause.problem for clause in self.clauses)

    def list_warnings(self) -> list[str]:
        """Return a warning for each clause that the topic will not apply."""
        return [
            f"The old job's MERGE (version {clause.version}) has {clause.text}, which lakelog will not apply:"
            f" {clause.problem}"
            for clause in self.clauses
            if clause.problem
        ]


class _Judged(NamedTuple):
    version: int
    text: str
    findings: Sequence[Finding]

    def describe(self) -> MergeClause:
        """Give the clause the worst state of its findings."""
        states = {finding.state for finding in self.findings}
        state = next(state for state in (NOT_APPLIED, NOT_CHECKED, APPLIED) if state in states)
        texts = list(dict.fromkeys(item.text for item in self.findings if item.state == state and item.text))
        if state == NOT_APPLIED:
            return MergeClause(self.version, self.text, choice=None, problem=" ".join(texts), state=state)
        choice = "; ".join(texts) if state == APPLIED else ": ".join([NOT_CHECKED, *texts])
        return MergeClause(self.version, self.text, choice, state=state)

    @property
    def is_open(self) -> bool:
        return any(finding.state != APPLIED and finding.may_decide_ties for finding in self.findings)


def review_history(history: JobHistory, rules: TopicRules) -> Review:
    """Judge each clause of the job's statements, and each kind of clause that they lack."""
    judged = []
    for statement in history.statements:
        judge = Judge(statement, rules, history.columns)
        if statement.on is not None:
            judged.append(_Judged(statement.version, statement.format_join(), judge.judge_join()))
        for clause in statement.clauses:
            judged.append(_Judged(statement.version, statement.format_clause(clause), judge.judge_clause(clause)))
    findings = [finding for item in judged for finding in item.findings]
    is_flagging = any(finding.flag for finding in findings)
    for text, finding in _judge_missing_clauses(history, rules, is_flagging=is_flagging):
        # The job's other writes may do what its MERGEs do not.
        is_unknown = history.has_other_writes and finding.state == NOT_APPLIED
        findings.append(UNCHECKED if is_unknown else finding)
        judged.append(_Judged(history.statements[-1].version, text, findings[-1:]))
    return Review(
        clauses=[item.describe() for item in judged],
        open_clauses=[item.describe() for item in judged if item.is_open],
        skips_unchanged=any(finding.skips_unchanged for finding in findings),
        other_order=next((finding.other_order for finding in findings if finding.other_order), None),
        flag=next((finding.flag for finding in findings if finding.flag), None),
    )


def _judge_missing_clauses(
    history: JobHistory, rules: TopicRules, *, is_flagging: bool
) -> Iterator[tuple[str, Finding]]:
    actions = {clause.action for statement in history.statements for clause in statement.clauses}
    if "INSERT" in actions and "UPDATE" not in actions:
        option = spell_option("insert_only", "*")
        updating = Finding(NOT_APPLIED, f"lakelog updates existing rows. To only insert, use {option}.")
        yield "no WHEN MATCHED THEN UPDATE", Finding(APPLIED, option) if rules.only_inserts else updating
    if "UPDATE" in actions and "INSERT" not in actions:
        problem = "lakelog inserts every new key. To keep new keys out, drop their rows in a transform."
        yield "no WHEN NOT MATCHED THEN INSERT", UNCHECKED if rules.has_transform else Finding(NOT_APPLIED, problem)
    if "UPDATE" in actions and "DELETE" not in actions and rules.delete_when and not (rules.flag or is_flagging):
        problem = f"lakelog removes a row for {spell_option('delete_when', rules.delete_when)}."
        yield "no WHEN MATCHED THEN DELETE", advise_flag(problem, guess_flag(history.columns))


def review_key(history: JobHistory, keys: Sequence[str]) -> Review:
    """Judge only the ON clauses. That is all that can be done for a topic whose input is unknown."""
    judged = []
    for statement in history.statements:
        if statement.on is not None:
            findings = Judge(statement, TopicRules(keys, has_sources=False), history.columns).judge_join()
            judged.append(_Judged(statement.version, statement.format_join(), findings))
    return Review(clauses=[item.describe() for item in judged])


def require_applied(review: Review, topic: str, *, effect: str) -> None:
    """Raise `GateFailed` if the topic would not apply a clause of the job that it is about to replace."""
    if review.has_unapplied:
        raise GateFailed(
            f"{topic}: {' '.join(review.list_warnings())}",
            effect=effect,
            fix=f"If lakelog is to differ from the old job in that, add {spell_option('accept_differences')}.",
            name="SOURCE_DIFFERS",
            clauses=[clause.to_dict() for clause in review.clauses if clause.problem],
        )
