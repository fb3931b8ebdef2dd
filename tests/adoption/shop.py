"""A team's pipeline before lakelog: a feed of events, and a hand-written MERGE that lets late events win."""

import json

from tests.sources.kafka.topics import Message, create, produce

EVENT_TYPE = "id INT, qty INT, rev INT, op STRING, day INT"
FIELDS = ("id", "qty", "rev", "op", "day")


def format_events(day, events):
    return [json.dumps(dict(zip(FIELDS, (*event, day), strict=True))) for event in events]


class Folder:
    """One JSON file for each day."""

    def __init__(self, spark, folder):
        self.spark = spark
        self.folder = folder / "in"
        self.folder.mkdir()
        self.location = str(self.folder)

    def send(self, day, events):
        (self.folder / f"{day}.json").write_text("\n".join(format_events(day, events)) + "\n")

    def read(self):
        return self.spark.read.schema(EVENT_TYPE).json(self.location)

    def trim(self, day):
        (self.folder / f"{day}.json").unlink()


class Bronze(Folder):
    """A catalog table that a stream fills."""

    def __init__(self, spark, folder, table):
        super().__init__(spark, folder)
        self.location = table

    def send(self, day, events):
        super().send(day, events)
        writer = self.spark.readStream.schema(EVENT_TYPE).json(str(self.folder)).writeStream.format("delta")
        writer = writer.option("checkpointLocation", f"{self.folder}_checkpoint").trigger(availableNow=True)
        writer.toTable(self.location).awaitTermination()

    def read(self):
        return self.spark.table(self.location)

    def trim(self, day):
        self.spark.sql(f"OPTIMIZE {self.location}")
        self.spark.sql(f"DELETE FROM {self.location} WHERE day <= {day}")


class Kafka:
    """JSON messages with text keys, in two partitions."""

    def __init__(self, spark, broker):
        self.spark = spark
        self.broker = broker
        self.location = f"kafka://{broker.address}/events"
        create(broker, "events", 2)

    def send(self, day, events):
        messages = [
            Message(event[0] % 2, str(event[0]).encode(), text.encode(), ms=1_700_000_000_000 + 1000 * day + index)
            for index, (event, text) in enumerate(zip(events, format_events(day, events), strict=True))
        ]
        produce(self.broker, "events", messages)

    def read(self):
        options = {"kafka.bootstrap.servers": self.broker.address, "subscribe": "events"}
        messages = self.spark.read.format("kafka").options(**options).load()
        return messages.selectExpr(f"inline(array(from_json(string(value), '{EVENT_TYPE}')))")

    def trim(self, day):
        """Keep the messages. The contract test of sources covers Kafka's retention."""


class OldJob:
    """Merges the days that it has not read yet. It sets ``created`` on insert, and never compares revisions."""

    def __init__(self, feed, table):
        self.spark = feed.spark
        self.feed = feed
        self.table = table
        self.last_day = 0
        self.spark.sql(
            f"CREATE TABLE {table} (id INT, qty INT, rev INT, created INT) USING delta"
            " TBLPROPERTIES (delta.enableChangeDataFeed = true)"
        )

    def run(self, day):
        events = self.feed.read().filter(f"day > {self.last_day} AND day <= {day}")
        ranked = events.selectExpr("*", "row_number() OVER (PARTITION BY id ORDER BY rev DESC) AS rank")
        ranked.filter("rank = 1").createOrReplaceTempView("newest_events")
        self.spark.sql(f"""
            MERGE INTO {self.table} t USING newest_events s ON t.id = s.id
            WHEN MATCHED AND s.op = 'D' THEN DELETE
            WHEN MATCHED THEN UPDATE SET qty = s.qty, rev = s.rev
            WHEN NOT MATCHED AND s.op != 'D' THEN INSERT (id, qty, rev, created) VALUES (s.id, s.qty, s.rev, s.day)""")
        self.spark.catalog.dropTempView("newest_events")
        self.last_day = day


def read_rows(spark, table):
    """Return the other columns of each id."""
    rows = spark.table(table).collect()
    assert len({row[0] for row in rows}) == len(rows)
    return {row[0]: row[1:] for row in rows}


def read_version(spark, table):
    return spark.sql(f"DESCRIBE HISTORY {table} LIMIT 1").first()["version"]
