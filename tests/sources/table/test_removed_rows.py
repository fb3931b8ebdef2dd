"""Without ``removed_rows``, a key leaves the published table only on evidence that the source has current rows."""

import re

import pytest

from lakelog import InvalidRequest
from lakelog.sources.table import TableSource, guesses
from lakelog.storage import table_properties
from tests.sources.table.bronze import FEED, Bronze

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]
ROWS = "(1, 10, 1, 'I', 1), (2, 20, 1, 'I', 2), (3, 30, 1, 'I', 3)"
STOP = r"would delete 1 key whose rows have left the table.*id=1.*removed_rows ?= ?.ignore"


def create(lake, tmp_path, rows=ROWS):
    bronze = Bronze(lake, tmp_path / "bronze", properties=FEED)
    del bronze.source["delete_when"]
    bronze.source["select"] = "id, qty, rev, day"
    bronze.insert(rows)
    bronze.run()
    bronze.sql("DELETE FROM {} WHERE day = 1")
    return bronze


@pytest.mark.required
def test_a_removal_stops_until_an_update_shows_current_rows(lake, tmp_path):
    bronze = create(lake, tmp_path)
    with pytest.raises(InvalidRequest, match=STOP):
        bronze.run()
    assert bronze.read_published() == {1: 10, 2: 20, 3: 30}
    bronze.sql("UPDATE {} SET qty = 21, rev = 2 WHERE id = 2")
    bronze.run()
    assert bronze.read_published() == {2: 21, 3: 30}


def test_repeated_keys_show_events_even_after_they_are_trimmed(lake, tmp_path):
    bronze = create(lake, tmp_path, f"{ROWS}, (2, 19, 0, 'I', 1)")
    bronze.run()
    bronze.sql("DELETE FROM {} WHERE day = 2")
    bronze.run()
    assert bronze.read_published() == {1: 10, 2: 20, 3: 30}


def test_a_stored_guess_counts_as_unset_until_it_is_confirmed(lake, tmp_path):
    bronze = create(lake, tmp_path)
    bronze.source["removed_rows"] = "delete"
    guessed = guesses.record_origin(TableSource(bronze.source["table"], removed_rows="delete"), guesses.GUESSED)
    table_properties.change(lake.spark, bronze.topic.bronze, guessed)
    with pytest.raises(InvalidRequest, match=STOP) as stopped:
        bronze.run()
    eval(re.search(r"is a delete, run (lake\..*?\}\))", str(stopped.value))[1], {"lake": lake})
    bronze.run()
    assert bronze.read_published() == {2: 20, 3: 30}


def test_init_stores_no_guess(lake, spark, tmp_path):
    spark.range(3).selectExpr("id", "1 AS qty").write.format("delta").save(str(tmp_path / "raw"))
    config = lake.init("t", str(tmp_path / "raw"), key_columns="id", order_by="none")
    assert "removed_rows" not in config["topics"]["t"]["sources"][0]
