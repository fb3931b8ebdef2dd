"""Columns that updates keep or that the history tracks, and partial updates that arrive out of order."""

import uuid

import pytest

from lakelog import InvalidConfig, InvalidRequest, Lake, NotReady
from lakelog.checks import late_updates


def create_topic(lake, rows, **config):
    """Create a topic with these rows. The settings apply afterwards."""
    topic = lake.create_topic("t", key="id INT", value="rev INT, a INT, b INT", order_by="rev")
    (Lake(lake.root).topic("t") if "/" in lake.root else topic).append(to_records(rows))
    if config:
        topic.configure({name.replace("_", "."): value for name, value in config.items()})
    return topic


def to_records(rows):
    """Convert tuples of id, rev, a and b. One with only id and rev is a delete."""
    return [dict(zip(("id", "rev", "a", "b"), row, strict=False), _tombstone=len(row) == 2) for row in rows]


def read_rows(topic):
    rows = Lake(topic.root).topic("t").latest(fresh=True).toArrow().to_pylist()
    return {row["id"]: (row["a"], row["b"]) for row in rows}


@pytest.mark.long
def test_updates_keep_columns_and_an_insert_sets_them(lake):
    topic = create_topic(lake, [(key, 1, 1, 1) for key in (1, 2, 3)], keep_columns="a", insert_only_columns="B")
    rows = [(1, 2, None, 2), (2, 2, 2, 2), (3, 3, None, 3), (3, 2), (4, 2, None, 2), (4, 1, 1, 1)]
    assert topic.append(to_records(rows)).warnings == {}
    assert read_rows(topic) == {1: (1, 1), 2: (2, 1), 3: (None, 3), 4: (1, 1)}
    with pytest.raises(NotReady, match="keep.columns"):
        Lake(lake.root).topic("t").append(to_records(rows))
    with pytest.raises(InvalidConfig, match="there is no value column 'id'"):
        topic.configure({"history.columns": "id"})
    with pytest.raises(InvalidConfig, match="rev orders the records"):
        topic.configure({"insert.only.columns": "rev"})


@pytest.mark.long
def test_change_only_columns_follow_the_other_columns(lake):
    rows = [(key, 1, 1, 1) for key in range(1, 6)]
    topic = create_topic(lake, rows, change_only_columns="b", publish_exclude_columns="rev")
    repeated = [(1, 2, 1, 2), (2, 3, None, 3), (2, 2, None, 2)]
    changed_back = [(3, 2, 2, 2), (3, 3, 1, 3), (4, 2), (4, 3, 1, 3)]
    after_late = [(5, 0, 9, 9), (5, 2, 1, 2)]
    assert topic.append(to_records([*repeated, *changed_back, *after_late])).records == 9
    assert read_rows(topic) == {1: (1, 1), 2: (None, 2), 3: (1, 3), 4: (1, 3), 5: (1, 1)}
    topic.append([{"id": 1, "c": 5}, {"id": 2}], select="id, c * 2 AS a, a + 1 AS b", partial=True)
    assert [read_rows(topic)[key] for key in (1, 2)] == [(10, 11), (None, 2)]
    with pytest.raises(InvalidConfig, match="rev orders the records"):
        topic.configure({"change.only.columns": "rev"})


@pytest.mark.long
def test_dumps_bulk_loads_and_copies_keep_columns(lake, tmp_path):
    topic = create_topic(lake, [(1, 1, 1, 1), (2, 1, 1, 1)], keep_columns="a")
    (tmp_path / "dump.csv").write_text("id,rev,b\n1,1,1\n2,2,2\n")
    synced = topic.sync(str(tmp_path / "dump.csv"))
    assert (synced.updated, synced.unchanged, synced.warnings) == (1, 1, {})
    (tmp_path / "bulk.csv").write_text("id,rev\n1,3\n")
    with pytest.raises(InvalidRequest, match="has no column b, so NULL") as stopped:
        topic.load(str(tmp_path / "bulk.csv"), identity="bulk")
    topic.resume(accept=stopped.value.details["accept"])
    topic.load(str(tmp_path / "bulk.csv"), identity="bulk")
    assert read_rows(topic) == {1: (1, None), 2: (1, 2)}
    assert lake.copy_topic("t", "copy", select="id, rev, a AS c").config.names("keep.columns") == ["c"]


@pytest.mark.long
def test_a_late_update_warns_only_of_values_that_nothing_newer_has_set(lake):
    topic = create_topic(lake, [(key, 1, 1, 1) for key in (1, 2, 3, 4)] + [(5, 5, 1, 1)])
    rows = [*((key, 5, None, 5) for key in (1, 2, 3, 4)), (2, 4, 4, None), (6, 2, None, 2), (6, 1, 10, 1)]
    assert topic.append(to_records(rows), ignore_nulls=True).warnings == {}
    late = [(1, 3, 3, 3), (2, 3, 3, 3), (3, 3, 1, 3), (4, 3, 3, 3), (4, 6, 6, None), (5, 3, 3, 3)]
    assert topic.append(to_records(late), ignore_nulls=True).warnings == {late_updates.WARNING.format("a"): 1}
    assert read_rows(topic) == {1: (1, 5), 2: (4, 5), 3: (1, 5), 4: (6, 5), 5: (1, 1), 6: (10, 2)}
    topic.append({"id": 1, "a": 3}, ignore_nulls=True)
    assert read_rows(topic)[1] == (3, 5)


@pytest.mark.long
def test_a_revert_names_the_key_that_an_earlier_file_has_completed_from_it(lake, tmp_path):
    topic = create_topic(lake, [(1, 0, 0, 0)])
    (tmp_path / "1.csv").write_text("id,rev,a,b\n1,2,,2\n2,1,1,1\n")
    (tmp_path / "2.csv").write_text("id,rev,a,b\n1,1,10,\n2,2,2,\n")
    topic.append([str(tmp_path / "1.csv"), str(tmp_path / "2.csv")], ignore_nulls=True)
    topic.merge()
    assert read_rows(topic) == {1: (10, 2), 2: (2, 1)}
    assert topic.revert("2.csv", dry_run=True).derived_keys == [{"id": 1}]


REVISIONS = [(1, 1, 1, 1), (1, 3, 1, 3), (1, 2, 1, 2), (1, 4, None, 4), (1, 5, None, 5), (1, 6), (1, 7, None, 7)]
PERIODS = [(1, 3, 1, 4, False), (None, 5, 4, 6, False), (None, 7, 7, None, True)]


def list_periods(history):
    rows = sorted(history.toArrow().to_pylist(), key=lambda row: row["rev"])
    return [tuple(row[name] for name in ("a", "b", "_valid_from", "_valid_to", "_is_current")) for row in rows]


@pytest.mark.long
def test_only_tracked_columns_start_a_period(lake):
    topic = create_topic(lake, REVISIONS, history_columns="a")
    assert list_periods(topic.history(fresh=True)) == PERIODS
    assert list_periods(Lake(lake.root).topic("t").history(fresh=True)) == PERIODS


@pytest.mark.long
def test_the_history_view_says_what_it_lacks(spark):
    schema = f"history_{uuid.uuid4().hex[:8]}"
    spark.sql(f"CREATE SCHEMA {schema}")
    topic, view = create_topic(Lake(spark, schema), REVISIONS), f"{schema}.t_history"
    topic.merge()
    assert "removes earlier values" in spark.catalog.getTable(view).description
    topic.configure({"history.keep": True, "history.columns": "a"})
    comment = spark.catalog.getTable(view).description
    assert "Only a change of a starts a period" in comment and "removes" not in comment
    assert list_periods(spark.table(view)) == PERIODS
