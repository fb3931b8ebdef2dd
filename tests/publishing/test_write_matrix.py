"""Every kind of write keeps the published table's definition, and a stream of its change feed stays equal to it.

Each table has many features at once, and goes through the writes in turn. Over Spark Connect, which is slower, a table
gets only the writes that are not a MERGE.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from pyspark.errors import StreamingQueryException

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.model.warning import redirect_warnings
from lakelog.publishing import target
from tests.administrator import list_data_files
from tests.platforms.connect_server import connect_to
from tests.publishing.tables import describe

pytestmark = pytest.mark.long

FIRST = {1: 10, 2: 20, 3: 30, 4: 40}
SECOND = {1: 11, 3: 30, 4: 40, 5: 50}
EVERY_WRITE = ("publish_first", "run", "revert", "restore", "erase", "maintain", "repair", "replace", "widen")


class Owned(NamedTuple):
    """An empty table as its owner creates it, how lakelog reaches it, and the methods of `Stock` to call."""

    columns: str
    layout: str
    properties: dict[str, str]
    in_catalog: bool = False
    over_connect: bool = False
    writes: tuple[str, ...] = EVERY_WRITE


REWRITABLE = "id INT COMMENT 'Item', qty INT COMMENT 'Units', region VARCHAR(5), seq INT"
TABLES = {
    "clustered": Owned(
        "id INT NOT NULL COMMENT 'Item', qty INT COMMENT 'Units', region VARCHAR(5), seq INT, note STRING DEFAULT '-'",
        "CLUSTER BY (qty)",
        {
            "delta.feature.allowColumnDefaults": "supported",
            "delta.columnMapping.mode": "id",
            "delta.enableDeletionVectors": "true",
            "delta.enableRowTracking": "true",
            "delta.enableInCommitTimestamps": "true",
            "delta.checkpoint.writeStatsAsJson": "false",
        },
    ),
    "partitioned-in-a-catalog": Owned(REWRITABLE, "PARTITIONED BY (region)", {}, in_catalog=True),
    "clustered-over-connect": Owned(
        REWRITABLE, "CLUSTER BY (qty)", {}, in_catalog=True, over_connect=True, writes=("publish_first",)
    ),
    "partitioned-over-connect": Owned(
        REWRITABLE,
        "PARTITIONED BY (region)",
        {},
        in_catalog=True,
        over_connect=True,
        writes=("publish_first", "repair_through_spark", "widen"),
    ),
    "repaired-to-newer-rows": Owned(REWRITABLE, "", {}, writes=("publish_first", "repair_to_newer_rows")),
}
# Its delete in the change feed has no values.
ERASED_KEY = 3


class Mirror:
    """A consumer that keeps a copy of a table by applying its change feed."""

    def __init__(self, spark, table: str, folder: Path) -> None:
        self.spark = spark
        self.table = table
        self.folder = folder / uuid.uuid4().hex

    def read(self) -> dict[int, int]:
        """Continue the stream from its checkpoint, and return the quantity of each key."""
        reader = self.spark.readStream.format("delta").option("readChangeFeed", True)
        feed = reader.load(self.table) if "/" in self.table else reader.table(self.table)
        writer = feed.writeStream.option("checkpointLocation", str(self.folder / "checkpoint")).format("json")
        writer.trigger(availableNow=True).start(str(self.folder / "changes")).awaitTermination()
        lines = [line for file in self.folder.glob("changes/*.json") for line in file.read_text().splitlines()]
        rows = {}
        for change in sorted(map(json.loads, lines), key=lambda change: (change["_commit_version"], is_new(change))):
            if is_new(change):
                rows[change["id"]] = change["qty"]
            elif change["_change_type"] == "delete" and change["id"] == ERASED_KEY:
                assert "qty" not in change
                del rows[ERASED_KEY]
            else:
                assert rows.pop(change["id"]) == change["qty"]
        return rows


def is_new(change: dict) -> bool:
    return change["_change_type"] in ("insert", "update_postimage")


class Stock:
    """A topic that follows a folder and publishes to its owner's table."""

    def __init__(self, spark, owned: Owned, folder: Path, schema: str) -> None:
        self.spark = spark
        self.folder = folder
        self.lake = Lake(spark, schema if owned.in_catalog else str(folder / "lake"))
        self.setting = f"{schema}.items" if owned.in_catalog else str(folder / "items")
        self.table = self.setting if owned.in_catalog else f"delta.`{self.setting}`"
        properties = {"delta.enableChangeDataFeed": "true", "team": "sales", **owned.properties}
        listed = ", ".join(f"'{name}' = '{value}'" for name, value in properties.items())
        spark.sql(
            f"CREATE TABLE {self.table} ({owned.columns}) USING delta {owned.layout} COMMENT 'Our stock'"
            f" TBLPROPERTIES ({listed})"
        )
        spark.sql(f"ALTER TABLE {self.table} ADD CONSTRAINT positive CHECK (qty > 0)")
        self.definition = describe(spark, self.table)
        self.mirror = Mirror(spark, self.setting, folder)
        self.config: dict = {}
        self.rows: dict[int, int] = {}

    @property
    def topic(self):
        return self.lake.topic("stock")

    def init(self, **options) -> None:
        self.config = self.lake.init(
            "stock",
            self.folder / "in",
            key_columns="id",
            order_by="seq",
            delete_when="qty < 0",
            types="id INT, qty INT, seq INT",
            settings={"publish.table": self.setting},
            yes=True,
            **options,
        )

    def deliver(self, number: int, quantities: dict[int, int]) -> Path:
        file = self.folder / "in" / f"{number}.csv"
        file.parent.mkdir(exist_ok=True)
        lines = [f"{key},{qty},{'eu' if key % 2 else 'us'},{number}\n" for key, qty in quantities.items()]
        file.write_text("id,qty,region,seq\n" + "".join(lines))
        return file

    def lose_file(self) -> None:
        max(
            list_data_files(self.spark, target.locate(get_context(self.topic).log)),
            key=lambda file: file.stat().st_size,
        ).unlink()

    def restart_stream(self) -> None:
        self.mirror = Mirror(self.spark, self.setting, self.folder)

    def publish_first(self) -> None:
        self.deliver(1, FIRST)
        self.init()
        self.lake.run(self.config)
        self.rows = FIRST

    def run(self) -> None:
        self.deliver(2, {1: 11, 2: -1, 5: 50})
        self.lake.run(self.config, snapshot="second")
        self.rows = SECOND

    def revert(self) -> None:
        self.topic.revert(str(self.folder / "in" / "2.csv"), publish=True)
        self.rows = FIRST

    def restore(self) -> None:
        self.topic.restore("second", publish=True)
        self.rows = SECOND

    def erase(self) -> None:
        self.topic.erase({"id": ERASED_KEY})
        self.rows = {key: qty for key, qty in self.rows.items() if key != ERASED_KEY}

    def maintain(self) -> None:
        self.topic.maintain()

    def repair(self) -> None:
        self.lose_file()
        assert "streams continue" in self.topic.repair(confirm=True).warnings[0]

    def repair_through_spark(self) -> None:
        self.lose_file()
        self.follow_restart_advice(self.topic.repair(confirm=True).warnings[0])

    def repair_to_newer_rows(self) -> None:
        """Delete a key whose published row is lost, along with the version of the latest table that had it."""
        self.topic.append([{"id": 2, "seq": 2, "_tombstone": True}])
        shutil.rmtree(self.topic.silver.path)
        self.lose_file()
        self.follow_restart_advice(self.topic.repair(confirm=True).warnings[0])
        self.rows = {key: qty for key, qty in self.rows.items() if key != 2}

    def follow_restart_advice(self, warning: str) -> None:
        assert "For each stream, empty its target, and start it with a new checkpoint location" in warning
        with pytest.raises(StreamingQueryException, match="FILE_NOT_EXIST"):
            self.mirror.read()
        self.restart_stream()

    def replace(self) -> None:
        self.deliver(3, {4: 41})
        with redirect_warnings(lambda warning: None):
            self.init(replace=True)
        self.lake.run(self.config)
        self.rows = {**self.rows, 4: 41}

    def widen(self) -> None:
        """Rewrite the table, or alter it in place if it is clustered. Delta stops a stream at any change of a type."""
        self.topic.configure(value="qty BIGINT, region STRING, seq INT")
        self.topic.publish()
        self.definition["columns"]["qty"]["type"] = "long"
        self.restart_stream()

    def find_faults(self) -> Iterator[str]:
        """Say what the last write got wrong. The next write is then judged by itself."""
        expected = self.definition
        self.definition = describe(self.spark, self.table)
        for part, found in self.definition.items():
            if found != expected[part]:
                yield f"changed {part} from {expected[part]} to {found}"
        stored = sorted(map(tuple, self.spark.table(self.table).select("id", "qty").collect()))
        if stored != sorted(self.rows.items()):
            yield f"left the rows {stored}"
        try:
            assert self.mirror.read() == self.rows
        except (AssertionError, StreamingQueryException) as error:
            yield f"broke the stream: {error}"
            self.restart_stream()


@contextlib.contextmanager
def open_stock(spark, owned: Owned, folder: Path) -> Iterator[Stock]:
    schema = f"matrix_{uuid.uuid4().hex}"
    spark.sql(f"CREATE SCHEMA {schema} LOCATION '{folder}'")
    try:
        with connect_to(spark) if owned.over_connect else contextlib.nullcontext(spark) as session:
            yield Stock(session, owned, folder, schema)
    finally:
        spark.sql(f"DROP SCHEMA {schema} CASCADE")


@pytest.mark.parametrize("name", TABLES)
def test_every_write_keeps_the_definition_and_the_stream(spark, tmp_path, name):
    faults = []
    with open_stock(spark, TABLES[name], tmp_path) as stock:
        for write in TABLES[name].writes:
            getattr(stock, write)()
            faults += [f"{write} {fault}" for fault in stock.find_faults()]
    assert faults == []
