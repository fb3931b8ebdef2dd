"""Erasure, maintenance, verification and deletion of a topic with a published table."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pyarrow.parquet
import pytest

from lakelog.api.binding.access import get_context
from lakelog.errors import Refused
from lakelog.publishing import target
from lakelog.storage import tables
from tests.publishing.tables import create_published, get_name, put, read_published, summarize

pytestmark = pytest.mark.long


def list_files_with(topic, key):
    files = Path(topic.root, topic.name, "published").rglob("*.parquet")
    return [file for file in files if key in pyarrow.parquet.read_table(file).to_pydict().get("id", [])]


def test_erasure_covers_the_table_and_its_change_files(lake):
    customers = create_published(lake)
    put(customers, k1="not yet published")
    receipt = customers.erase({"id": 2})
    assert receipt.removed["published"] == 1
    assert read_published(customers) == [(1, "a"), (3, "c"), (4, "d")]
    held = {holder.where.partition(" of ")[0]: holder.files for holder in receipt.held if "published" in holder.where}
    files = list_files_with(customers, 2)
    assert any(file.parent.name == "_change_data" for file in files)
    assert held == {"old files and change files": len(files), "commit files": None}

    assert summarize(customers.publish()) == ("compare", 0, 1, 0)
    lake.spark.sql(
        f"ALTER TABLE {get_name(customers)} SET TBLPROPERTIES ('delta.deletedFileRetentionDuration' = '1 second')"
    )
    time.sleep(1)
    assert f"{lake.root}/customers/published" in customers.maintain().vacuumed
    assert list_files_with(customers, 2) == []


def test_a_table_that_rejects_an_erasure_loses_the_key_at_the_next_publish(lake):
    customers = create_published(lake)
    lake.spark.sql(f"ALTER TABLE {get_name(customers)} SET TBLPROPERTIES ('delta.appendOnly' = 'true')")
    with pytest.raises(Refused, match=f"could not be deleted from the published table {lake.root}/customers/published"):
        customers.erase({"id": 2})
    assert customers.status().intent is None
    lake.spark.sql(f"ALTER TABLE {get_name(customers)} UNSET TBLPROPERTIES ('delta.appendOnly')")
    customers.publish()
    assert read_published(customers) == [(1, "a"), (3, "c"), (4, "d")]


def test_verify_compares_and_deletion_leaves_the_table(lake):
    customers = create_published(lake)
    put(customers, k1="a2")
    behind = customers.verify()
    assert behind.ok and "is behind the latest table" in behind.warnings[0]

    # A write that carries lakelog's metadata, as one from another thread of a publishing session can.
    extra = lake.spark.createDataFrame([(9, "stray")], "id BIGINT, email STRING")
    tables.replace(
        extra, target.locate(get_context(customers).log), "id = 9", user_metadata=json.dumps({"lakelog": "other"})
    )
    assert "differs from the latest table in 1 key" in customers.verify().problems[0]
    assert summarize(customers.publish()) == ("compare", 0, 1, 1)

    name, expected = get_name(customers), read_published(customers)
    lake.delete_topic("customers")
    assert sorted(map(tuple, lake.spark.table(name).collect())) == expected
