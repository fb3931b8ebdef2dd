"""Rows that stop matching ``where``, and changed keys from AWS DMS under a condition."""

import pytest

from lakelog.checks.key_updates import UNDER_WHERE, UNKNOWN_KEYS
from lakelog.checks.skipped_rows import STALE_ROWS

pytestmark = pytest.mark.long


@pytest.fixture
def topic(lake):
    topic = lake.create_topic("vans", key="id BIGINT", value="name STRING")
    topic.append([{"id": key, "name": "old"} for key in (1, 2)])
    return topic


def test_row_that_stops_matching_is_reported(topic, write_file):
    # 1 and 3 stop matching. 2 matches again, 4 never did, and 5 was deleted.
    rows = "1,a,false 2,b,false 2,b,true 3,c,true 3,c, 4,d,false 5,e,true 5,gone,true 5,e,false"
    path = write_file("vans.csv", "id,name,active", *rows.split())
    assert topic.append(path, where="active", delete_when="name = 'gone'").warnings == {STALE_ROWS: 2}


def test_rows_of_another_table_are_not_reported(topic):
    rows = [("routes", 1, "north"), ("vans", 2, "retired"), ("vans", 3, "new")]
    records = [{"table": table, "data": {"id": key, "name": name}} for table, key, name in rows]
    result = topic.append(records, select="data.*", where="table = 'vans' AND data.name != 'retired'")
    assert result.warnings == {STALE_ROWS: 1}


def test_dms_key_change_is_reported_under_a_condition(topic, write_file):
    def append(name, *rows, **mapping):
        return topic.append(write_file(name, "Op,id,name", *rows), preset="dms", **mapping).warnings

    assert append("1.csv", "U,1,gone", "U,7,a", "U,8,gone", "D,9,a", delete_when="name = 'gone'") == {UNKNOWN_KEYS: 2}
    assert append("2.csv", "U,1,back", delete_when="name = 'gone'") == {}
    assert append("3.csv", "U,2,a", "U,6,a", where="name != 'gone'") == {UNKNOWN_KEYS + UNDER_WHERE: 1}
