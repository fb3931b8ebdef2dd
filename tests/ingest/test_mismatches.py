"""A value that does not fit its type is known by its problem's kind, which no message or table shows."""

import pytest

from lakelog import InvalidRecords, InvalidRequest


@pytest.mark.long
def test_the_kind_does_not_depend_on_the_wording(lake, write_file):
    topic = lake.create_topic("t", key="id INT", value="n INT")
    lines = ('{"id": 1, "n": "x"}', '{"id": 2, "n should be int but is x": 1}')
    with pytest.raises(InvalidRecords, match="line 1: value.n should be int") as rejected:
        topic.append(write_file("a.jsonl", *lines))
    assert [problem.get("kind") for problem in rejected.value.problems] == ["type_mismatch", "field_mismatch"]


@pytest.mark.long
def test_the_kind_is_neither_stored_nor_shown(lake, write_file):
    topic = lake.create_topic("t", key="id INT", value="n INT", settings={"quality.on.failure": "quarantine"})
    topic.append(write_file("a.csv", "id,n", "1,x", "2,1000", ",3"))
    assert sorted(row["reason"] for row in topic.quarantined().collect()) == [
        "INVALID_RECORD: has a key whose fields are all null",
        "INVALID_RECORD: n should be int but is x",
    ]
    with pytest.raises(InvalidRequest, match=": key.id should be int"):
        topic.get({"id": "x"})
