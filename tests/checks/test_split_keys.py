"""A stream that keeps Kafka's partitions warns of a key that has moved."""

import pytest

from lakelog import BatchAppender
from lakelog.checks.split_keys import SPLIT_KEYS


@pytest.mark.long
def test_only_a_moved_key_warns(lake, spark, tmp_path, caplog):
    lake.create_topic("t", key="id STRING", value="n INT", partitions=2)
    (tmp_path / "metadata").write_text('{"id": "query"}')
    appender = BatchAppender(lake.root, "t", str(tmp_path), decode={"value": "json"})
    for number, places in enumerate(["('a', 0), ('a', 0), ('b', 1)", "('a', 1), ('b', 1)"]):
        assert SPLIT_KEYS[:40] not in caplog.text
        columns = "binary(col1) AS key, binary(to_json(struct(1 AS n))) AS value, col2 AS `partition`"
        appender(spark.sql(f"SELECT {columns} FROM VALUES {places}"), number)
    assert SPLIT_KEYS[:40] in caplog.text
