"""The sources of an episode. Each delivers numbered batches of rows, and recognizes lakelog's names for them.

For the contract, a feed also adds the column ``note``, sends a bad record, and expires what it has delivered.
"""

import datetime
import json
import re

from deltalake import DeltaTable

from tests.properties.incidents.model import CHANGES_PER_DELIVERY, DUMPS, Change
from tests.sources.kafka import topics

FIRST_DAY = datetime.date(2024, 1, 1)
COLUMNS = "id BIGINT, qty BIGINT, rev BIGINT, op STRING"


class Folder:
    """A drop folder with a dated CSV file for each delivery."""

    def __init__(self, folder, kind):
        folder.mkdir()
        self.folder = folder
        self.location = str(folder)
        self.width = 2 if kind == DUMPS else len(Change._fields)

    def name(self, number):
        return f"orders_{FIRST_DAY + datetime.timedelta(number)}.csv"

    def identify(self, name):
        return {(datetime.date.fromisoformat(name[-14:-4]) - FIRST_DAY).days}

    def deliver(self, number, changes, note=None):
        rows = [(*Change._fields, "note"), *((*change, note) for change in changes)]
        lines = [",".join(map(str, row if note else row[: self.width])) + "\n" for row in rows]
        (self.folder / self.name(number)).write_text("".join(lines))

    def archive(self, number):
        (self.folder / self.name(number)).unlink()

    def deliver_bad_record(self):
        with max(self.folder.iterdir()).open("a") as file:
            file.write(",1,1,U\n")

    def expire(self, deliveries):
        for number in range(len(deliveries)):
            self.archive(number)


class KafkaTopic:
    """A Kafka topic with one partition. A load has all the deliveries that were waiting."""

    def __init__(self, broker):
        topics.create(broker, "orders")
        self.broker = broker
        self.location = f"kafka://{broker.address}/orders"

    def identify(self, position):
        start, end = map(int, re.search(r"\[(\d+), (\d+)\)", position).groups())
        return {offset // CHANGES_PER_DELIVERY for offset in range(start, end)}

    def deliver(self, number, changes, note=None):
        added = {"note": note} if note else {}
        self._send(*(json.dumps(change._asdict() | added) for change in changes))

    def deliver_bad_record(self):
        self._send("hello")

    def expire(self, deliveries):
        topics.truncate(self.broker, "orders", {0: sum(map(len, deliveries))})

    def _send(self, *values):
        topics.produce(self.broker, "orders", [topics.Message(0, None, value.encode()) for value in values])


class DeltaEvents:
    """A Delta table with an append for each delivery. Its location is a path or a name in the catalog."""

    def __init__(self, spark, location):
        self.spark = spark
        self.location = str(location)
        self.table = f"delta.`{location}`" if "/" in self.location else location

    def identify(self, position):
        versions = [int(number) for number in re.findall(r"\d+", position)]
        return set(range(versions[0], versions[-1] + 1))

    def deliver(self, number, changes, note=None):
        self._append(self._to_frame(changes, note))

    def deliver_bad_record(self):
        self._append(self._to_frame([(None, 1, 1, "U")]))

    def expire(self, deliveries):
        self.spark.sql(f"DELETE FROM {self.table} WHERE qty < {100 * len(deliveries)}")
        self._vacuum()

    def _to_frame(self, changes, note=None):
        rows = self.spark.createDataFrame(changes, COLUMNS).coalesce(1)
        return rows.selectExpr("*", f"'{note}' AS note") if note else rows

    def _append(self, rows):
        writer = rows.write.format("delta").mode("append").option("mergeSchema", True)
        writer.save(self.location) if "/" in self.location else writer.saveAsTable(self.location)

    def _vacuum(self):
        """Vacuum with delta-rs, which takes a fraction of Spark's time."""
        path = (
            self.location if "/" in self.location else self.spark.sql(f"DESCRIBE DETAIL {self.table}").first().location
        )
        DeltaTable(path.removeprefix("file:")).vacuum(0, dry_run=False, enforce_retention_duration=False, full=True)


class DeltaRows(DeltaEvents):
    """A Delta table of current rows with a change data feed, into which each delivery is merged."""

    def __init__(self, spark, location):
        super().__init__(spark, location)
        self.revisions = {}

    def deliver(self, number, changes, note=None):
        rows = self._to_frame(drop_late(changes, self.revisions), note)
        if not number:
            writer = rows.filter("op != 'D'").writeTo(self.table).using("delta")
            writer.tableProperty("delta.enableChangeDataFeed", "true").create()
            return
        if note:
            self.spark.sql(f"ALTER TABLE {self.table} ADD COLUMN note STRING")
        self.spark.sql(
            f"""MERGE INTO {self.table} t USING {{rows}} s ON t.id = s.id
            WHEN MATCHED AND s.op = 'D' THEN DELETE WHEN MATCHED THEN UPDATE SET *
            WHEN NOT MATCHED AND s.op != 'D' THEN INSERT *""",
            rows=rows,
        )

    def expire(self, deliveries):
        self._vacuum()


class DatabaseTable:
    """A PostgreSQL table, to which each delivery is a transaction."""

    def __init__(self, server):
        server.execute("CREATE TABLE orders (id bigint PRIMARY KEY, qty bigint, rev bigint)")
        self.server = server
        self.location = server.url
        self.revisions = {}

    def deliver(self, number, changes, note=None):
        statements = ["ALTER TABLE orders ADD note text"] if note else []
        for change in drop_late(changes, self.revisions):
            statements.append(f"DELETE FROM orders WHERE id = {change.id}")
            if change.op != "D":
                statements.append(f"INSERT INTO orders VALUES {(*change[:3], note) if note else change[:3]}")
        self.server.execute("; ".join(["BEGIN", *statements, "COMMIT"]))


def drop_late(changes, revisions):
    """Return the changes that the owner of a table of current rows applies, and note their revisions by key."""
    applied = [change for change in changes if change.rev > revisions.get(change.id, 0)]
    revisions.update({change.id: change.rev for change in applied})
    return applied
