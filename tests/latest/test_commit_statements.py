"""Each statement that can commit a merge leaves the same rows."""

import shutil

import pytest
from deltalake import DeltaTable

from lakelog import Lake
from lakelog.latest.upsert import Upsert
from tests.table_sizes import set_table_size

STATEMENTS = {
    "offsets": lambda upsert: upsert.commit_by_offsets(upsert.compared.replaced),
    "keys": lambda upsert: upsert.commit_by_keys(),
    "merge": lambda upsert: upsert.commit_by_merge(),
    "key range": lambda upsert: upsert.commit_by_overwrite(1, upsert.compared.build_key_filter()),
}


def read_stored(topic):
    return sorted(map(str, topic.spark.read.format("delta").load(topic.silver.path).collect()))


def test_statements_agree_with_the_overwrite_of_a_small_table(lake, tmp_path):
    topic = lake.create_topic("t", key="id INT", value="rev INT", order_by="rev", partitions=2)
    writer = Lake(lake.root, clock=lake.clock).topic("t")
    writer.append([{"id": key, "rev": 1, "_tombstone": key == 5} for key in (1, 2, 3, 4, 5, 9)])
    topic.merge()
    # An update, a late record, a delete, a deleted key that returns, and a new key.
    revisions = {2: 2, 3: 0, 4: 2, 5: 2, 6: 1}
    writer.append([{"id": key, "rev": rev, "_tombstone": key == 4} for key, rev in revisions.items()])
    copies = {name: shutil.copytree(lake.root, tmp_path / str(index)) for index, name in enumerate(STATEMENTS)}

    merged = topic.merge()
    expected = read_stored(topic)
    assert {row["id"]: row["rev"] for row in writer.latest().collect()} == {1: 1, 2: 2, 3: 1, 5: 2, 6: 1, 9: 1}

    for name, commit in STATEMENTS.items():
        twin = Lake(lake.spark, copies[name], clock=lake.clock).topic("t")
        with pytest.MonkeyPatch.context() as patch:
            set_table_size(patch, "large")
            patch.setattr(Upsert, "commit", commit)
            assert twin.merge().to_dict() | {"advice": None} == merged.to_dict(), name
        assert read_stored(twin) == expected, name
        (newest,) = DeltaTable(twin.silver.path).history(1)
        assert (newest["operation"] == "MERGE") == (name == "merge")
