"""What the change feed, status, dry runs, snapshot lists and warnings report after other operations."""

import os
import subprocess
import sys

import pyarrow
import pytest
from deltalake import CommitProperties, DeltaTable

from lakelog import InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.api.binding.warning_log import print_warnings
from lakelog.errors import Damaged
from tests.compatibility.release_8a4dbb1 import ARCHIVE, list_sources
from tests.tables import unpack_lake

BY_REV = {"compaction.strategy": "column", "compaction.strategy.column": "rev"}


def read_feed(topic, *points):
    return sorted(tuple(row) for row in topic.changes(*points).select("id", "_change_type", "_version").collect())


@pytest.mark.long
def test_the_feed_of_an_import_and_of_a_restore_across_a_widened_ordering_column(lake, tmp_path):
    topic = lake.create_topic("t", key="id INT", value="rev INT", settings=BY_REV)
    topic.append([{"id": 1, "rev": 1}, {"id": 2, "rev": 1}, {"id": 4, "rev": 1, "_tombstone": True}])
    topic.snapshot("s")
    topic.export(str(tmp_path / "export"), "s")
    assert read_feed(lake.import_topic(tmp_path / "export", name="u"), 0) == [(1, "insert", 1), (2, "insert", 1)]

    topic.configure(value="rev BIGINT")
    topic.append([{"id": 3, "rev": 2**40}])
    since = topic.merge().version
    topic.restore("s")
    assert read_feed(topic, since) == [(3, "delete", 2**40)]
    assert read_feed(topic, 0, since) == [(1, "insert", 1), (2, "insert", 1), (3, "insert", 2**40)]


@pytest.mark.long
def test_dry_runs_on_a_damaged_log(lake, cli):
    topic = lake.create_topic("t", key="id INT", value="v STRING")
    topic.append([{"id": 1, "v": "a"}])
    version, log_version = topic.merge().version, topic.status().bronze_version
    topic.append([{"id": 2, "v": "b"}])
    topic.restore(version)
    lake.spark.sql(f"RESTORE TABLE delta.`{lake.root}/t/bronze` TO VERSION AS OF {log_version}")
    assert cli(f"--root {lake.root} repair t --dry-run").code == Damaged.exit_code
    assert (topic.restore(version, dry_run=True).epoch, topic.restore(version).epoch) == (2, 2)


@pytest.fixture
def root(tmp_path):
    """The root of a stored lake, whose topic ``orders`` has the snapshot ``first`` and a later merge."""
    unpack_lake(ARCHIVE, tmp_path)
    return str(tmp_path / "lake")


def test_a_lost_snapshot_is_listed_as_lost(root, cli):
    lake = Lake(root)
    assert [(snapshot.name, snapshot.lost) for snapshot in lake.snapshots()] == [("first", False)]
    silver = DeltaTable(f"{root}/orders/silver")
    for path in set(DeltaTable(silver.table_uri, lake.snapshots()[0].version).file_uris()) - set(silver.file_uris()):
        os.remove(path)
    for lister in (lake, lake.topic("orders")):
        assert [(snapshot.name, snapshot.lost) for snapshot in lister.snapshots()] == [("first", True)]
    listing = cli(f"--root {root} snapshot list orders").out
    assert "lost" in listing and "forever" not in listing


def test_warnings_are_logged_unless_the_caller_prints_them(stored, caplog):
    topic, rows = stored.topic("orders"), pyarrow.table({"id": [99], "revision": [9]})
    with print_warnings(print):
        assert topic.append(rows).warnings
    topic.append(rows)
    assert [(record.name, record.levelname, record.getMessage()) for record in caplog.records] == [
        (
            "lakelog",
            "WARNING",
            "orders: The input has no column status, so NULL replaces the current values. (1 record)",
        )
    ]


def test_warnings_are_printed_without_a_logging_configuration(stored):
    rows = "pyarrow.table({'id': [99], 'revision': [9]})"
    script = f"import sys, lakelog, pyarrow; lakelog.Lake(sys.argv[1]).topic('orders').append({rows})"
    result = subprocess.run([sys.executable, "-c", script, stored.root], capture_output=True, text=True, check=True)
    (line,) = result.stderr.splitlines()
    assert line.startswith("orders: The input has ")


def test_unmerged_records_do_not_count_gaps(root):
    topic = Lake(root).topic("orders")
    assert topic.status().unmerged_records == 2
    erasure = CommitProperties(custom_metadata={"userMetadata": '{"lakelog": "erase"}'})
    DeltaTable(f"{root}/orders/bronze").delete("value.status = 'packed'", commit_properties=erasure)
    assert topic.status().unmerged_records == 1


def test_a_late_dump_is_rejected_as_a_hazard(root, tmp_path):
    DeltaTable(f"{root}/prices/bronze").alter.set_table_properties(
        {"lakelog.input.hazards": "fail"}, raise_if_not_exists=False
    )
    (tmp_path / "prices" / "dump7.csv").write_text("item,cents\napple,7\n")
    topic = Lake(root).topic("prices")
    (source,) = list_sources(tmp_path, topic)
    with pytest.raises(InvalidRequest, match=r"dump7\.csv arrived after dump9\.csv"):
        source.append(get_context(topic))
