"""Which commits in a table's history count as manual edits, and which as the old job's."""

import datetime

import pytest

from lakelog.comparison.merge_history.commits import classify_commits

COMMITS = {
    "create": ("CREATE OR REPLACE TABLE AS SELECT", {}),
    "upsert": ("MERGE", {"notMatchedPredicates": '[{"actionType":"insert"}]'}),
    "trino": ("MERGE", {"queryId": "1"}),
    "merge": ("MERGE", {"notMatchedPredicates": "[]", "matchedPredicates": '[{"actionType":"delete"}]'}),
    "insert": ("WRITE", {"mode": "Append"}),
    "overwrite": ("WRITE", {"mode": "Overwrite"}),
    "stream": ("STREAMING UPDATE", {"outputMode": "Append"}),
    "publish": ("MERGE", {}),
    "unnamed": (None, None),
}


def build_history(names):
    """Return the commits with these names as versions 0, 1 and so on, a second apart, newest first."""
    commits = []
    for version, name in enumerate(names.split()):
        operation, parameters = COMMITS.get(name, (name.upper(), {}))
        tag = '{"lakelog": "publish"}' if name == "publish" else None
        commit = {"version": version, "operation": operation, "operationParameters": parameters, "userMetadata": tag}
        commits.append(commit | {"timestamp": datetime.datetime.fromtimestamp(version, datetime.UTC)})
    return commits[::-1]


@pytest.mark.parametrize(
    ("earlier", "trial", "expected"),
    [
        ("create update", "upsert optimize trino stream unnamed", []),
        ("create upsert", "update optimize delete", ["versions 2 to 4 (UPDATE, DELETE)"]),
        ("create", "update upsert insert", ["version 3 (INSERT)", "version 1 (UPDATE)"]),
        ("create upsert", "merge restore", ["versions 2 to 3 (MERGE, RESTORE)"]),
        # An overwrite is an edit only beside a job that clearly merges.
        ("create upsert upsert", "overwrite", ["version 3 (overwrite)"]),
        ("create upsert", "overwrite", []),
        ("create overwrite", "overwrite insert", ["version 3 (INSERT)"]),
        # These jobs only insert, or only update.
        ("create", "insert delete", ["version 2 (DELETE)"]),
        ("create", "merge merge", []),
        # A statement that follows most batches is a step of the job.
        ("create upsert update upsert update", "upsert update delete", ["version 7 (DELETE)"]),
        ("create upsert update upsert update upsert upsert upsert", "upsert update", ["version 9 (UPDATE)"]),
        ("create upsert", "update update update", ["versions 2 to 4 (UPDATE)"]),
        # The topic has published to the table, and is a trial again.
        ("create upsert", "update publish upsert delete", ["version 5 (DELETE)"]),
    ],
)
def test_edits_are_the_statements_that_the_job_does_not_use(earlier, trial, expected):
    edits = classify_commits(build_history(f"{earlier} {trial}"), {}).find_edits(after=len(earlier.split()) - 1)
    assert (list(map(str, edits.found)), edits.expired) == (expected, None)


@pytest.mark.parametrize(("oldest", "expired"), [(2, None), (3, 2)])
def test_expired_commits_count_only_if_they_belong_to_the_trial(oldest, expired):
    history = build_history("create upsert update upsert delete")[:-oldest]
    assert classify_commits(history, {}).find_edits(after=1).expired == expired


@pytest.mark.parametrize(
    ("names", "is_routine"), [("create upsert merge upsert merge", True), ("create upsert upsert merge", False)]
)
def test_a_deleting_merge_is_either_a_statement_of_the_job_or_an_edit(names, is_routine):
    history = classify_commits(build_history(names), {})
    actions = [clause.action for statement in history.statements for clause in statement.clauses]
    assert ("DELETE" in actions) == is_routine
    assert bool(history.find_edits(after=0).found) == history.may_have_manual_deletes(0) == (not is_routine)


def test_a_delete_may_hide_in_expired_commits_but_not_before_the_time():
    commits = build_history("create upsert delete upsert update upsert")
    assert not classify_commits(commits, {}).may_have_manual_deletes(3000)
    assert classify_commits(commits[:3], {}).may_have_manual_deletes(3000)
