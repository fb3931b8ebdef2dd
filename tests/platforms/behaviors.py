"""What every catalog must support. A catalog is chosen when Spark starts, so this runs as a process of its own.

Run it beside a lakelog.toml. After each behavior, the Thrift server at ``--url`` reads the tables and views by name.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import traceback
from pathlib import Path

import pytest

from lakelog import Lake, NotFound, NotReady
from lakelog.cli.main import main as run_command
from lakelog.job.config.settings import load
from lakelog.model.retry import retry_on_conflict
from tests.job.test_published_schemas import told
from tests.platforms import thrift_server

BEHAVIORS = (
    "load",
    "ignore_case",
    "add_column",
    "merge",
    "publish",
    "publish_for_iceberg",
    "snapshot",
    "revert",
    "restore_version",
    "write_concurrently",
    "adopt",
    "maintain",
    "erase",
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


def write_as_second_process() -> None:
    topic = open_lake().topic("orders")
    print("ready", flush=True)
    sys.stdin.readline()
    for key in (21, 22):
        write(topic, {key: "theirs"})


class Behaviors:
    """The life of the topic ``orders``. Each step changes ``rows``, and publishes unless it says otherwise."""

    def __init__(self, url: str | None, restricted: bool) -> None:
        self.url, self.restricted = url, restricted
        self.lake = open_lake()
        self.root = self.lake.root
        self.rows: dict[int, str] = {}
        self.published = self.rows

    @property
    def topic(self):
        return self.lake.topic("orders")

    def query(self, statement: str) -> list[list[str]]:
        if self.url:
            return thrift_server.query(self.url, statement)
        return sorted([str(value) for value in row] for row in self.lake.spark.sql(statement).collect())

    def check_tables(self) -> None:
        expected = {"orders_published": self.published} | ({} if self.restricted else {"orders": self.rows})
        found = self.query(
            " UNION ALL ".join(f"SELECT '{name}', id, status FROM {self.root}.{name}" for name in expected)
        )
        wanted = sorted([name, str(key), status] for name, rows in expected.items() for key, status in rows.items())
        assert found == wanted, found

    def load(self) -> None:
        Path("in").mkdir()
        Path("in/1.csv").write_text("id,status,revision\n1,new,1\n2,new,1\n3,new,1\n")
        assert run_command(["init", "orders", "./in", "--key-columns", "id", "--order-by", "revision"]) == 0
        assert run_command(["run", "--all"]) == 0
        self.rows |= {1: "new", 2: "new", 3: "new"}

    def add_column(self) -> None:
        Path("in/2.csv").write_text("id,status,revision,city\n4,new,1,Oslo\n")
        assert run_command(["run", "--all"]) == 0
        self.rows[4] = "new"
        for name in ["orders_published"] if self.restricted else ["orders_published", "orders"]:
            assert self.query(f"SELECT city FROM {self.root}.{name} WHERE id = 4") == [["Oslo"]]

    def merge(self) -> None:
        """Leave the published table behind."""
        self.published = dict(self.rows)
        write(self.topic, {1: "paid", 3: None}, revision=2)
        self.rows[1] = "paid"
        del self.rows[3]
        if not self.restricted:
            views = ("deleted", "log", "fresh", "history")
            counts = ", ".join(f"(SELECT count(*) FROM {self.root}.orders_{view})" for view in views)
            assert self.query(f"SELECT {counts}") == [["1", "6", "3", "5"]]

    def publish(self) -> None:
        self.published = self.rows
        version = self.topic.publish().version
        table = f"{self.root}.orders_published"
        assert self.query(f"SELECT status FROM {table} VERSION AS OF {version - 1} WHERE id = 1") == [["new"]]
        assert self.query(f"SELECT id, _change_type FROM table_changes('{table}', {version})") == [
            ["1", "update_postimage"],
            ["1", "update_preimage"],
            ["3", "delete"],
        ]

    def snapshot(self) -> None:
        self.version = self.topic.snapshot("paid").version
        assert dict(self.topic.latest(at="paid").select("id", "status").collect()) == self.rows

    def revert(self) -> None:
        wrong = write(self.topic, {1: "wrong", 2: "wrong"}, revision=99)
        write(self.topic, {2: "packed"}, revision=3)
        self.topic.revert(wrong)
        self.topic.publish()
        self.rows[2] = "packed"

    def restore_version(self) -> None:
        self.topic.restore(self.version)
        self.topic.publish()
        self.rows[2] = "new"

    def write_concurrently(self) -> None:
        command = [sys.executable, "-m", __spec__.name, "--second-writer"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as other:
            first_line = other.stdout.readline()
            if Path("metastore_db").exists():
                assert "A local metastore serves one process at a time" in first_line, first_line
                return
            assert first_line == "ready\n", first_line
            other.stdin.close()
            for key in (11, 12):
                write(self.topic, {key: "ours"})
        assert other.returncode == 0
        self.topic.publish()
        self.rows |= {11: "ours", 12: "ours", 21: "theirs", 22: "theirs"}
        offsets = [row["offset"] for row in self.topic.read().collect()]
        assert sorted(offsets) == list(range(10)), offsets

    def adopt(self) -> None:
        table = f"{self.root}.former"
        self.lake.spark.sql(f"CREATE TABLE {table} USING delta AS SELECT 1 AS id, 'new' AS status, 1 AS revision")
        self.lake.adopt("returns", table, key_columns="id", order_by="revision")
        returns = self.lake.topic("returns")
        write(returns, {2: "paid"})
        returns.publish()
        assert self.query(f"SELECT id, status FROM {table}") == [["1", "new"], ["2", "paid"]]

    def maintain(self) -> None:
        maintained = self.topic.maintain()
        assert bool(maintained.skipped) == self.restricted, maintained

    def erase(self) -> None:
        receipt = self.topic.erase({"id": 2})
        del self.rows[2]
        assert any("does not allow" in holder.where for holder in receipt.held) == self.restricted, receipt
        assert self.topic.read().filter("key.id = 2").count() == 0
        assert self.topic.verify().problems == []

    def ignore_case(self) -> None:
        lake = Lake(self.lake.spark, self.root.lower())
        if self.restricted:
            with pytest.raises(NotFound, match="distinguishes case"):
                lake.create_topic("other")
        else:
            assert lake.topics() == ["orders"]

    def publish_for_iceberg(self) -> None:
        """Read a published table with PyIceberg. Delta writes UniForm's metadata only to Unity Catalog."""
        catalog, _, schema = self.root.rpartition(".")
        if not catalog:
            return
        spark, table = self.lake.spark, f"{self.root}.iceberg"
        properties = "'delta.enableIcebergCompatV3' = 'true', 'delta.universalFormat.enabledFormats' = 'iceberg'"
        spark.sql(f"CREATE TABLE {table} (id BIGINT) USING delta TBLPROPERTIES ({properties})")
        value = "status STRING, revision BIGINT"
        topic = self.lake.create_topic("parcels", key="id BIGINT", value=value, config={"publish.table": table})
        address = [spark.conf.get(f"spark.sql.catalog.{catalog}.uri"), catalog, f"{schema}.iceberg"]

        def publish_and_read(statuses):
            write(topic, statuses)
            topic.publish()
            return [tuple(row.values()) for row in told("pyiceberg", PYICEBERG, READ_ICEBERG, address)]

        assert publish_and_read({1: "new", 2: "new", 3: "new"}) == [(1, "new", 1), (2, "new", 1), (3, "new", 1)]
        # The documented limit: the catalog requires deletion vectors, and PyIceberg cannot read Delta's.
        with pytest.raises(AssertionError, match="Incorrect magic bytes"):
            publish_and_read({1: "paid", 2: None})


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--url", help="without it, this process reads")
    parser.add_argument("--restricted", action="store_true", help="the catalog forbids views, OPTIMIZE and VACUUM")
    parser.add_argument("--second-writer", action="store_true")
    options = parser.parse_args()
    if options.second_writer:
        try:
            write_as_second_process()
        except NotReady as error:
            print(error)
            return 1
        return 0
    behaviors, failed = Behaviors(options.url, options.restricted), []
    for name in BEHAVIORS:
        try:
            getattr(behaviors, name)()
            behaviors.check_tables()
            print(f"passed: {name}", flush=True)
        except (Exception, pytest.fail.Exception):
            print(f"failed: {name}\n{traceback.format_exc()[:6000]}", flush=True)
            failed.append(name)
            if not behaviors.rows:
                break
    return len(failed)


if __name__ == "__main__":
    sys.exit(main())
