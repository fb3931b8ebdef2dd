"""A project with one topic that follows a folder, and what its readers see."""

import copy

import pytest

from lakelog.model.names import TableRef

SECTION = {
    "key": "id BIGINT",
    "value": "line INT, email STRING, amount BIGINT",
    "settings": {"publish.table": True},
}


def drop_tests(rows):
    return rows.filter("email != 'test'")


class Project:
    """A topic of a lake, with its section as a mapping."""

    def __init__(self, lake, folder, **section):
        self.lake = lake
        self.name = "orders"
        self.folder = folder
        folder.mkdir()
        self.source = {"directory": str(folder), "sync": False, **section.pop("source", {})}
        self.section = {**copy.deepcopy(SECTION), "sources": [self.source], **section}
        self.config = {"topics": {self.name: self.section}}
        lake.apply(self.config)

    @property
    def topic(self):
        return self.lake.topic(self.name)

    @property
    def published(self):
        return TableRef.of(self.lake.root, self.name, "published").sql()

    def deliver(self, name, *lines):
        (self.folder / name).write_text("\n".join(["id,line,email,amount", *lines, ""]))

    def load(self, name, *lines):
        self.deliver(name, *lines)
        self.run()

    def run(self):
        self.lake.run(self.config)

    def backfill(self, **options):
        return self.lake.backfill(self.config, topic=self.name, **options)

    def read(self, columns="id, amount"):
        return sorted(map(tuple, self.lake.spark.sql(f"SELECT {columns} FROM {self.published}").collect()))

    def read_version(self):
        return self.lake.spark.sql(f"DESCRIBE HISTORY {self.published} LIMIT 1").collect()[0]["version"]

    def read_feed(self, after):
        changes = self.lake.spark.read.option("readChangeFeed", "true").option("startingVersion", after + 1)
        return sorted(map(tuple, changes.table(self.published).select("id", "_change_type", "amount").collect()))

    def stop(self, error, **options):
        """Expect a backfill to stop without a commit to the published table, and return its error."""
        version = self.read_version()
        with pytest.raises(error) as raised:
            self.backfill(**options)
        assert self.read_version() == version
        return raised.value
