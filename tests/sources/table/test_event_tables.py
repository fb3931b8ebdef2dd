"""A Delta table of events is a log: trimming it deletes no key, and a RESTORE of it is reverted."""

import re

import pyarrow
import pytest
from deltalake import write_deltalake

from lakelog import InvalidRequest, Refused
from lakelog.api.binding.access import get_context
from lakelog.model.mapping import RowMapping
from lakelog.sources.append import append_from
from lakelog.sources.table import TableSource
from tests.sources.table.bronze import FEED, ORDERED, Bronze, list_warnings

FIRST = "(1, 10, 1, 'I', 1), (2, 20, 1, 'I', 11)"
BAD = "(2, -1, 9, 'U', 12), (3, -1, 9, 'I', 12)"


@pytest.mark.long
def test_trimming_keeps_the_keys_of_an_undeclared_source_and_a_restore_names_its_revert(lake, tmp_path):
    bronze = Bronze(lake, tmp_path / "bronze", properties=FEED, starting_version=0)
    bronze.insert(FIRST)
    bronze.insert(BAD)
    bronze.sql("DELETE FROM {} WHERE day < 10")
    assert not list_warnings(bronze.run())

    bronze.insert("(4, -1, 9, 'I', 12)")
    bronze.sql("RESTORE TABLE {} TO VERSION AS OF 1")
    with pytest.raises(InvalidRequest, match="was restored to version") as stopped:
        bronze.run()
    assert bronze.read_published() == {1: 10, 2: -1, 3: -1}, "version 4 was taken back before it was read"
    assert stopped.value.details["examples"] == ["id=2", "id=3"]
    bronze.follow(stopped.value.problem)
    assert not list_warnings(bronze.run())
    assert bronze.read_published() == {1: 10, 2: 20}


@pytest.mark.long
def test_a_delete_condition_keeps_removed_keys_unless_they_are_declared_deletes(lake, tmp_path):
    bronze = Bronze(lake, tmp_path / "bronze", properties=FEED, starting_version=0)
    bronze.insert(FIRST)
    bronze.sql("DELETE FROM {} WHERE day < 10")
    assert not list_warnings(bronze.run())
    assert bronze.read_published() == {1: 10, 2: 20}
    bronze.source["removed_rows"] = "delete"
    bronze.sql("DELETE FROM {} WHERE id = 2")
    assert not list_warnings(bronze.run())
    assert bronze.read_published() == {1: 10}


@pytest.mark.long
@pytest.mark.parametrize(("removed_rows", "properties"), [("ignore", ""), ("delete", FEED)], ids=["ignore", "delete"])
def test_corrected_events_load_after_a_restore_to_a_time(lake, tmp_path, removed_rows, properties):
    bronze = Bronze(lake, tmp_path / "bronze", properties=properties, starting_version=0, removed_rows=removed_rows)
    bronze.insert(FIRST)
    (time,) = lake.spark.sql(f"DESCRIBE HISTORY {bronze.name}").selectExpr("string(max(timestamp))").first()
    bronze.insert(BAD)
    bronze.run()
    bronze.sql(f"RESTORE TABLE {{}} TO TIMESTAMP AS OF '{time}'")
    bronze.insert("(3, 30, 1, 'I', 12)")
    with pytest.raises(InvalidRequest, match="was restored") as stopped:
        bronze.run()
    bronze.follow(stopped.value.problem)
    assert not list_warnings(bronze.run())
    assert bronze.read_published() == {1: 10, 2: 20, 3: 30}


@pytest.mark.long
def test_an_update_of_events_stops_or_loads_and_deletes_nothing(lake, tmp_path):
    bronze = Bronze(lake, tmp_path / "bronze", starting_version=0, removed_rows="ignore")
    bronze.insert(FIRST)
    bronze.sql("MERGE INTO {} t USING (SELECT 1 AS day) s ON t.day = s.day WHEN MATCHED THEN DELETE")
    bronze.sql("UPDATE {} SET qty = 21")
    with pytest.raises(Refused, match="version 3 .*UPDATE.*reload_without_feed"):
        bronze.run()
    bronze.source["reload_without_feed"] = True
    bronze.sql(f"ALTER TABLE {{}} SET TBLPROPERTIES ({FEED})")
    bronze.sql("INSERT OVERWRITE {} VALUES (2, 21, 1, 'I', 11), (3, 30, 1, 'I', 12)")
    batches = bronze.run()
    assert [batch["records"] for batch in batches] == [1, 1], "a repeated event is not loaded again"
    assert bronze.read_published() == {1: 10, 2: 21, 3: 30}


@pytest.mark.long
def test_different_rows_of_a_key_need_an_ordering_column(lake, tmp_path):
    topic = lake.create_topic("t", key="id BIGINT", value="a BIGINT, b BIGINT", settings={"input.hazards": "fail"})
    source = TableSource(str(tmp_path / "raw"))
    write_deltalake(source.table, pyarrow.table({"id": [1, 1, 2, 2], "a": [5, 5, 1, None], "b": [5, 5, None, 1]}))
    with pytest.raises(InvalidRequest, match=r"raw@v0 has different rows for 1 key, .* id=2\. ") as rejected:
        append_from(get_context(topic), [source])
    eval(re.search(r"this hazard, run (lake\..*?\}\))", str(rejected.value))[1], {"lake": lake})
    assert append_from(get_context(lake.topic("t")), [source])[0].records == 4


@pytest.mark.long
def test_a_delete_wins_a_tie_only_within_its_version(lake, tmp_path):
    topic = lake.create_topic("t", key="id BIGINT", value="rev BIGINT", settings=ORDERED)
    source = TableSource(
        str(tmp_path / "raw"), starting_version=0, removed_rows="ignore", mapping=RowMapping(delete_when="op = 'D'")
    )
    for keys, operations in (([1, 1], "DU"), ([2, 2, 3], "DUD"), ([3], "I")):
        rows = pyarrow.table({"id": keys, "rev": [3] * len(keys), "op": list(operations)})
        write_deltalake(source.table, rows, mode="append")
    append_from(get_context(topic), [source])
    assert [row["id"] for row in topic.latest(fresh=True).collect()] == [3]


@pytest.mark.long
def test_only_tied_rows_that_differ_and_would_win_stop(lake, tmp_path):
    config = {**ORDERED, "input.hazards": "fail"}
    topic = lake.create_topic("t", key="id BIGINT", value="qty BIGINT, rev BIGINT", settings=config)
    source = TableSource(str(tmp_path / "raw"), removed_rows="ignore", mapping=RowMapping(delete_when="qty < 0"))
    rows = {"id": [1, 1, 2, 2, 3, 3, 4, 4], "qty": [1, 2, 1, 1, 1, -1, 1, 2], "rev": [1, 2, 1, 1, 1, 1, 1, 1]}
    write_deltalake(source.table, pyarrow.table(rows))
    with pytest.raises(InvalidRequest, match=r"same rev for 1 key\..*For example: id=4\.") as stopped:
        append_from(get_context(topic), [source])
    topic.resume(accept=stopped.value.details["accept"])
    (taken,) = append_from(get_context(topic), [source])
    assert taken.records == 8
