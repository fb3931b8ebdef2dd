"""What every catalog must support. A catalog is chosen when Spark starts, so this runs in a process of its own.

After each behavior, a Thrift server reads the tables and views by name. Derby admits one process, so there another
session does. A behavior needs only `Behaviors.load` before it, and starts from whatever rows the earlier ones left.
"""

from __future__ import annotations

import contextlib
import logging
import os
import subprocess
import sys
import traceback
from pathlib import Path
from unittest.mock import patch

import pytest

from lakelog import InvalidRequest, Lake, NotFound
from lakelog.cli.main import main as run_command
from lakelog.erasure.receipt import RESTRICTED_REMEDY
from lakelog.model.retry import retry_on_conflict
from lakelog.project.settings import load
from lakelog.storage import tables
from tests.job.test_published_schemas import told
from tests.platforms.thrift_server import Connection, run_beeline

BEHAVIORS = (
    "add_column",
    "merge",
    "publish",
    "snapshot",
    "revert",
    "restore_version",
    "write_concurrently",
    "adopt",
    "maintain",
    "erase",
    "spell_root_differently",
    "run_in_threads",
    "widen_and_delete_an_awkward_topic",
    "publish_for_iceberg",
)
PYICEBERG = ("pyiceberg[pyarrow]==0.12.0",)
READ_ICEBERG = """
import json, sys
from pyiceberg.catalog.rest import RestCatalog
uri, catalog, table = json.load(sys.stdin)
table = RestCatalog(catalog, uri=f"{uri}/api/2.1/unity-catalog/iceberg", warehouse=catalog).load_table(table)
print(json.dumps(table.scan().to_arrow().sort_by("id").to_pylist()))
"""


def open_lake() -> Lake:
    settings = load()
    return Lake(settings.open_session(), settings.lake_root())


def write(topic, statuses, revision=1):
    """Append and merge statuses by key, where None deletes the key. Return the append's result."""
    records = [
        {"key": {"id": key}, "value": {"status": status, "revision": revision}, "tombstone": status is None}
        for key, status in statuses.items()
    ]
    appended = retry_on_conflict(topic.name, lambda: topic.append(records))
    retry_on_conflict(topic.name, topic.merge)
    return appended


class OtherSession:
    """Answers queries as a `Connection` does, without the temporary views and settings of lakelog's session."""

    def __init__(self, spark) -> None:
        self._spark = spark.newSession()

    def query(self, statement: str):
        rows = self._spark.sql(statement).collect()
        return sorted((tuple(None if value is None else str(value) for value in row) for row in rows), key=str)


def to_texts(rows):
    """Return statuses by key as the Thrift server does."""
    return sorted(((str(key), status) for key, status in rows.items()), key=str)


class Behaviors:
    """The life of the topic ``orders``, whose live and published statuses by key are ``rows`` and ``published``.

    A ``restricted`` catalog forbids views, OPTIMIZE and VACUUM, and distinguishes case.
    """

    def __init__(self, url: str | None, restricted: bool) -> None:
        self.url, self.restricted = url, restricted
        self.lake = open_lake()
        self.root = self.lake.root
        self.connection = Connection(self.lake.spark, url) if url else OtherSession(self.lake.spark)
        self.last_read = None
        self.rows: dict[int, str] = {}
        self.published: dict[int, str] = {}
        self.revision = 1

    @property
    def topic(self):
        return self.lake.topic("orders")

    def query(self, statement: str):
        rows = self.connection.query(statement)
        self.last_read = (statement, rows)
        return rows

    def change(self, statuses) -> None:
        """Write statuses that win over all earlier ones."""
        self.revision += 1
        write(self.topic, statuses, self.revision)
        self.rows = {key: status for key, status in (self.rows | statuses).items() if status is not None}

    def publish_rows(self) -> int:
        self.published = dict(self.rows)
        return self.topic.publish().version

    def read_live(self, topic: str, columns: str, at: str = ""):
        """Read the latest table of a topic with a key ``id``, which works without views."""
        table = f"{self.root}.{topic}_silver {at}"
        return self.query(f"SELECT key.id, {columns} FROM {table} WHERE bucket > -1 AND NOT tombstone")

    def check_tables(self) -> None:
        if self.restricted:
            live = self.read_live("orders", "value.status")
        else:
            live = self.query(f"SELECT id, status FROM {self.root}.orders")
        assert live == to_texts(self.rows)
        assert self.query(f"SELECT id, status FROM {self.root}.orders_published") == to_texts(self.published)

    def accept_tables(self) -> None:
        """Expect what a failed behavior has left, so that the next one is judged alone."""
        self.topic.merge()
        self.rows = dict(self.topic.latest().select("id", "status").collect())
        self.published = dict(self.lake.spark.table(f"{self.root}.orders_published").select("id", "status").collect())

    def run_file(self, name: str, text: str, statuses, *options: str) -> None:
        Path("in", name).write_text(text)
        assert run_command(["run", "--all", *options]) == 0
        self.rows |= statuses
        self.published = dict(self.rows)

    def load(self) -> None:
        text = "id,status,revision\n1,new,1\n2,new,1\n3,new,1\n"
        Path("in").mkdir()
        Path("in/1.csv").write_text(text)
        assert run_command(["init", "orders", "./in", "--key-columns", "id", "--order-by", "revision"]) == 0
        self.run_file("1.csv", text, {1: "new", 2: "new", 3: "new"})

    def add_column(self) -> None:
        self.run_file("2.csv", "id,status,revision,city\n4,new,1,Oslo\n", {4: "new"})
        for name in ["orders_published"] if self.restricted else ["orders_published", "orders", "orders_fresh"]:
            assert self.query(f"SELECT city FROM {self.root}.{name} WHERE id = 4") == [("Oslo",)]

    def merge(self) -> None:
        """Leave the published table behind, and read the other views."""
        before, version = dict(self.rows), tables.read_latest_version(self.lake.spark, self.topic.silver)
        self.change({1: "paid", 3: None})
        assert self.read_live("orders", "value.status", f"VERSION AS OF {version}") == to_texts(before)
        if not self.restricted:
            view, changes = f"{self.root}.orders", [("new",), ("paid",)]
            assert self.query(f"SELECT id FROM {view}_deleted") == [("3",)]
            assert self.query(f"SELECT id, status FROM {view}_fresh") == to_texts(self.rows)
            assert self.query(f"SELECT value.status FROM {view}_log WHERE key.id = 1") == changes
            assert self.query(f"SELECT status FROM {view}_history WHERE id = 1") == changes

    def publish(self) -> None:
        """Read the published table's last version and its change feed."""
        before, table = self.published, f"{self.root}.orders_published"
        self.change({2: "packed", 5: "new"})
        version = self.publish_rows()
        assert self.query(f"SELECT id, status FROM {table} VERSION AS OF {version - 1}") == to_texts(before)
        feed = self.query(f"SELECT id, status, _change_type FROM table_changes('{table}', {version})")
        removed = [row[:2] for row in feed if row[2] in ("delete", "update_preimage")]
        added = [row[:2] for row in feed if row[2] in ("insert", "update_postimage")]
        assert removed == to_texts(dict(before.items() - self.rows.items()))
        assert added == to_texts(dict(self.rows.items() - before.items()))
        if self.url:
            assert run_beeline(self.url, f"SELECT status FROM {table} WHERE id = 2") == [["packed"]]

    def snapshot(self) -> None:
        version = self.topic.snapshot("paid").version
        assert dict(self.topic.latest(at="paid").select("id", "status").collect()) == self.rows
        assert self.read_live("orders", "value.status", f"VERSION AS OF {version}") == to_texts(self.rows)

    def revert(self) -> None:
        wrong = write(self.topic, {1: "wrong", 2: "wrong"}, revision=999)
        self.change({2: "sent"})
        self.topic.revert(wrong, publish=False)
        self.publish_rows()

    def restore_version(self) -> None:
        before, version = dict(self.rows), tables.read_latest_version(self.lake.spark, self.topic.silver)
        self.change({1: None, 2: "lost"})
        self.publish_rows()
        self.topic.restore(version, publish=False)
        self.rows = before
        self.publish_rows()

    def write_concurrently(self) -> None:
        command = [sys.executable, "-m", __name__]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as other:
            assert other.stdout.readline() == "ready\n"
            other.stdin.close()
            for key in (11, 12):
                self.change({key: "ours"})
        assert other.returncode == 0
        self.rows |= {21: "theirs", 22: "theirs"}
        self.publish_rows()
        offsets = sorted(row["offset"] for row in self.topic.read().filter("key.id IN (10, 11, 12, 21, 22)").collect())
        assert offsets == list(range(offsets[0], offsets[0] + 5))

    def adopt(self) -> None:
        table = f"{self.root}.former"
        self.lake.spark.sql(
            f"CREATE TABLE {table} USING delta TBLPROPERTIES (delta.appendOnly = false)"
            " AS SELECT 1 AS id, 'new' AS status, 1 AS revision"
        )
        self.lake.adopt("returns", table, key_columns="id", order_by="revision")
        returns = self.lake.topic("returns")
        write(returns, {2: "paid"})
        returns.publish()
        assert self.query(f"SELECT id, status FROM {table}") == [("1", "new"), ("2", "paid")]

    def maintain(self) -> None:
        maintained = self.topic.maintain()
        assert (bool(maintained.skipped), bool(maintained.vacuumed)) == (self.restricted, not self.restricted)

    def erase(self) -> None:
        """A restriction is named by the dry run, and in a warning before the first commit."""
        topic, warned_at = self.topic, []
        version = tables.read_latest_version(self.lake.spark, topic.bronze)

        def note_version(message, *values) -> None:
            if RESTRICTED_REMEDY in values:
                warned_at.append(tables.read_latest_version(self.lake.spark, topic.bronze))

        planned = topic.erase({"id": 2}, dry_run=True)
        with patch.object(logging.getLogger("lakelog"), "warning", note_version):
            receipt = topic.erase({"id": 2})
        del self.rows[2], self.published[2]
        assert warned_at == ([version] if self.restricted else [])
        for result in (planned, receipt):
            assert any(holder.remedy == RESTRICTED_REMEDY for holder in result.held) == self.restricted, result
        assert self.query(f"SELECT offset FROM {self.root}.orders_bronze WHERE key.id = 2") == []
        assert topic.verify().problems == []

    def spell_root_differently(self) -> None:
        lake = Lake(self.lake.spark, self.root.lower())
        if self.restricted:
            with pytest.raises(NotFound, match="distinguishes case"):
                lake.create_topic("other")
        else:
            assert "orders" in lake.topics()
            with pytest.raises(InvalidRequest, match="my-lake: the catalog does not allow this name"):
                Lake(self.lake.spark, "my-lake").create_topic("other")

    def run_in_threads(self) -> None:
        Path("stock").mkdir()
        Path("stock/1.csv").write_text("id,units\n1,7\n")
        assert run_command(["init", "stock", "./stock", "--key-columns", "id"]) == 0
        self.run_file("3.csv", "id,status,revision,city\n6,new,1,Rome\n", {6: "new"}, "--parallel", "2")
        assert self.query(f"SELECT id, units FROM {self.root}.stock_published") == [("1", "7")]

    def widen_and_delete_an_awkward_topic(self) -> None:
        """Hive cannot spell these names and types."""
        value = "`Net:EUR` {}, `Sold-At` TIMESTAMP_NTZ"
        topic = self.lake.create_topic("prices", key="id INT", value=value.format("INT"))
        topic.configure(value=value.format("BIGINT"))
        topic.append([{"id": 1, "Net:EUR": 2**40, "Sold-At": "2024-05-06T07:08:09"}])
        topic.merge()
        assert self.read_live("prices", "value.`Net:EUR`") == [("1", str(2**40))]
        if not self.restricted:
            columns = "`Net:EUR`, year(`Sold-At`)"
            assert self.query(f"SELECT {columns} FROM {self.root}.prices") == [(str(2**40), "2024")]
        self.lake.delete_topic("prices")
        assert self.query(f"SHOW TABLES IN {self.root} LIKE 'prices*'") == []

    def publish_for_iceberg(self) -> None:
        """Read a published table with PyIceberg, through Unity Catalog's Iceberg endpoint."""
        catalog, _, schema = self.root.rpartition(".")
        spark, table = self.lake.spark, f"{self.root}.iceberg"
        properties = "'delta.enableIcebergCompatV3' = 'true', 'delta.universalFormat.enabledFormats' = 'iceberg'"
        spark.sql(f"CREATE TABLE {table} (id BIGINT) USING delta TBLPROPERTIES ({properties})")
        value = "status STRING, revision BIGINT"
        topic = self.lake.create_topic("parcels", key="id BIGINT", value=value, settings={"publish.table": table})
        write(topic, {1: "new", 2: "new", 3: "new", 4: "new"})
        topic.publish()
        address = [spark.conf.get(f"spark.sql.catalog.{catalog}.uri"), catalog, f"{schema}.iceberg"]

        def publish_and_read(statuses):
            write(topic, statuses)
            topic.publish()
            return [tuple(row.values()) for row in told("pyiceberg", PYICEBERG, READ_ICEBERG, address)]

        topic.configure(value=f"{value}, city STRING")
        rows = publish_and_read({1: "paid", 2: None})
        assert rows == [(1, "paid", 1, None), (3, "new", 1, None), (4, "new", 1, None)]
        assert publish_and_read({3: None}) == [(1, "paid", 1, None), (4, "new", 1, None)]


_behaviors: Behaviors


def start(folder: Path, environment: dict[str, str], url: str | None, restricted: bool) -> None:
    """Open the lake of the lakelog.toml in ``folder``, for all later calls of `check` in this process."""
    global _behaviors
    os.chdir(folder)
    os.environ |= environment
    _behaviors = Behaviors(url, restricted)


def check(name: str) -> str:
    """Run a behavior, and return its failure as text, because Java's exceptions cannot leave the process."""
    try:
        getattr(_behaviors, name)()
        _behaviors.check_tables()
    except (Exception, pytest.fail.Exception):
        lines = [line for line in traceback.format_exc().splitlines() if not line.startswith("\tat ")]
        failure = "\n".join([*lines, f"The last query and its rows: {_behaviors.last_read}"])
        with contextlib.suppress(Exception):
            _behaviors.accept_tables()
        return failure
    return ""


def list_rows():
    """Return the live and the published rows that the behaviors have left."""
    return to_texts(_behaviors.rows), to_texts(_behaviors.published)


def stop() -> None:
    """End Java, and wait until it has released a local metastore."""
    spark = _behaviors.lake.spark
    java = spark.sparkContext._gateway.proc
    spark.stop()
    java.stdin.close()
    java.wait(60)


def write_as_second_process() -> None:
    topic = open_lake().topic("orders")
    # The first write is slow, and would not overlap with those of the other process.
    write(topic, {10: None})
    print("ready", flush=True)
    sys.stdin.readline()
    for key in (21, 22):
        write(topic, {key: "theirs"})


if __name__ == "__main__":
    write_as_second_process()
