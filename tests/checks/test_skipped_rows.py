"""Rows that stop matching ``where``, and changed keys from AWS DMS under a condition."""

import pytest

from lakelog import InvalidRequest
from lakelog.checks.key_updates import REMEDY, UNDER_WHERE, UNKNOWN_KEYS

pytestmark = pytest.mark.long


@pytest.fixture
def topic(lake):
    topic = lake.create_topic("vans", key="id BIGINT", value="name STRING")
    topic.append([{"id": key, "name": "old"} for key in (1, 2)])
    return topic


def test_row_that_stops_matching_stops_the_append(topic, write_file):
    # 1 and 3 stop matching. 2 matches again, 4 never did, and 5 was deleted.
    rows = "1,a,false 2,b,false 2,b,true 3,c,true 3,c, 4,d,false 5,e,true 5,gone,true 5,e,false"
    path = write_file("vans.csv", "id,name,active", *rows.split())
    with pytest.raises(InvalidRequest, match="where skips the newest row of 2 keys") as stopped:
        topic.append(path, where="active", delete_when="name = 'gone'")
    assert stopped.value.details["examples"] == ["id=1", "id=3"]


def test_rows_of_another_table_are_not_reported(topic):
    rows = [("routes", 1, "north"), ("vans", 2, "retired"), ("vans", 3, "new")]
    records = [{"table": table, "data": {"id": key, "name": name}} for table, key, name in rows]
    result = topic.append(records, select="data.*", where="table = 'vans' AND data.name != 'retired'")
    (notice,) = result.warnings
    assert notice.endswith("1 key that the topic has, so the old row stays. For example: id=2.")


def test_dms_key_change_is_reported_under_a_condition(topic, write_file):
    def append(name, *rows, **mapping):
        return topic.append(write_file(name, "Op,id,name", *rows), preset="dms", **mapping).warnings

    notices = append("1.csv", "U,1,gone", "U,7,a", "U,8,gone", "D,9,a", delete_when="name = 'gone'")
    assert notices == {f"{UNKNOWN_KEYS} {REMEDY}": 2}
    assert append("2.csv", "U,1,back", delete_when="name = 'gone'") == {}
    assert append("3.csv", "U,2,a", "U,6,a", where="name != 'gone'") == {f"{UNKNOWN_KEYS} {UNDER_WHERE}": 1}

    # After a full load, the topic should have every key.
    assert append("LOAD00000001.csv", "I,20,a") == {}
    assert append("4.csv", "U,20,b", "I,21,a", "U,21,b") == {}
    with pytest.raises(InvalidRequest, match="changed primary key.*For example: id=22\\."):
        append("5.csv", "U,22,b")
