"""Build small Debezium messages, and load them into a topic."""

import itertools
import json

import pytest

from lakelog import InvalidRequest
from lakelog.model.changes import POSITION_ORDERING

# Before the clock of the tests.
START_MS = 1_600_000_000_000
FILE_NUMBERS = itertools.count()


def build_event(op, row, source, *, before=None, second=0):
    """Return a change that was committed ``second`` seconds after the start, and read at once."""
    ms = START_MS + second * 1000
    before, after = (row, None) if op == "d" else (before, row)
    return {"before": before, "after": after, "source": {"ts_ms": ms, **source}, "op": op, "ts_ms": ms + 5}


def postgresql(op, row, lsn, *, table="vans", db="depot", commit=None, snapshot="false", **arguments):
    """Return a PostgreSQL change. ``commit`` is the end of the previous commit."""
    sequence = json.dumps([None if op == "r" else str(commit or lsn), str(lsn)], separators=(",", ":"))
    names = {"connector": "postgresql", "name": "depot", "db": db, "schema": "public", "table": table}
    return build_event(op, row, {**names, "lsn": lsn, "sequence": sequence, "snapshot": snapshot}, **arguments)


def mysql(op, row, pos, *, table="vans", db="depot", file=7, server_id=11, **arguments):
    names = {"connector": "mysql", "name": "depot", "db": db, "table": table, "server_id": server_id}
    return build_event(op, row, {**names, "file": f"binlog.{file:06}", "pos": pos, "row": 0}, **arguments)


def van(key, name):
    return {"id": key, "name": name}


def write_lines(folder, *messages):
    path = folder / f"{next(FILE_NUMBERS):04}.ndjson"
    path.write_text("".join(f"{json.dumps(message)}\n" for message in messages))
    return str(path)


def create_vans(lake, name="vans", key="id BIGINT", value="name STRING", **config):
    return lake.create_topic(name, key=key, value=value, settings={**POSITION_ORDERING, **config})


class Stream:
    """A published topic that follows a folder of messages."""

    def __init__(self, lake, folder, value="name STRING", form="debezium", **config):
        self.lake = lake
        self.folder = folder / "in"
        self.folder.mkdir()
        self.form = form
        self.topic = create_vans(lake, value=value, **{"publish.table": "true", **config})

    def send(self, *messages):
        write_lines(self.folder, *messages)

    def run(self, options=None, **settings):
        decode = {"key": self.form, "value": self.form, **(options or {})}
        self.lake.run(
            {"topics": {"vans": {"sources": [{"directory": str(self.folder), "decode": decode, **settings}]}}}
        )
        return self.read()

    def stop(self, pattern, options=None, **settings):
        """Expect the run to stop, and return the ids of its hazards."""
        with pytest.raises(InvalidRequest, match=pattern) as stopped:
            self.run(options, **settings)
        return stopped.value.details["accept"]

    def read(self, column="name"):
        rows = self.lake.spark.read.format("delta").load(f"{self.lake.root}/vans/published")
        return dict(rows.select("id", column).collect())


def append(topic, folder, *messages, options=None, **arguments):
    """Append messages from a file, and return the warnings as one text."""
    decode = {"key": "debezium", "value": "debezium", **(options or {})}
    return " ".join(topic.append(write_lines(folder, *messages), decode=decode, **arguments).warnings)


def read_rows(topic, *columns):
    return sorted(map(tuple, topic.latest(fresh=True).select(*(columns or ("id", "name"))).collect()))
