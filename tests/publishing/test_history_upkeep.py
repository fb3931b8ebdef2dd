"""Reverts, restores, erasures, repairs, copies and replacements cover the history table."""

from __future__ import annotations

import time
from pathlib import Path

import pyarrow.parquet
import pytest
from deltalake import DeltaTable

from lakelog import Damaged, Lake, Refused
from lakelog.api.binding.access import get_context
from lakelog.errors import LakelogWarning
from lakelog.metadata.published_table import locate_history
from tests.publishing.histories import (
    append_changes,
    assert_equals_view,
    create_published_plans,
    list_periods,
    publish_changes,
    read_table,
)
from tests.publishing.tables import summarize
from tests.tables import expire_history

pytestmark = pytest.mark.long


def list_files_with(table, key):
    return [file for file in table.rglob("part-*.parquet") if key in pyarrow.parquet.read_table(file)["id"].to_pylist()]


def test_a_revert_or_restore_that_changes_no_live_row_changes_the_past(lake):
    plans = create_published_plans(lake)
    before = list_periods(plans)
    plans.snapshot("good")
    late = append_changes(plans, (1, 3, "wrong"))
    plans.merge()
    assert summarize(plans.publish()) == ("incremental", 1, 1, 0)

    plans.revert(late, publish=False)
    assert plans.status().history.state == "behind"
    assert summarize(plans.publish()) == ("compare", 0, 1, 1)
    assert list_periods(plans) == before

    publish_changes(plans, (1, 2, "wrong"))
    assert summarize(plans.restore("good", publish=True).published) == ("compare", 0, 1, 1)
    assert list_periods(plans) == before
    plans.merge(rebuild=True)
    assert summarize(plans.publish()) == ("compare", 0, 0, 0)


def test_an_erasure_removes_all_periods_at_once_and_maintenance_purges_them(lake):
    plans = create_published_plans(lake)
    table = Path(lake.root, "plans", "history")
    append_changes(plans, (2, 3, "not yet published"))
    plans.merge()
    receipt = plans.erase({"id": 1})
    assert (receipt.removed["history"], "published" in receipt.removed) == (2, False)
    assert list_periods(plans) == [(2, "free", 1, None), (3, "team", 2, None)]
    assert f"old files and change files of {table}" in [holder.where for holder in receipt.held]
    assert list_files_with(table, 1)

    assert summarize(plans.publish()) == ("compare", 1, 1, 0)
    assert summarize(publish_changes(plans, (3, 4, "pro"))) == ("incremental", 1, 1, 0)
    assert_equals_view(plans)

    retention = "'delta.deletedFileRetentionDuration' = '1 second'"
    lake.spark.sql(f"ALTER TABLE delta.`{table}` SET TBLPROPERTIES ({retention})")
    time.sleep(1)
    assert str(table) in plans.maintain().vacuumed
    assert list_files_with(table, 1) == []
    status = plans.status(storage=True)
    assert (status.history.state, "history" in status.storage) == ("current", True)


@pytest.mark.required
def test_a_damaged_or_changed_table_is_reported_and_written_again(lake):
    plans = create_published_plans(lake)
    before = list_periods(plans)
    table = Path(lake.root, "plans", "history")
    Path(DeltaTable(table).file_uris()[0]).unlink()
    with pytest.raises(Damaged, match="plans/history"):
        plans.verify()
    assert f"published 4 rows to {table}" in plans.repair(confirm=True).done
    assert list_periods(plans) == before

    lake.spark.sql(f"DELETE FROM delta.`{table}` WHERE NOT _is_current")
    assert plans.status().history.state == "changed"
    with pytest.raises(Refused, match="another writer changed the history table"):
        plans.publish()
    assert summarize(plans.publish(overwrite=True)) == ("compare", 1, 0, 0)

    expire_history(table)
    assert plans.status().history.state == "current"
    assert summarize(publish_changes(plans, (3, 4, "pro"))) == ("compare", 1, 1, 0)


def test_a_copy_takes_both_tables_and_a_deletion_leaves_them(lake, tmp_path):
    plans = create_published_plans(lake, current=True)
    before = list_periods(plans)
    table = str(locate_history(get_context(plans).log))
    with pytest.warns(LakelogWarning, match=f"back up {table}"):
        plans.export(tmp_path / "export", plans.snapshot().id)

    copy = lake.copy_topic("plans", "plans2", select="id, plan, seats AS users, since", take_published=True)
    plans.refresh()
    assert (locate_history(get_context(plans).log), plans.config.flag("history.keep")) == (None, True)
    assert str(locate_history(get_context(copy).log)) == table
    assert_equals_view(copy)

    deleted = lake.delete_topic("plans2")
    assert (deleted.published, deleted.history) == (f"{lake.root}/plans/published", table)
    assert DeltaTable(table).to_pyarrow_table(engine="datafusion").num_rows == len(before)


def test_a_backfill_rewrites_the_history_table_in_the_new_types(lake, tmp_path):
    source = tmp_path / "in"
    source.mkdir()
    (source / "1.csv").write_text("id,plan,since\n1,free,2024-01-01\n1,pro,2024-01-05\n")
    options = {"key_columns": "id", "order_by": "since", "yes": True}
    options["settings"] = {"publish.table": False, "publish.history.table": True}
    lake.run(lake.init("plans", source, **options))

    with pytest.warns(LakelogWarning):
        lake.init("plans", source, types="id STRING", replace=True, **options)
    plans = Lake(lake.spark, lake.root).topic("plans")
    assert list_periods(plans) == [("1", "free", 1, 5), ("1", "pro", 5, None)]
    assert dict(read_table(plans).dtypes)["id"] == "string"
    assert_equals_view(plans)
