"""The publish of a backfill compares only the keys that its preview has found, as long as that is safe."""

from dataclasses import replace

import pytest

from lakelog.api.binding.access import get_context
from lakelog.backfill import switch
from lakelog.publishing.attempt import Previewed
from lakelog.publishing.state import Cursor, TableState
from lakelog.sources.append import append_from
from lakelog.sources.configured import parse_source
from tests.backfill.project import Project
from tests.interleaving import run_before_first_call

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")

PUBLISHED = Cursor("t", "old", 3, "commit", "lineage", [5], "types")
STAGED = Cursor("t__backfill", "new", 1, "commit", "lineage", [4], "types")


@pytest.mark.parametrize(
    ("table", "cursor", "erasures", "holds"),
    [
        ({}, {"topic": "t", "source": "copied"}, [], True),
        ({"version": 8}, {}, [], False),
        ({"cursor": STAGED}, {}, [], False),
        ({"diverged": True}, {}, [], False),
        ({"foreign": ["INSERT"]}, {}, [], False),
        ({}, {"version": 2}, [], False),
        ({}, {"offsets": [5]}, [], False),
        ({}, {"lineage": "reverted"}, [], False),
        ({}, {"types": "wider"}, [], False),
        ({}, {"basis": "history"}, [], False),
        ({}, {}, ["erasure"], False),
    ],
)
def test_a_preview_holds_only_while_both_tables_are_unchanged(table, cursor, erasures, holds):
    previewed = Previewed(7, PUBLISHED, STAGED, erasures=(), hashes=[1])
    state = replace(TableState(7, PUBLISHED), **table)
    assert previewed.holds_for(state, replace(STAGED, **cursor), erasures) is holds


@pytest.mark.long
def test_changed_added_and_removed_keys_are_published_and_a_later_publish_is_noticed(lake, tmp_path, monkeypatch):
    project = Project(lake, tmp_path / "in", key="line INT, id BIGINT", value="email STRING, amount BIGINT")
    project.load("day1.csv", "1,1,a,10", "2,,b,20", "3,1,c,30", "4,2,d,40")
    project.deliver("day2.csv", "5,1,e,50")
    project.source |= {"select": "id, line, email, if(id = 2, 21, amount) AS amount", "where": "id != 3"}
    version = project.read_version()

    result = project.backfill()
    assert (result.published.method, result.differences.rows) == ("incremental", 4)
    assert result.differences.examples == [
        "line=NULL, id=2: amount 20 -> 21",
        "line=1, id=5: added",
        "line=1, id=3: removed",
    ]
    assert project.read_feed(version) == [
        (2, "update_postimage", 21),
        (2, "update_preimage", 20),
        (3, "delete", 30),
        (5, "insert", 50),
    ]

    # This row is unpublished at the preview, and the new mapping gives it its earlier value.
    project.deliver("day3.csv", "1,1,a,11")
    append_from(get_context(project.topic), [parse_source(project.source, "source", "/")])
    project.topic.merge()
    project.source["select"] = "id, line, email, if(id = 1, 10, amount) AS amount"
    run_before_first_call(monkeypatch, switch, "begin", project.topic.publish)
    assert project.backfill().published.method == "compare"
    assert project.read() == [(1, 10), (2, 20), (4, 40), (5, 50)]
