"""The sources of an episode. Each delivers numbered batches of rows, and recognizes lakelog's names for them."""

import datetime
import json
import re

from tests.api.kafka import topics
from tests.properties.incidents.model import CHANGES_PER_DELIVERY, DUMPS, Change

FIRST_DAY = datetime.date(2024, 1, 1)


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

    def deliver(self, number, changes):
        lines = [",".join(map(str, row[: self.width])) + "\n" for row in (Change._fields, *changes)]
        (self.folder / self.name(number)).write_text("".join(lines))

    def archive(self, number):
        (self.folder / self.name(number)).unlink()


class KafkaTopic:
    """A Kafka topic with one partition. A load has all the deliveries that were waiting."""

    def __init__(self, broker):
        topics.create(broker, "orders")
        self.broker = broker
        self.location = f"kafka://{broker.address}/orders"

    def identify(self, position):
        start, end = map(int, re.search(r"\[(\d+), (\d+)\)", position).groups())
        return {offset // CHANGES_PER_DELIVERY for offset in range(start, end)}

    def deliver(self, number, changes):
        values = [json.dumps(change._asdict()).encode() for change in changes]
        topics.produce(self.broker, "orders", [topics.Message(0, None, value) for value in values])


class DeltaSource:
    """A Delta table with a version for each delivery."""

    def __init__(self, spark, folder):
        self.spark = spark
        self.location = str(folder)

    def identify(self, position):
        return {int(position.removeprefix("version "))}

    def deliver(self, number, changes):
        rows = self.spark.createDataFrame(changes, "id BIGINT, qty BIGINT, rev BIGINT, op STRING")
        rows.coalesce(1).write.format("delta").mode("append").save(self.location)
