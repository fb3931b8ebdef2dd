"""The sources of an episode. Each delivers numbered batches, takes them away again, and names them for a revert.

For the contract, a feed also adds the column ``note``, sends a bad record, and expires what it has delivered.
"""

import csv
import datetime
import json
import re
import uuid
from typing import ClassVar

import pyarrow
from deltalake import DeltaTable
from pyspark.sql import functions as F

from tests.properties.incidents import sources
from tests.properties.incidents.model import Change
from tests.properties.incidents.options import TRANSFORM, Layout, restore_quantities
from tests.sources.kafka import topics

FIRST_DAY = datetime.date(2024, 1, 1)
# A change for its columns alone.
ANY_CHANGE = Change(0, 0, 0, "U")
TEXT_COLUMNS = ("region", "op", "note")


class Feed:
    """What all feeds have: a ``location``, and the ``options`` of ``init`` beside the key, order and deletes.

    The methods in `sources.IDLE_DELIVERIES` take the model. A source of events resends the first delivery's last
    change, whose key no other delivery has, so that it does not matter which of the two a revert or a retention leaves.
    """

    options: ClassVar[dict] = {}
    layout = Layout()
    shifted = "id"

    def _to_events(self, changes, note=None):
        return [self.layout.to_event(change, self.shifted) | ({"note": note} if note else {}) for change in changes]


class Folder(Feed):
    """A drop folder with a dated CSV file for each delivery."""

    def __init__(self, folder, kind):
        folder.mkdir()
        self.folder = folder
        self.location = str(folder)
        self.left_out = ("rev", "op") if kind == sources.DUMPS else ()

    def name(self, number):
        return f"orders_{FIRST_DAY + datetime.timedelta(number)}.csv"

    def name_load(self, numbers, topic):
        (number,) = numbers
        return self.name(number)

    def deliver(self, number, changes, note=None):
        self._write(self.name(number), changes, note)

    def deliver_nothing(self, model):
        self._write(self.name(max(model.numbers)).replace(".csv", "_empty.csv"), [])

    def resend(self, model):
        """Upload the newest remaining file again."""
        path = self.folder / self.name(max(model.numbers - model.gone))
        content = path.read_bytes()
        path.unlink()
        path.write_bytes(content)

    def archive(self, numbers):
        for number in numbers:
            (self.folder / self.name(number)).unlink()

    def deliver_bad_record(self):
        with max(self.folder.iterdir()).open("a") as file:
            file.write(",1,1,U\n")

    def expire(self, deliveries):
        self.archive(range(len(deliveries)))

    def _write(self, name, changes, note=None):
        columns = [column for column in self._to_events([ANY_CHANGE], note)[0] if column not in self.left_out]
        with (self.folder / name).open("w") as file:
            writer = csv.DictWriter(file, columns, extrasaction="ignore", lineterminator="\n")
            writer.writeheader()
            writer.writerows(self._to_events(changes, note))


class KafkaTopic(Feed):
    """A Kafka topic with one partition. A load has all the deliveries that were waiting."""

    def __init__(self, broker):
        topics.create(broker, "orders")
        self.broker = broker
        self.location = f"kafka://{broker.address}/orders"
        self.ends = {}
        self.sent = 0

    def name_load(self, numbers, topic):
        """Return the id of the load that ends with the last of these deliveries."""
        ending = re.compile(rf"\[\d+, {self.ends[max(numbers)]}\)")
        (load,) = (load for load in topic.loads() if not load.reverted and ending.search(load.position or ""))
        return load.id

    def deliver(self, number, changes, note=None):
        self._send(*map(json.dumps, self._to_events(changes, note)))
        self.ends[number] = self.sent

    def resend(self, model):
        self._send(*map(json.dumps, self._to_events(model.deliveries[0][-1:])))

    def archive(self, numbers):
        topics.truncate(self.broker, "orders", {0: self.ends[max(numbers)]})

    def deliver_bad_record(self):
        self._send("hello")

    def expire(self, deliveries):
        topics.truncate(self.broker, "orders", {0: sum(map(len, deliveries))})

    def _send(self, *values):
        topics.produce(self.broker, "orders", [topics.Message(0, None, value.encode()) for value in values])
        self.sent += len(values)


class DeltaEvents(Feed):
    """A Delta table with an append for each delivery. Its location is a path or a name in the catalog."""

    def __init__(self, spark, location):
        self.spark = spark
        self.location = str(location)
        self.table = f"delta.`{location}`" if "/" in self.location else location
        self.versions = {}

    def name_load(self, numbers, topic):
        (number,) = numbers
        return f"{self.location.rpartition('/')[2]}@v{self.versions[number]}"

    def deliver(self, number, changes, note=None):
        self._commit(number, changes, note)
        self.versions[number] = self._open().version()

    def deliver_nothing(self, model):
        # Delta drops a write without rows unless it has a transaction id.
        self._write(self._to_frame([]), txnAppId=uuid.uuid4().hex, txnVersion=0)

    def maintain(self, model):
        """Write the rows again without a change, as OPTIMIZE does if there are several files."""
        self._write(self.spark.table(self.table), "overwrite", dataChange=False)

    def resend(self, model):
        self._write(self._to_frame(model.deliveries[0][-1:]))

    def archive(self, numbers):
        self.spark.sql(f"DELETE FROM {self.table} WHERE qty < {100 * (max(numbers) + 1)}")
        self._vacuum()

    def deliver_bad_record(self):
        self._write(self._to_frame([Change(0, 1, 1, "U")]).withColumn("id", F.lit(None).cast("bigint")))

    def expire(self, deliveries):
        self.archive(range(len(deliveries)))

    def _commit(self, number, changes, note):
        self._write(self._to_frame(changes, note))

    def _to_frame(self, changes, note=None):
        columns = self._to_events([ANY_CHANGE], note)[0]
        schema = pyarrow.schema({name: "string" if name in TEXT_COLUMNS else "int64" for name in columns})
        return self.spark.createDataFrame(pyarrow.Table.from_pylist(self._to_events(changes, note), schema)).coalesce(1)

    def _write(self, rows, mode="append", **options):
        writer = rows.write.format("delta").mode(mode).options(mergeSchema=True, **options)
        writer.save(self.location) if "/" in self.location else writer.saveAsTable(self.location)

    def _open(self):
        """Open the table with delta-rs, which takes a fraction of Spark's time."""
        path = (
            self.location if "/" in self.location else self.spark.sql(f"DESCRIBE DETAIL {self.table}").first().location
        )
        return DeltaTable(path.removeprefix("file:"))

    def _vacuum(self):
        self._open().vacuum(0, dry_run=False, enforce_retention_duration=False, full=True)


class StagingTable(DeltaEvents):
    """A Delta table that each delivery overwrites."""

    options: ClassVar[dict] = {"source_option": {"removed_rows": "ignore"}}

    def archive(self, numbers):
        self._vacuum()

    def resend(self, model):
        self._write(self.spark.table(self.table), "overwrite")

    def _commit(self, number, changes, note):
        self._write(self._to_frame(changes, note), "overwrite")


class DeltaRows(DeltaEvents):
    """A Delta table of current rows with a change data feed, into which each delivery is merged."""

    shifted = "qty"

    def __init__(self, spark, location):
        super().__init__(spark, location)
        self.revisions = {}

    @property
    def options(self):
        """Behind a transform, removed rows delete their keys only on request, and the keys must stay as they are."""
        if TRANSFORM not in self.layout.options:
            return {"delete_when": "none"}
        transform = f"{restore_quantities.__module__}:{restore_quantities.__name__}"
        return {"delete_when": "none", "transform": transform, "source_option": {"removed_rows": "delete"}}

    def archive(self, numbers):
        self._vacuum()

    def resend(self, model):
        self._merge(self._to_frame(model.deliveries[0][-1:]))

    def _commit(self, number, changes, note):
        rows = self._to_frame(drop_late(changes, self.revisions), note)
        if not number:
            writer = rows.filter("op != 'D'").writeTo(self.table).using("delta")
            writer.tableProperty("delta.enableChangeDataFeed", "true").create()
            return
        if note:
            self.spark.sql(f"ALTER TABLE {self.table} ADD COLUMN note STRING")
        self._merge(rows)

    def _merge(self, rows):
        same_key = " AND ".join(f"t.{name} <=> s.{name}" for name in self.layout.key_columns)
        self.spark.sql(
            f"""MERGE INTO {self.table} t USING {{rows}} s ON {same_key}
            WHEN MATCHED AND s.op = 'D' THEN DELETE WHEN MATCHED THEN UPDATE SET *
            WHEN NOT MATCHED AND s.op != 'D' THEN INSERT *""",
            rows=rows,
        )


class DatabaseTable(Feed):
    """A PostgreSQL table, to which each delivery is a transaction."""

    def __init__(self, server):
        self.server = server
        self.location = server.url
        self.revisions = {}

    def deliver(self, number, changes, note=None):
        statements = ["ALTER TABLE orders ADD note text"] if note else []
        if not number:
            columns = ", ".join(f"{name} bigint" for name in self.layout.to_row(ANY_CHANGE))
            statements.append(f"CREATE TABLE orders ({columns}, PRIMARY KEY (id))")
        for change in drop_late(changes, self.revisions):
            statements.append(f"DELETE FROM orders WHERE id = {change.id}")
            if change.op != "D":
                values = tuple(self.layout.to_row(change).values())
                statements.append(f"INSERT INTO orders VALUES {(*values, note) if note else values}")
        self.server.execute("; ".join(["BEGIN", *statements, "COMMIT"]))

    def maintain(self, model):
        self.server.execute("VACUUM FULL orders")

    def resend(self, model):
        self.server.execute("UPDATE orders SET qty = qty")


def drop_late(changes, revisions):
    """Return the changes that the owner of a table of current rows applies, and note their revisions by key."""
    applied = [change for change in changes if change.rev > revisions.get(change.id, 0)]
    revisions.update({change.id: change.rev for change in applied})
    return applied


DELTA_FEEDS = {
    sources.DELTA_EVENTS: DeltaEvents,
    sources.DELTA_ROWS: DeltaRows,
    sources.STAGING: StagingTable,
    sources.TRANSFORM: DeltaEvents,
    sources.ADOPTED: DeltaEvents,
}
