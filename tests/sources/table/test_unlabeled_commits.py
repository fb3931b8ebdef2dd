"""Commits that say WRITE without a mode, as Delta's Flink sink writes appends, upserts and deletes."""

import json

import pytest

from lakelog import Refused
from lakelog.api.binding.access import get_context
from lakelog.sources.append import append_from
from lakelog.sources.table import TableSource


def remove_label(table, version):
    commit = table / "_delta_log" / f"{version:020}.json"
    actions = [json.loads(line) for line in commit.read_text().splitlines()]
    actions[0]["commitInfo"] |= {"operation": "WRITE", "operationParameters": {}}
    commit.write_text("\n".join(map(json.dumps, actions)))
    (commit.parent / f".{commit.name}.crc").unlink(missing_ok=True)


@pytest.mark.long
@pytest.mark.parametrize("deletion_vectors", ["true", "false"])
def test_only_a_real_append_is_read_as_one(lake, tmp_path, deletion_vectors):
    spark, table = lake.spark, tmp_path / "raw"
    rows = spark.createDataFrame([(1, "a"), (2, "b")], "id INT, v STRING").coalesce(1)
    rows.write.format("delta").option("delta.enableDeletionVectors", deletion_vectors).save(str(table))
    spark.sql(f"INSERT INTO delta.`{table}` VALUES (3, 'c')")
    spark.sql(f"DELETE FROM delta.`{table}` WHERE id = 1")
    for version in (1, 2):
        remove_label(table, version)

    topic = lake.create_topic("t", key="id INT", value="v STRING")
    with pytest.raises(Refused, match="reload_without_feed") as refused:
        append_from(get_context(topic), [TableSource(str(table), starting_version=0)])
    assert (refused.value.details["version"], refused.value.details["taken"]["records"]) == (2, 3)
    append_from(get_context(topic), [TableSource(str(table), reload_without_feed=True, removed_rows="delete")])
    assert sorted(topic.latest(fresh=True).select("id", "v").collect()) == [(2, "b"), (3, "c")]
