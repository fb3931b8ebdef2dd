"""A bounded merge step ends at a causally consistent commit boundary. No Spark."""

from __future__ import annotations

import random

from hypothesis import given

from lakelog.model.merge_steps import BatchEnd, plan_step_ends
from tests.strategies import limit_examples, random_generators

PARTITIONS = 4


def generate_commits(chance: random.Random, *, racing: bool) -> list[list[BatchEnd]]:
    """Generate appends in commit order. A racing writer has not seen the latest commits to other partitions."""
    ends, commits = dict.fromkeys(range(PARTITIONS), 0), list[list[BatchEnd]]()
    for version in range(chance.randint(1, 12)):
        touched = chance.sample(range(PARTITIONS), chance.randint(1, 3))
        after = version - 1
        while (
            racing
            and after >= 0
            and not {batch.partition for batch in commits[after]} & set(touched)
            and chance.random() < 0.7
        ):
            after -= 1
        for partition in touched:
            ends[partition] += chance.randint(1, 5)
        batch = f"{chance.random()}"
        commits.append([BatchEnd(batch, partition, ends[partition], after) for partition in touched])
    return commits


def check_included(commits: list[list[BatchEnd]], ends: dict[int, int]) -> list[bool]:
    """Return whether each commit is within ``ends``, and assert that none is split."""
    within = [{batch.end <= ends[batch.partition] for batch in commit} for commit in commits]
    assert all(len(included) == 1 for included in within), "a commit is split"
    return [included == {True} for included in within]


def list_steps(commits: list[list[BatchEnd]], most: int) -> list[dict[int, int]]:
    """Return the end offsets of every step needed to merge the log."""
    at, steps = dict.fromkeys(range(PARTITIONS), 0), list[dict[int, int]]()
    last = {
        partition: max((batch.end for commit in commits for batch in commit if batch.partition == partition), default=0)
        for partition in at
    }
    while at != last:
        beyond = sorted(
            (batch for commit in commits for batch in commit if batch.end > at[batch.partition]),
            key=lambda one: (one.partition, one.end),
        )
        before, at = at, plan_step_ends(at, beyond, most)
        assert sum(at.values()) - sum(before.values()) >= min(most, sum(last.values()) - sum(before.values()))
        steps.append(at)
    return steps


@limit_examples(300)
@given(random_generators())
def test_sequential_commits_keep_their_order(chance: random.Random) -> None:
    commits, most = generate_commits(chance, racing=False), chance.choice([1, 3, 10])
    for ends in list_steps(commits, most):
        inside = check_included(commits, ends)
        assert inside == sorted(inside, reverse=True), "the log never ended here"


@limit_examples(300)
@given(random_generators())
def test_concurrent_commits_keep_causal_order(chance: random.Random) -> None:
    commits, most = generate_commits(chance, racing=True), chance.choice([1, 3, 10])
    for ends in list_steps(commits, most):
        inside = check_included(commits, ends)
        for version, commit in enumerate(commits):
            assert not inside[version] or all(inside[: commit[0].after + 1]), (
                "a commit was taken before one that its writer had seen"
            )


def test_step_takes_no_extra_commits() -> None:
    batch_ends = [BatchEnd("a", 0, 3, 0), BatchEnd("c", 0, 4, 2), BatchEnd("b", 1, 2, 1), BatchEnd("c", 1, 5, 2)]
    nothing = {0: 0, 1: 0}
    assert plan_step_ends(nothing, batch_ends, 1) == plan_step_ends(nothing, batch_ends, 3) == {0: 3, 1: 0}
    assert plan_step_ends(nothing, batch_ends, 4) == {0: 3, 1: 2}
    assert plan_step_ends(nothing, batch_ends, 6) == {0: 4, 1: 5}


def test_commits_without_versions_are_not_split() -> None:
    batch_ends = [BatchEnd("a", 0, 3), BatchEnd("b", 0, 4), BatchEnd("b", 1, 2), BatchEnd("c", 1, 5)]
    assert plan_step_ends({0: 0, 1: 0}, batch_ends, 4) == {0: 4, 1: 2}
