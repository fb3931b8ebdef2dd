"""A stream that keeps Kafka's partitions stops at a key that has moved."""

import pytest

from lakelog import BatchAppender, InvalidRequest
from lakelog.checks.split_keys import SPLIT_KEYS


@pytest.mark.long
def test_only_a_moved_key_stops(lake, spark, tmp_path):
    def send(number, places):
        columns = "binary(col1) AS key, binary(to_json(struct(1 AS n))) AS value, col2 AS `partition`"
        appender(spark.sql(f"SELECT {columns} FROM VALUES {places}"), number)

    topic = lake.create_topic("t", key="id STRING", value="n INT", partitions=2)
    (tmp_path / "metadata").write_text('{"id": "query"}')
    appender = BatchAppender(lake.root, "t", str(tmp_path), decode={"value": "json"})
    send(0, "('a', 0), ('a', 0), ('b', 1)")
    with pytest.raises(InvalidRequest, match=f"{SPLIT_KEYS} For example: id=a.") as stopped:
        send(1, "('a', 1), ('b', 1)")
    topic.resume(accept=stopped.value.details["accept"])
    send(1, "('a', 1), ('b', 1)")
    assert topic.ends() == {0: 2, 1: 3}
