"""JSON files that Spark has written."""

import pytest

from lakelog import InvalidRequest
from lakelog.ingest.inputs.spark_json import ENCODED, ONLY_KEY


@pytest.mark.long
def test_omitted_nulls_and_base64_stop_and_the_advice_keeps_the_rows(lake, spark, tmp_path):
    rows = spark.sql("SELECT * FROM VALUES ('a', X'00FF'), ('b', NULL) AS t(key, image)").coalesce(1)
    topic = lake.create_topic("images", key="STRING", value="image BINARY")
    folder = str(tmp_path / "out")
    rows.write.json(folder)
    with pytest.raises(InvalidRequest) as stopped:
        topic.append(folder, format="ndjson")
    assert set(stopped.value.details["hazards"]) == {ONLY_KEY, ENCODED.format("image")}

    rows.write.json(folder, mode="overwrite", ignoreNullFields=False)
    assert topic.append(folder, format="ndjson", select="key, unbase64(image) AS image").warnings == {}
    assert sorted(topic.latest(fresh=True).select("key", "image").collect()) == [("a", b"\0\xff"), ("b", None)]
