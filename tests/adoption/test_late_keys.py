"""A late update of a key that was deleted before the adoption is reported, or held back."""

from __future__ import annotations

import datetime

import pytest

from lakelog import InvalidRecords, Lake
from lakelog.api.binding.access import get_context
from lakelog.checks.adopted_keys import WARNING

pytestmark = pytest.mark.long
NEWEST = datetime.datetime(2026, 5, 6, 12, 0, 0, 123456, tzinfo=datetime.UTC)
JUST_BEFORE = NEWEST - datetime.timedelta(microseconds=1)


def build_batch(first):
    """Return a late new key, a late adopted key, a new key, and a new key that also has a late record."""
    rows = [(first, JUST_BEFORE), (1, JUST_BEFORE), (first + 1, NEWEST), (first + 2, JUST_BEFORE), (first + 2, NEWEST)]
    return [{"id": key, "at": at} for key, at in rows]


def test_late_new_keys_are_counted_rejected_or_quarantined(lake, spark, tmp_path):
    spark.createDataFrame([(1, NEWEST)], "id INT, at TIMESTAMP").write.format("delta").save(str(tmp_path / "table"))
    lake.adopt("t", tmp_path / "table", key_columns="id", order_by="at")
    topic, native = lake.topic("t"), Lake(lake.root).topic("t")
    assert [topic.append(build_batch(10)).warnings, native.append(build_batch(20)).warnings] == [{WARNING: 1}] * 2

    topic.configure({"adopt.late.keys": "reject"})
    with pytest.raises(InvalidRecords, match="may have been deleted before the adoption"):
        topic.append(build_batch(30))
    file = tmp_path / "late.csv"
    file.write_text(f"id,at\n40,{JUST_BEFORE.isoformat()}\n")
    with pytest.raises(InvalidRecords, match="may have been deleted before the adoption"):
        topic.load(str(file), identity="late")
    topic.configure({"quality.on.failure": "quarantine"})
    held = topic.append(build_batch(30))
    assert (held.records, held.quarantined, native.get(30, fresh=True)) == (4, 1, None)
    topic.requeue()
    assert native.get(30, fresh=True)["id"] == 30
    topic.configure({"adopt.late.keys": "warn"})
    assert topic.load(str(file), identity="late").warnings == {WARNING: 1}


def test_an_import_keeps_the_adopted_version_and_the_comments(lake, spark, tmp_path):
    spark.createDataFrame([(1, NEWEST)], "id INT, at TIMESTAMP").write.format("delta").save(str(tmp_path / "table"))
    lake.adopt("t", tmp_path / "table", key_columns="id", order_by="at")
    lake.topic("t").configure(value="at TIMESTAMP COMMENT 'Last change'")
    lake.topic("t").export(tmp_path / "export")
    imported = lake.import_topic(tmp_path / "export", name="imported")
    assert get_context(imported).log.comments == {"at": "Last change"}
    assert Lake(lake.root).topic("imported").append(build_batch(10)).warnings == {WARNING: 1}


def test_a_copy_keeps_the_adopted_version_under_another_name_and_a_wider_type(lake, spark, tmp_path):
    spark.createDataFrame([(1, 5)], "id INT, n INT").write.format("delta").save(str(tmp_path / "table"))
    lake.adopt("t", tmp_path / "table", key_columns="id", order_by="n", settings={"adopt.late.keys": "reject"})
    copy = lake.copy_topic("t", "copy", select="id, n AS revision", value="revision BIGINT")
    with pytest.raises(InvalidRecords, match="may have been deleted before the adoption"):
        copy.append([{"id": 2, "revision": 4}])
    assert [copy.append([{"id": key, "revision": revision}]).records for key, revision in [(1, 4), (3, 5)]] == [1, 1]
