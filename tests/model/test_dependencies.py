"""The order of topics that read each other's tables."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lakelog.model.dependencies import (
    HAS_FAILED,
    IS_PAUSED,
    IS_WAITING,
    add_chains,
    describe_wait,
    find_cycle,
    list_lookups,
    select_causes,
    split_into_stages,
)

NAMES = "abcde"
links = st.dictionaries(st.sampled_from(NAMES), st.lists(st.sampled_from(NAMES), unique=True, max_size=2))


@pytest.mark.parametrize(
    ("after", "chains", "stages"),
    [
        ({}, {}, "abcd"),
        ({"a": "c"}, {}, "bc ad"),
        ({"a": "b", "b": "c", "c": "d"}, {}, "d c b a"),
        # The file's order holds where it can, because a function may read a table without saying so.
        ({}, {"b": "a"}, "a bcd"),
        ({}, {"a": "d"}, "bcd a"),
        ({"a": "x"}, {}, "abcd"),
        # Topics that feed each other, or themselves, keep the file's order. A stated order comes first.
        ({}, {"a": "ab", "b": "a"}, "a bcd"),
        ({"a": "b"}, {"b": "a"}, "b acd"),
    ],
)
def test_stages(after, chains, stages):
    names = list("abcd")
    assert " ".join(map("".join, split_into_stages(names, add_chains(names, after, chains)))) == stages


@given(st.permutations(NAMES), links, links)
def test_every_topic_runs_once_and_after_its_lookups(names, after, chains):
    if cycle := find_cycle(after):
        assert cycle[0] == cycle[-1]
        assert all(other in after[name] for name, other in zip(cycle, cycle[1:], strict=False))
        return
    stages = split_into_stages(names, add_chains(names, after, chains))
    places = {name: index for index, stage in enumerate(stages) for name in stage}
    assert sorted(name for stage in stages for name in stage) == list(NAMES)
    assert all(places[other] < places[name] for name in after for other in after[name])


def test_a_wait_names_its_cause():
    assert list_lookups(["b"], {"a": "b", "b": "cd", "c": "d"}) == ["b", "c", "d"]
    causes = select_causes({"b": IS_WAITING, "c": HAS_FAILED, "d": None, "e": IS_PAUSED})
    assert describe_wait(causes) == "waiting for c, which has failed, and for e, which is paused"
    assert select_causes({"b": IS_WAITING}) == {"b": IS_WAITING}
