"""The rules for the commits of a Delta source (docs/guides/delta-source.md), without Spark."""

import pytest

from lakelog import NotFound, Refused
from lakelog.model.mapping import RowMapping
from lakelog.model.topic_properties import ADOPTED_TABLE, TAKEOVER
from lakelog.model.transform import Transform
from lakelog.sources.table import TableSource
from lakelog.sources.table.commits import Kind, needs_load
from lakelog.sources.table.guesses import CONFIRMED, GUESSED, is_guess, record_origin
from lakelog.sources.table.planning import restores
from lakelog.sources.table.planning.plan import LoadedVersion
from lakelog.sources.table.planning.restores import Restore
from lakelog.sources.table.removals import REPEATED, UPDATED, find_signs, weigh_signs
from lakelog.sources.table.reverted import select_separable
from tests.sources.table.made_up import VACUUMED, Table, make_commit

A1, A2, B1, B2, C1, D1, BAD = ("a", 1), ("a", 2), ("b", 1), ("b", 2), ("c", 1), ("d", 1), ("x", -1)
NOTHING = (None, [])
STOPS = "SOURCE_REWRITTEN"
MARKS_DELETES = RowMapping(delete_when="op = 'D'")
EVENTS = TableSource("/raw", removed_rows="ignore")
CURRENT_ROWS = TableSource("/raw", removed_rows="delete")

# Each commit follows a version with the rows A1 and B1.
COMMITS = {
    "append": lambda table: table.append(C1),
    "replaceWhere of a new day": lambda table: table.commit(Kind.APPEND, add=[C1], mode="Overwrite", predicate="day"),
    "removal": lambda table: table.delete(A1),
    "update": lambda table: table.update(A1, A2),
    "update of a key": lambda table: table.update(A1, C1),
    "overwrite": lambda table: table.overwrite(B1, C1),
    "CREATE OR REPLACE": lambda table: table.commit(Kind.REWRITE, "REPLACE TABLE", remove=[A1, B1], add=[B1, C1]),
    "change of metadata": lambda table: table.commit(Kind.METADATA, "CHANGE COLUMN"),
    "unnamed append": lambda table: table.commit(Kind.UNKNOWN, add=[C1]),
    "unnamed removal": lambda table: table.commit(Kind.UNKNOWN, remove=[A1, B1], add=[B1]),
    "unnamed update": lambda table: table.commit(Kind.UNKNOWN, remove=[A1], add=[A2]),
    "unnamed maintenance": lambda table: table.commit(Kind.UNKNOWN),
}
# The rows and the deleted keys: with the feed, without it, and with reload_without_feed.
LOADS = {
    ("append", "ignore"): [([C1], [])] * 3,
    ("append", "delete"): [([C1], [])] * 3,
    ("replaceWhere of a new day", "ignore"): [([C1], [])] * 3,
    ("replaceWhere of a new day", "delete"): [([C1], [])] * 3,
    ("removal", "ignore"): [NOTHING] * 3,
    ("removal", "delete"): [([], ["a"]), STOPS, ([B1], ["a"])],
    ("update", "ignore"): [([A2], []), STOPS, ([A2], [])],
    ("update", "delete"): [([A2], []), STOPS, ([B1, A2], [])],
    ("update of a key", "ignore"): [([C1], []), STOPS, ([C1], [])],
    ("update of a key", "delete"): [([C1], ["a"]), STOPS, ([B1, C1], ["a"])],
    ("overwrite", "ignore"): [([C1], [])] * 3,
    ("overwrite", "delete"): [([B1, C1], ["a"]), STOPS, ([B1, C1], ["a"])],
    ("CREATE OR REPLACE", "ignore"): [([C1], [])] * 3,
    ("CREATE OR REPLACE", "delete"): [([B1, C1], ["a"]), STOPS, ([B1, C1], ["a"])],
    ("change of metadata", "ignore"): [NOTHING] * 3,
    ("change of metadata", "delete"): [NOTHING] * 3,
    ("unnamed append", "ignore"): [([C1], [])] * 3,
    ("unnamed append", "delete"): [([C1], [])] * 3,
    ("unnamed removal", "ignore"): [NOTHING] * 3,
    ("unnamed removal", "delete"): [([B1], ["a"]), STOPS, ([B1], ["a"])],
    ("unnamed update", "ignore"): [([A2], []), STOPS, ([A2], [])],
    ("unnamed update", "delete"): [([A2], []), STOPS, ([B1, A2], [])],
    ("unnamed maintenance", "ignore"): [NOTHING] * 3,
    ("unnamed maintenance", "delete"): [NOTHING] * 3,
}


def try_load(table, removed_rows, **options):
    try:
        return table.load(removed_rows, **options).records
    except Refused as error:
        return error.name


@pytest.mark.parametrize(("commit", "removed_rows"), LOADS)
def test_what_a_commit_loads(commit, removed_rows):
    with_feed, without_feed = (COMMITS[commit](Table(A1, B1, has_feed=has_feed)) for has_feed in (True, False))
    assert [
        try_load(with_feed, removed_rows),
        try_load(without_feed, removed_rows),
        try_load(without_feed, removed_rows, reload_without_feed=True),
    ] == LOADS[commit, removed_rows]


@pytest.mark.parametrize("commit", COMMITS)
@pytest.mark.parametrize("has_feed", [True, False])
def test_rows_that_may_be_old_lose_their_erased_keys(commit, has_feed):
    table = COMMITS[commit](Table(A1, B1, has_feed=has_feed))
    loaded = table.load("delete", reload_without_feed=True)
    drops_erased = loaded.plan.drops_erased if loaded.plan.span is None else loaded.plan.span.drops_erased
    is_reload = not has_feed and B1 in (loaded.rows or ())
    assert drops_erased == (table.commits[1].is_overwrite or is_reload)


@pytest.mark.parametrize("source", [EVENTS, CURRENT_ROWS])
def test_a_commit_that_changes_no_row_is_not_pending(source):
    assert not needs_load(source, make_commit(1, Kind.MAINTENANCE, "OPTIMIZE"))


@pytest.mark.parametrize(
    ("commit", "removed_rows", "has_feed", "questions"),
    [
        ("append", "delete", False, ""),
        ("removal", "ignore", False, ""),
        ("update", "ignore", True, "read_feed"),
        ("update", "delete", True, "read_feed has_dropped_keys find_lowered_keys"),
        ("removal", "delete", True, "read_feed has_dropped_keys find_outdated_keys"),
        ("overwrite", "ignore", False, "list_loaded read_feed is_harmless"),
        ("unnamed append", "ignore", True, "read_feed removes_rows"),
        ("unnamed removal", "ignore", False, "read_feed is_harmless compare_rows"),
    ],
)
def test_a_plan_reads_only_what_it_needs(commit, removed_rows, has_feed, questions):
    table = COMMITS[commit](Table(A1, B1, has_feed=has_feed))
    table.load(removed_rows)
    assert table.asked == questions.split()


@pytest.mark.parametrize(("removed_rows", "last"), [("ignore", 1), ("delete", 3)])
def test_only_a_reload_of_current_rows_covers_later_versions(removed_rows, last):
    table = Table(A1, has_feed=False).update(A1, A2).append(B1).delete(B1)
    assert table.load(removed_rows, version=1, reload_without_feed=True).plan.versions == [last]


@pytest.mark.parametrize(("version", "last"), [(1, 2), (3, 3), (4, 5), (6, 7)])
def test_a_reload_for_a_history_ends_before_the_next_rewrite(version, last):
    table = Table(A1, has_feed=False).overwrite(A2).append(B1).overwrite(B2)
    table.delete(B2).append(C1).delete(C1).overwrite(A1).overwrite(A2)
    loaded = table.load("delete", version=version, reload_without_feed=True, keeps_history=True)
    assert loaded.plan.versions == [last]


@pytest.mark.parametrize(("version", "last"), [(1, 1), (3, 3), (4, 5)])
def test_a_reload_for_a_trial_ends_wherever_the_old_job_may_have_stopped(version, last):
    table = Table(A1, has_feed=False).overwrite(A2).append(B1).overwrite(B2).delete(B2).append(C1).overwrite(A1)
    assert table.load("delete", version=version, reload_without_feed=True, is_trial=True).plan.versions == [last]


def test_a_key_with_an_older_row_is_a_hazard():
    loaded = Table(A1, A2).delete(A2).load("delete")
    assert loaded.deleted == []
    assert "removed the current row of 1 key" in loaded.plan.hazards[0]


@pytest.mark.parametrize(
    ("rows", "options", "expected"),
    [([B1, C1], {}, [B1, C1]), ([B1, C1], {"predicate": "day"}, [C1]), ([A1, B1, C1], {}, [C1]), ([B1], {}, None)],
    ids=["next batch", "replaceWhere", "grown", "nothing new"],
)
def test_a_transform_gets_all_of_a_batch_that_replaces_another(rows, options, expected):
    table = Table(A1, B1).overwrite(*rows, **options)
    assert table.load(None, transform=Transform("jobs:clean")).rows == expected


# A RESTORE


def plan_restore(source, kinds, *, first_read=0, resolved=Kind.UNKNOWN):
    """Plan the RESTORE of version 1. A commit of the kind None has expired."""
    undone = [make_commit(version, kind) for version, kind in enumerate(kinds, start=2) if kind]
    return restores.plan_restore(
        source,
        len(kinds) + 2,
        1,
        undone,
        resolve_kind=lambda commit: resolved if commit.kind is Kind.UNKNOWN else commit.kind,
        find_first_read=lambda: first_read,
    )


@pytest.mark.parametrize(
    ("source", "kinds", "options", "only_takes_back"),
    [
        (EVENTS, [Kind.APPEND, Kind.MAINTENANCE, Kind.REMOVAL], {}, True),
        (EVENTS, [Kind.UNKNOWN], {"resolved": Kind.REMOVAL}, True),
        (EVENTS, [Kind.UNKNOWN], {}, False),
        (EVENTS, [Kind.APPEND, Kind.REWRITE], {}, False),
        (EVENTS, [None, Kind.APPEND], {}, False),
        (EVENTS, [Kind.REMOVAL, Kind.REMOVAL], {"first_read": 2}, False),
        (CURRENT_ROWS, [Kind.APPEND], {}, False),
    ],
)
def test_a_restore_of_events_is_read_only_if_it_may_bring_some_back(source, kinds, options, only_takes_back):
    assert plan_restore(source, kinds, **options).only_takes_back is only_takes_back


def test_what_a_restore_loads():
    appended = Table(A1, has_feed=False).append(BAD).restore(0)
    assert try_load(appended, "ignore", restore=Restore(2, 0, only_takes_back=True)) == NOTHING
    assert try_load(Table(A1, has_feed=False).update(A1, BAD).restore(0), "ignore", restore=Restore(2, 0)) == STOPS
    loaded = Table(A1, B1, B2).update(B2, BAD).append(A2).restore(0).load(None, restore=Restore(3, 0))
    assert (loaded.records, loaded.plan.hazards) == (([B2], ["x"]), [])


@pytest.mark.parametrize(
    ("source", "is_versioned", "keys_repeat", "warns"),
    [
        (EVENTS, False, False, True),
        (CURRENT_ROWS, False, False, False),
        (CURRENT_ROWS, True, False, True),
        (CURRENT_ROWS, False, True, True),
    ],
)
def test_when_a_restore_warns(source, is_versioned, keys_repeat, warns):
    facts = {"is_versioned": is_versioned, "has_repeated_keys": lambda version: keys_repeat}
    assert restores.may_leave_changes(source, Restore(3, 1), **facts) is warns


@pytest.mark.parametrize(
    ("is_nested", "first_read", "is_adopted", "endings"),
    [
        (False, 0, False, [".revert('v2')`."]),
        (True, 0, False, [".revert('v2')`."]),
        (False, 2, False, ["backfill the topic with lost_rows='drop'."]),
        (False, 2, True, ["events that correct their rows.", ".revert('v2')`."]),
    ],
)
def test_the_warning_of_a_restore_names_the_revert(is_nested, first_read, is_adopted, endings):
    loaded = [LoadedVersion(version, f"v{version}", is_reverted=version == 3) for version in range(5)]
    warnings = restores.describe_remaining_loads(
        "t", EVENTS, Restore(4, 1, is_nested), loaded=loaded, first_read=first_read, is_adopted=is_adopted
    )
    assert [warning[-len(ending) :] for warning, ending in zip(warnings, endings, strict=True)] == endings


def test_a_restore_with_an_unknown_target_shows_the_cause():
    assert VACUUMED in restores.describe_unknown_target("t", EVENTS, Restore(3, None, cause=NotFound(VACUUMED)))


# An overwrite after a revert


def revert_a_day(**options):
    """Return a table whose version 1 is a reverted day with one good row, followed by a good day."""
    table = Table(A1, is_partitioned=True, **options).overwrite(B1, BAD, remove=[], predicate="day = 2").append(C1)
    table.reverted = {1}
    return table


@pytest.mark.parametrize("has_feed", [True, False])
@pytest.mark.parametrize(
    ("rows", "options", "expected"),
    [
        ([A1, B1, C1], {}, [B1]),
        ([B1, BAD, D1], {"remove": [B1, BAD], "predicate": "day = 2"}, [B1, BAD, D1]),
        ([A1, B1, BAD, C1, D1], {}, [D1]),
        ([C1, D1], {"remove": [C1], "predicate": "day = 3"}, [D1]),
    ],
    ids=["drops a row", "same condition", "reorganizes", "another day"],
)
def test_only_a_correction_loads_the_rows_of_a_reverted_version(has_feed, rows, options, expected):
    assert revert_a_day(has_feed=has_feed).overwrite(*rows, **options).load("ignore").rows == expected


def test_an_overwrite_right_after_a_reverted_one_loads_all_its_rows():
    table = Table(A1).overwrite(A1, B1, BAD).overwrite(A1, B1)
    assert table.load("ignore").rows == []
    table.reverted = {1}
    loaded = table.load("ignore")
    assert (loaded.rows, loaded.plan.drops_erased) == ([A1, B1], True)


def test_a_correction_that_looks_like_a_removal_loads_the_good_rows():
    table = revert_a_day(has_feed=False).commit(Kind.UNKNOWN, remove=[B1, BAD], add=[B1], mode="Overwrite")
    assert table.load("ignore").rows == [B1]


def test_an_overwrite_of_another_partition_is_not_the_correction():
    table = Table(A1, is_partitioned=True).overwrite(B1, BAD, remove=[]).overwrite(C1, remove=[A1])
    table.reverted = {1}
    assert table.overwrite(B1, remove=[B1, BAD]).load("ignore").rows == [B1]


def test_a_version_that_was_reverted_before_a_replacement_is_corrected_too():
    table = Table(A1).append(B1, BAD).overwrite(A1, B1)
    assert table.load("ignore", position={"skipped": {1}}).rows == [B1]


def test_a_copy_knows_that_a_reverted_overwrite_was_not_its_last_load():
    table = Table(A1).overwrite(A1, BAD).append(B1).overwrite(A1, BAD, B1, C1)
    table.copied_at = 2
    assert table.load("ignore", position={"skipped": {1}}).rows == [C1]


def test_a_version_is_corrected_only_once():
    day = {"predicate": "day = 2"}
    table = revert_a_day().overwrite(B1, remove=[B1, BAD], **day).overwrite(B1, D1, remove=[B1], **day)
    assert table.load("ignore").rows == [D1]


@pytest.mark.parametrize(("rows", "warns"), [([B1, D1], True), ([D1], False)])
def test_a_vacuumed_version_warns_with_its_cause_if_rows_may_be_missing(rows, warns):
    table = revert_a_day().overwrite(*rows, remove=[B1, BAD], predicate="day = 2")
    table.vacuumed = {1}
    loaded = table.load("ignore")
    assert loaded.rows == [D1]
    assert ["reverted version 1" in text and VACUUMED in text for text in loaded.plan.warnings] == [True] * warns


# A source without removed_rows


@pytest.mark.parametrize(
    ("marks_deletes", "signs", "expected"),
    [
        (False, [], None),
        (True, [], "ignore"),
        (False, [REPEATED], "ignore"),
        (False, [UPDATED], "delete"),
        (True, [UPDATED], "delete"),
        (False, [UPDATED, REPEATED], None),
        (True, [UPDATED, REPEATED], "ignore"),
    ],
)
def test_what_the_signs_settle(marks_deletes, signs, expected):
    assert weigh_signs(TableSource("/raw", mapping=MARKS_DELETES if marks_deletes else RowMapping()), signs) == expected


@pytest.mark.parametrize(
    ("earlier", "pending", "known", "signs"),
    [
        ("append", "removal", [], {REPEATED}),
        ("overwrite", "overwrite", [], {REPEATED}),
        ("update", "removal", [], {UPDATED, REPEATED}),
        ("append", "removal", [UPDATED], {UPDATED, REPEATED}),
        ("append", "update", [], {UPDATED}),
    ],
)
def test_the_keys_are_scanned_unless_only_updates_are_pending(earlier, pending, known, signs):
    commits = COMMITS[pending](COMMITS[earlier](Table(A1, B1))).commits
    reads = {"read_history": commits.values, "has_repeated_keys": lambda: True}
    assert find_signs(TableSource("/raw"), known, [commits[2]], **reads) == signs


@pytest.mark.parametrize("commit", ["removal", "overwrite", "unnamed removal", "update of a key"])
def test_deleted_keys_are_a_hazard_until_the_kind_of_table_is_settled(commit):
    table = COMMITS[commit](Table(A1, B1))
    (hazard,) = table.load(None).plan.hazards
    assert (hazard.kind, hazard.always_stops, "would delete 1 key" in hazard) == ("removed_keys", True, True)
    assert not table.load("delete").plan.hazards


def test_a_removal_that_deletes_no_key_is_no_hazard():
    assert not Table(A1, B1, B2).delete(B1).load(None).plan.hazards


@pytest.mark.parametrize(
    ("source", "origin", "is_adopted", "expected"),
    [
        (CURRENT_ROWS, GUESSED, False, True),
        (CURRENT_ROWS, CONFIRMED, True, False),
        (CURRENT_ROWS, None, False, False),
        (CURRENT_ROWS, None, True, True),
        (EVENTS, GUESSED, False, False),
    ],
)
def test_a_guessed_delete_does_not_count(source, origin, is_adopted, expected):
    properties = {TAKEOVER: "{}", ADOPTED_TABLE: "t"} if is_adopted else {}
    assert is_guess(source, properties | (record_origin(source, origin) if origin else {})) is expected


# The first read, and a source with a new name

RENAMED = {"taken": None, "rewrites": {}, "former_version": 0}


@pytest.mark.parametrize(("rows", "expected"), [([], None), ([A1], [A1])])
def test_an_unnamed_first_commit_loads_only_if_it_has_rows(rows, expected):
    table = Table(*rows)
    table.commits[0] = make_commit(0, Kind.UNKNOWN, "CREATE TABLE")
    assert table.load("ignore").rows == expected


@pytest.mark.parametrize(("removed_rows", "deleted"), [("ignore", []), ("delete", ["a"]), (None, ["a"])])
def test_a_renamed_source_deletes_the_keys_that_have_left(removed_rows, deleted):
    assert Table(A1, B1).delete(A1).load(removed_rows, position=RENAMED).records == ([B1], deleted)


def test_a_renamed_source_stops_if_it_cannot_tell_which_keys_to_delete():
    table = Table(A1, B1).delete(A1)
    assert "would delete 1 key" in table.load(None, position=RENAMED).plan.hazards[0]
    table.vacuumed = {0}
    expired = table.load("delete", position=RENAMED)
    assert expired.records == ([B1], [])
    assert "under another name up to version 0" in expired.plan.hazards[0]
    assert expired.plan.hazards[0].endswith(VACUUMED)


# Reverted versions in a backfill


@pytest.mark.parametrize("commit", COMMITS)
def test_a_reverted_version_is_skipped_unread(commit):
    table = COMMITS[commit](Table(A1, B1))
    assert (table.load("delete", position={"skipped": {1}}).records, table.asked) == (NOTHING, [])


def test_a_reload_passes_a_reverted_version_only_if_that_is_overwritten():
    table = Table(A1, has_feed=False).overwrite(A2).append(B1).overwrite(BAD).append(C1)
    options = {"version": 1, "reload_without_feed": True, "position": {"skipped": {3}}}
    assert table.load("delete", **options).records == ([A2, B1], [])
    assert table.overwrite(B2).load("delete", **options).records == ([B2], ["a"])


@pytest.mark.parametrize(("oldest_readable", "kept"), [(1, [1, 2, 3, 4]), (2, [3, 4]), (4, [4]), (5, [])])
def test_init_says_why_it_cannot_keep_a_version_out(oldest_readable, kept):
    def check(versions):
        if min(versions) < oldest_readable:
            raise NotFound(VACUUMED)
        return "id"

    skipped, warnings = select_separable(EVENTS, {f"v{version}": version for version in range(1, 5)}, check)
    assert skipped == {f"v{version}": {"table": "id", "version": version} for version in kept}
    assert [warning.endswith(VACUUMED) for warning in warnings] == [True] * (len(kept) < 4)
