"""Tables that are written over Spark Connect have plain strings, which other tools can read."""

import pytest
from deltalake import DeltaTable

from lakelog import Lake
from tests.platforms.connect_server import connect_to


@pytest.mark.long
@pytest.mark.required
def test_delta_rs_reads_what_a_connect_session_wrote(spark, tmp_path):
    root = str(tmp_path / "lake")
    with connect_to(spark) as client:
        value = "name STRING, tags ARRAY<STRING>"
        topic = Lake(client, root).create_topic("t", key="id STRING", value=value, settings={"publish.table": True})
        topic.configure(value=f"{value}, city STRING")
        topic.append([{"id": "a", "name": "ann", "tags": ["x"], "city": "Oslo"}])
        topic.merge()
        topic.publish()

    for table in ("bronze", "silver", "published"):
        assert "collate" not in DeltaTable(f"{root}/t/{table}").schema().to_json()
    assert Lake(root).topic("t").get("a")["city"] == "Oslo"
