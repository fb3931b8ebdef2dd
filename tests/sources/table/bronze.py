"""A bronze table of events, and a topic that publishes it."""

import re

from lakelog import Lake

FEED = "delta.enableChangeDataFeed = true"
ORDERED = {"compaction.strategy": "column", "compaction.strategy.column": "rev"}


class Bronze:
    """``location`` is a path or a catalog name. ``source`` and ``settings`` can be changed between runs."""

    def __init__(self, lake: Lake, location, *, properties="", clause="", settings=ORDERED, **source):
        self.lake = lake
        self.name = f"delta.`{location}`" if "/" in str(location) else location
        self.source = {"table": str(location), "delete_when": "op = 'D'", **source}
        config = {"publish.table": True, "input.hazards": "fail", **settings}
        self.topic = lake.create_topic("orders", key="id INT", value="qty INT, rev INT, day INT", settings=config)
        if properties:
            clause += f" TBLPROPERTIES ({properties})"
        self.sql(f"CREATE TABLE {{}} (id INT, qty INT, rev INT, op STRING, day INT) USING delta {clause}")

    def sql(self, statement):
        """Run a statement in which ``{}`` stands for the table."""
        return self.lake.spark.sql(statement.format(self.name)).collect()

    def insert(self, rows):
        self.sql(f"INSERT INTO {{}} VALUES {rows}")

    def run(self):
        """Run the topic, and return the batches of its source."""
        (run,) = self.lake.run({"topics": {"orders": {"sources": [self.source]}}})
        (appended,) = (step.report for step in run.steps if step.step == "append")
        return appended["sources"][0]["batches"]

    def read_published(self, column="qty"):
        root = str(self.lake.root)
        table = f"delta.`{root}/orders/published`" if "/" in root else f"{root}.orders_published"
        return dict(self.lake.spark.sql(f"SELECT id, {column} FROM {table}").collect())

    def follow(self, warning):
        """Make the call that a warning advises."""
        (call,) = re.findall(r"`(lake\..*?)`", warning)
        return eval(call, {"lake": self.lake})


def list_warnings(batches):
    return [warning for batch in batches for warning in batch["warnings"]]


def deny_commit_files(monkeypatch):
    """Act like a catalog that gives no access to a table's directory."""

    def deny(*arguments, **options):
        raise PermissionError("access denied")

    monkeypatch.setattr("lakelog.storage.commit_actions._read", deny)
