"""Over Spark Connect in a catalog, each kind of hazard stops before the write, and its printed call ends the stop."""

import json
import os
import re

import pytest

from lakelog import Lake, LakelogError
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to

pytestmark = [
    pytest.mark.long,
    pytest.mark.classic("starts a Spark Connect server in the session's JVM"),
    pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning"),
]
# Long ago, so that no run waits for the rest of a file.
FIRST_TIME = 1_700_000_000


class Project:
    """The topic t, declared with one source and otherwise with default settings."""

    def __init__(self, lake, folder):
        self.lake = lake
        self.folder = folder
        self.config = None

    def declare(self, source, *, value="qty INT", settings=None, **section):
        settings = {"publish.table": True, **(settings or {})}
        self.config = {"topics": {"t": {"key": "id INT", "value": value, "settings": settings, **section}}}
        self.config["topics"]["t"]["sources"] = [source]
        self.lake.apply(self.config)

    def follow_folder(self, *, value="qty INT", settings=None, **options):
        self.declare({"directory": str(self.folder), **options}, value=value, settings=settings)

    def write(self, name, *lines, end="\n"):
        path = self.folder / name
        path.write_text("\n".join(lines) + end)
        modified = FIRST_TIME + len(os.listdir(self.folder))
        os.utime(path, (modified, modified))

    def read(self):
        return dict(self.lake.spark.table(f"{self.lake.root}.t_published").select("id", "qty").collect())

    def run(self):
        self.lake.run(self.config)
        return self.read()

    def stop(self, kind, *, rows, example=""):
        """Run into a hazard, check that readers have ``rows``, and make the printed call that accepts it."""
        with pytest.raises(LakelogError) as stopped:
            self.lake.run(self.config)
        message = str(stopped.value)
        assert [text.partition(":")[0] for text in stopped.value.details.get("accept", ())] == [kind], message
        assert example in message
        assert self.read() == rows
        eval(re.search(r"lake\.topic\('t'\)\.resume\(.*?\)", message)[0], {"lake": self.lake})


@pytest.fixture
def project(spark, tmp_path):
    with create_schema(spark) as schema, connect_to(spark) as client:
        yield Project(Lake(client, schema), tmp_path)


def list_rows(keys, qty):
    return ["id,qty", *(f"{key},{qty}" for key in keys)]


def test_files_of_changes(project):
    project.follow_folder(where="id > 0")
    project.write("d1.csv", *list_rows(range(1, 21), 1))
    project.write("d2.csv", *list_rows(range(2, 21), 2))
    project.stop("unsynced_dump", rows=dict.fromkeys(range(1, 21), 1), example="id=1.")

    rows = {1: 1} | dict.fromkeys(range(2, 21), 2)
    project.write("d3.csv", "id", "2")
    project.stop("missing_columns", rows=rows, example="id=2, qty=2")
    assert project.run() == rows | {2: None}


def test_a_skipped_update(project):
    project.follow_folder(where="qty > 0")
    project.write("d1.csv", "id,qty", "1,1", "2,1")
    project.write("d2.csv", "id,qty", "1,0", "2,2")
    project.stop("skipped_update", rows={1: 1, 2: 1}, example="id=1.")
    assert project.run() == {1: 1, 2: 2}


def test_dumps(project):
    project.follow_folder(sync=True)
    project.write("d1.csv", *list_rows(range(6), 1))
    project.write("d2.csv", *list_rows(range(2), 2), end="")
    project.stop("cut_file", rows=dict.fromkeys(range(6), 1))
    project.stop("mass_delete", rows=dict.fromkeys(range(6), 1))
    assert project.run() == {0: 2, 1: 2}


def test_a_delta_table(project):
    def sql(statement):
        project.lake.spark.sql(statement.format(table))

    table = f"{project.lake.root}.raw"
    sql("CREATE TABLE {} (id INT, qty INT, rev INT) USING delta TBLPROPERTIES (delta.enableChangeDataFeed = true)")
    sql("INSERT INTO {} VALUES (1, 1, 5), (2, 1, 5)")
    project.declare({"table": table}, value="qty INT, rev INT", order_by="rev")
    assert project.run() == {1: 1, 2: 1}
    sql("DELETE FROM {} WHERE id = 2")
    project.stop("removed_keys", rows={1: 1, 2: 1}, example="id=2.")
    sql("UPDATE {} SET qty = 2, rev = 4")
    project.stop("lowered_order", rows={1: 1}, example="id=1.")
    sql("INSERT INTO {} VALUES (3, 1, 1), (3, 2, 1)")
    project.stop("unordered_rows", rows={1: 1}, example="id=3")
    assert project.run().keys() == {1, 3}


def test_a_changed_key_from_dms(project):
    project.follow_folder(preset="dms", columns="id,qty")
    project.write("LOAD00000001.csv", "1,1", "2,1")
    project.write("20260101-101500123.csv", "U,7,1")
    project.stop("unknown_key", rows={1: 1, 2: 1}, example="id=7.")
    assert project.run() == {1: 1, 2: 1, 7: 1}


def test_an_insert_from_maxwell_after_a_truncate(project):
    def write(number):
        message = {"database": "shop", "table": "t", "type": "insert", "position": f"binlog.000001:{number}00"}
        project.write(f"{number}.ndjson", json.dumps(message | {"data": {"id": 1, "qty": number}}))

    order = {"compaction.strategy": "header", "compaction.strategy.header": "source.position"}
    project.follow_folder(decode="maxwell", settings=order)
    write(1)
    assert project.run() == {1: 1}
    write(2)
    project.stop("repeated_insert", rows={1: 1}, example="id=1.")
    assert project.run() == {1: 2}
