"""The self-test: run each capability on a scratch topic in the user's lake, check its result, and remove the topic."""

from __future__ import annotations

import contextlib
import importlib.util
import json
import re
import tempfile
import traceback
import uuid
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from lakelog.api.base_lake import BaseLake
from lakelog.api.binding.access import get_context
from lakelog.erasure.receipt import RESTRICTED_REMEDY
from lakelog.errors import UNSUPPORTED_FEATURE, ExpectedOffsetMismatch, LakelogError, NotFound, NotReady
from lakelog.job.commands.self_test_plans import PlanTest
from lakelog.job.commands.self_test_steps import (
    BY_REVISION,
    VALUE_TYPE,
    Skipped,
    Step,
    build_default_config,
    build_record,
    expect,
    expect_rows,
)
from lakelog.latest import plans
from lakelog.model.checks import Check
from lakelog.model.config import MERGE_PLAN, SETTINGS
from lakelog.model.hints import cli_hint
from lakelog.model.names import TableRef, quote_schema, resolve_folder
from lakelog.model.retry import retry_on_conflict
from lakelog.model.warning import omit_warnings
from lakelog.project.settings import Settings
from lakelog.publishing.target import DEFAULT_NAME
from lakelog.run.interrupt import Interrupted
from lakelog.run.preparation import RunOptions
from lakelog.run.start import list_runs, start_run
from lakelog.sources.jdbc.connection import JdbcConnection
from lakelog.sources.jdbc.source import JdbcSource
from lakelog.storage import filesystem, frames, table_properties, tables
from lakelog.storage.catalog import get_reason
from lakelog.storage.deltars.stores import PACKAGES as NATIVE_PACKAGES
from lakelog.storage.errors import summarize_error
from lakelog.storage.filesystem import open_filesystem
from lakelog.storage.location import resolve_local_path
from lakelog.storage.session import get_conf
from lakelog.storage.versions import find_outdated_delta_rs

if TYPE_CHECKING:
    from lakelog.api.topic import Topic

FIRST_ROWS = {1: "ann", 2: "bob", 3: "kim"}
DERBY_URL = "jdbc:derby:memory:lakelog_selftest;create=true"
DERBY_DRIVER = "org.apache.derby.iapi.jdbc.AutoloadedDriver"
# Derby writes this file in the working directory when it starts.
DERBY_LOG = Path("derby.log")
SUITE = {
    "name": "self-test",
    "expectations": [
        {
            "type": "expect_rows_to_satisfy",
            "kwargs": {"name": "positive_revision", "expression": "revision > 0"},
            "description": "Revisions are positive",
        }
    ],
}


def run_self_test(lake: BaseLake, files_dir: str | None = None, *, debug: bool = False) -> Iterator[Check]:
    """Yield one check per capability, as it finishes. A failure skips only the capabilities that depend on it.

    Args:
        lake: The lake, with a Spark session. An empty root becomes a lake.
        files_dir: A directory for sample files that both this process and Spark can access. Local Spark needs none.
        debug: Print the traceback of each failure to stderr.
    """
    test = SelfTest(lake, files_dir)
    passed: set[str | None] = {None}
    try:
        for name, step, prerequisite in test.list_steps():
            check = (
                _run_step(name, step, debug) if prerequisite in passed else Check(name, "skip", f"needs {prerequisite}")
            )
            if check.state in ("ok", "warn"):
                passed.add(name)
            yield check
    finally:
        removal = _run_step("remove", test.remove, debug, f"Remove it with {cli_hint('topic delete', test.name)}.")
    yield removal


def _run_step(name: str, step: Callable[[], str], debug: bool, fix: str = "") -> Check:
    try:
        with plans.trace_plans() as trace:
            found = step()
    except Skipped as reason:
        return Check(name, "skip", str(reason))
    except Exception as error:
        if debug:
            traceback.print_exception(error)
        if isinstance(error, LakelogError):
            return Check(name, "fail", f"{error.name}: {error}", fix)
        return Check(name, "fail", f"{type(error).__name__}: {summarize_error(error)}", fix)
    if not trace.fallbacks:
        return Check(name, "ok", found)
    rejected = "; ".join(dict.fromkeys(fallback.describe() for fallback in trace.fallbacks))
    advice = f"Set {MERGE_PLAN}=plain for the lake or its topics, which saves the first attempt in each run."
    return Check(name, "warn", f"the rows are right after a fallback to a plain plan, because {rejected}", advice)


def _summarize_restrictions(messages: Sequence[str]) -> str:
    """Join the distinct reasons for which statements were skipped."""
    return "; ".join(sorted(set(map(get_reason, messages))))


class SelfTest:
    """The steps of one self-test. Each returns a description of what it confirmed."""

    topic: Topic

    def __init__(self, lake: BaseLake, files_dir: str | None) -> None:
        self.lake = lake
        self.spark = lake.spark
        self.name = f"selftest_{uuid.uuid4().hex[:12]}"
        if not files_dir and re.fullmatch(r"local(\[.*\])?", get_conf(self.spark, "spark.master") or ""):
            files_dir = resolve_local_path(self.spark, tempfile.gettempdir())
        self.folder = f"{resolve_folder(files_dir).rstrip('/')}/{self.name}" if files_dir else None
        self.wrote_files = False
        self.topic_uuid: str | None = None
        self.published: TableRef | None = None
        # Further topics that steps may have created.
        self.other_topics: list[str] = []
        self.plan_tests = [
            PlanTest(lake, f"{self.name}_files", has_vectors=False),
            PlanTest(lake, f"{self.name}_vectors", has_vectors=True),
        ]
        # The live rows that a merge must produce.
        self.rows = dict(FIRST_ROWS)

    def list_steps(self) -> list[Step]:
        """List the steps in order."""
        return [
            Step("create", self.create, None),
            Step("append", self.append, "create"),
            Step("conditions", self.check_conditions, "append"),
            Step("consume", self.consume, "append"),
            Step("merge", self.merge, "append"),
            Step("views", self.query_catalog_view, "merge"),
            Step("snapshot", self.take_snapshot, "merge"),
            Step("dataframe", self.append_dataframe, "merge"),
            Step("csv", self.append_csv, "merge"),
            Step("json", self.append_json, "merge"),
            Step("decode", self.decode_message, "merge"),
            Step("run", self.run_job, "merge"),
            Step("sql", self.query, "run"),
            Step("native", self.read_native, "run"),
            Step("time travel", self.read_snapshot, "snapshot"),
            Step("revert", self.revert, "run"),
            Step("restore", self.restore, "snapshot"),
            Step("quality", self.quarantine, "merge"),
            Step("new column", self.add_column, "merge"),
            Step("publish", self.publish, "merge"),
            Step("clean", self.clean, "new column"),
            Step("maintain", self.maintain, "merge"),
            Step("erase", self.erase, "merge"),
            Step("copy", self.copy, "merge"),
            Step("verify", self.verify, "merge"),
            Step("adopt", self.adopt, "publish"),
            Step("jdbc", self.read_database, "merge"),
            *(step for test in self.plan_tests for step in test.list_steps("merge")),
        ]

    def create(self) -> str:
        """Create the scratch topic, overriding the lake-wide defaults that could change the expected results."""
        config = build_default_config() | BY_REVISION
        self.topic = self.lake.create_topic(self.name, key="id BIGINT", value=VALUE_TYPE, settings=config)
        self.topic_uuid = self.topic.uuid
        return f"topic {self.name} in {self.lake.root}, on Spark {self.spark.version}"

    def append(self) -> str:
        """Append Python records."""
        records = [build_record(key, name) for key, name in FIRST_ROWS.items()]
        expect(self.topic.append(records, token="first").offsets, {0: (0, 3)})
        return "3 records at offsets [0, 3)"

    def check_conditions(self) -> str:
        """Repeat a token, and append at an outdated offset."""
        records = [build_record(key, name) for key, name in FIRST_ROWS.items()]
        expect(self.topic.append(records, token="first").repeated, True)
        with contextlib.suppress(ExpectedOffsetMismatch):
            self.topic.append(records, expected_offset={0: 1})
        expect(self.topic.ends(), {0: 3})
        return "a repeated token and an outdated offset wrote nothing"

    def consume(self) -> str:
        """Read the log from its start."""
        fetched = self.topic.read(since=self.topic.start())
        expect([(row["offset"], row["key"]["id"]) for row in fetched.records.collect()], [(0, 1), (1, 2), (2, 3)])
        return "read the log in order"

    def merge(self) -> str:
        """Load the empty latest table."""
        expect(self.topic.merge().inserted, 3)
        expect_rows(self.topic.latest(), self.rows)
        return "3 rows in the latest table"

    def query_catalog_view(self) -> str:
        """Read the topic's permanent view, as another user of the catalog would."""
        if "/" in self.lake.root:
            raise Skipped("the lake is not in a catalog")
        view = f"{quote_schema(self.lake.root)}.{self.name}"
        if not self.spark.catalog.tableExists(view):
            raise Skipped(f"the catalog does not allow views from this Spark; query with {cli_hint('sql')}")
        expect_rows(self.spark.table(view), self.rows)
        return "read the topic's view in the catalog"

    def take_snapshot(self) -> str:
        """Name the first state."""
        expect(self.topic.snapshot(self.name).ends, {0: 3})
        return "named the state at offset 3"

    def append_dataframe(self) -> str:
        """Append an update, a late record and a delete."""
        schema = f"key STRUCT<id BIGINT>, value STRUCT<{VALUE_TYPE}>, tombstone BOOLEAN"
        records = [((1,), ("anna", 2), False), ((2,), ("late", 0), False), ((3,), (None, 2), True)]
        expect(self.topic.append(self.spark.createDataFrame(records, schema)).records, 3)
        self.rows = {1: "anna", 2: "bob"}
        return "appended an update, a late record and a delete"

    def append_csv(self) -> str:
        """Append a CSV file with a quoted line break."""
        expect(self.topic.append(self._write_file("rows.csv", 'id,name,revision\n4,"zoë,\njr",1\n')).records, 1)
        self.rows[4] = "zoë,\njr"
        return "appended a CSV file"

    def append_json(self) -> str:
        """Append a JSON file."""
        expect(self.topic.append(self._write_file("rows.json", json.dumps(build_record(5, "lee")))).records, 1)
        self.rows[5] = "lee"
        return "appended a JSON file"

    def decode_message(self) -> str:
        """Load a Debezium message with a time, which Spark's workers decode as they do Kafka's messages."""
        name = f"{self.name}_decoded"
        event = {"op": "c", "after": {"id": 1, "seen_at": "2026-01-02T03:04:05Z"}, "source": {"lsn": 1}}
        file = self._write_file("events.ndjson", json.dumps({"key": {"id": 1}, "value": event}) + "\n")
        self.other_topics.append(name)
        topic = self.lake.create_topic(
            name, key="id BIGINT", value="seen_at TIMESTAMP", settings=build_default_config()
        )
        topic.append(file, decode="debezium")
        seconds = topic.read().selectExpr("unix_seconds(value.seen_at)").collect()
        expect([row[0] for row in seconds], [1_767_323_045])
        return "decoded a change message with a time"

    def run_job(self) -> str:
        """Merge the changes in a scheduled run."""
        (report,) = list_runs(start_run(Settings, RunOptions(self.name), lake=get_context(self.lake)))
        if report.error and report.error["error"] == Interrupted.name:
            raise KeyboardInterrupt
        if report.error:
            raise LakelogError(report.error["message"], name=report.error["error"])
        expect(report.recorded, True)
        return "merged under a lease and stored the report"

    def query(self) -> str:
        """Query the merged changes."""
        expect_rows(self.lake.sql(f"SELECT id, name FROM {self.name}"), self.rows)  # noqa: S608 - a generated name
        return "the highest revision of each key won"

    def read_native(self) -> str:
        """Read the latest table without Spark."""
        if "/" not in self.lake.root or resolve_local_path(self.spark, self.lake.root) is None:
            raise Skipped("the lake is not on a local or mounted disk")
        if find_outdated_delta_rs() or not all(importlib.util.find_spec(name) for name in (*NATIVE_PACKAGES, "duckdb")):
            raise Skipped("the native extra is not installed")
        try:
            rows = BaseLake(self.lake.root).topic(self.name).to_arrow().to_pylist()
        except LakelogError as error:
            if error.name == UNSUPPORTED_FEATURE:
                raise Skipped(str(error)) from error
            raise
        expect(sorted((row["id"], row["name"]) for row in rows), sorted(self.rows.items()))
        return "read the same rows without a JVM"

    def read_snapshot(self) -> str:
        """Read the first state."""
        expect_rows(self.topic.latest(at=self.name), FIRST_ROWS)
        return "read the snapshot"

    def revert(self) -> str:
        """Take out a load with a far higher revision, which a correct one has followed."""
        wrong = self.topic.append([build_record(1, "wrong", 99), build_record(2, "wrong", 99)])
        self.topic.append([build_record(2, "rob", 2)])
        self.topic.merge()
        self.topic.revert(wrong, publish=False)
        self.rows[2] = "rob"
        expect_rows(self.topic.latest(), self.rows)
        return "took out one load and kept the next"

    def restore(self) -> str:
        """Restore the first state."""
        self.topic.restore(self.name, publish=False)
        self.rows = dict(FIRST_ROWS)
        expect_rows(self.topic.latest(), self.rows)
        expect(self.topic.ends(), {0: 3})
        return "the latest table and the log are back at the snapshot"

    def quarantine(self) -> str:
        """Append a record that violates an expectation."""
        if importlib.util.find_spec("great_expectations") is None:
            raise Skipped("the quality extra is not installed")
        self._write_file(f"{self.name}/append.json", json.dumps(SUITE))
        self.topic.configure({"quality.suites": self.folder, "quality.on.failure": "quarantine"})
        try:
            appended = self.topic.append([build_record(2, "bob"), build_record(2, "invalid", -1)])
        finally:
            self.topic.configure({name: SETTINGS[name].default for name in ("quality.suites", "quality.on.failure")})
        expect((appended.records, appended.quarantined), (1, 1))
        return "quarantined a record that violates an expectation"

    def add_column(self) -> str:
        """Add a value field, and merge a record that has it."""
        self.topic.configure(value=f"{VALUE_TYPE}, city STRING")
        self.topic.append([{"key": {"id": 1}, "value": {"name": "anne", "revision": 3, "city": "Oslo"}}])
        self.rows[1] = "anne"
        self.topic.merge()
        expect_rows(self.topic.latest().filter("city = 'Oslo'"), {1: "anne"})
        return "added a field and merged a record that has it"

    def publish(self) -> str:
        """Create a published table beside the topic, and update it."""
        self.topic.configure({"publish.table": True})
        self.published = TableRef.of(self.lake.root, self.name, DEFAULT_NAME)
        self.topic.publish()
        self.topic.append([build_record(6, "max")])
        self.rows[6] = "max"
        self.topic.merge()
        expect(self.topic.publish().method, "incremental")
        expect_rows(tables.read(self.spark, self.published), self.rows)
        return "created a plain table and applied a change to it"

    def clean(self) -> str:
        """Compact the log."""
        self.topic.roll()
        if failure := self.topic.clean(force=True).failure:
            raise failure
        expect([row["value"]["name"] for row in self.topic.read().filter("key.id = 1").collect()], ["anne"])
        return "removed superseded records from the log"

    def maintain(self) -> str:
        """Compact and vacuum the tables."""
        maintained = self.topic.maintain()
        if maintained.skipped:
            raise Skipped(_summarize_restrictions(maintained.skipped))
        return f"compacted files and vacuumed {len(maintained.vacuumed)} tables"

    def erase(self) -> str:
        """Erase a key that is in the log, the latest table and the snapshot."""
        receipt = self.topic.erase({"id": 2})
        del self.rows[2]
        expect(self.topic.read().filter("key.id = 2").count(), 0)
        expect_rows(self.topic.latest(), self.rows)
        if self.published is not None:
            expect_rows(tables.read(self.spark, self.published), self.rows)
        if restricted := [holder.where for holder in receipt.held if holder.remedy == RESTRICTED_REMEDY]:
            raise Skipped(f"the key left query results, but not the files: {_summarize_restrictions(restricted)}")
        return "erased a key from the current tables"

    def copy(self) -> str:
        """Copy the topic with a renamed column and another partition count."""
        name = f"{self.name}_copy"
        self.other_topics.append(name)
        # The quarantined records stay behind.
        with omit_warnings(about=[self.name]):
            copied = self.lake.copy_topic(self.name, name, select="id, name AS label, revision", partitions=2)
        expect_rows(copied.latest().withColumnRenamed("label", "name"), self.rows)
        return "copied the topic with a renamed column and two partitions"

    def verify(self) -> str:
        """Recompute the latest table from the log."""
        expect(self.topic.verify().problems, [])
        return "found no problems"

    def adopt(self) -> str:
        """Give up the published table, and create another topic from it."""
        self.topic.configure({"publish.table": False})
        name = f"{self.name}_adopted"
        config = build_default_config()
        del config["publish.table"]
        self.other_topics.append(name)
        self.lake.adopt(name, str(self.published), key_columns=["id"], settings=config)
        expect_rows(self.lake.topic(name).latest(), self.rows)
        return "created a topic from an existing table"

    def read_database(self) -> str:
        """Load a table over JDBC. Each JVM creates the same database in memory, so a cluster needs no server."""
        name = f"{self.name}_jdbc"
        self.other_topics.append(name)
        value = "SCHEMAID STRING, AUTHORIZATIONID STRING"
        topic = self.lake.create_topic(name, key="SCHEMANAME STRING", value=value, settings=build_default_config())
        source = JdbcSource(JdbcConnection(DERBY_URL, driver=DERBY_DRIVER), "SYS.SYSSCHEMAS")
        had_log = DERBY_LOG.exists()
        try:
            records = source.append(get_context(topic)).records
        except NotReady as error:
            raise Skipped(str(error)) from error
        finally:
            if not had_log:
                DERBY_LOG.unlink(missing_ok=True)
        expect(topic.merge().inserted, records)
        expect(topic.latest().filter("SCHEMANAME = 'SYS'").count(), 1)
        return "loaded a table of Spark's embedded Derby database"

    def remove(self) -> str:
        """Remove the topic, its rows in the lake's system tables, and the sample files."""
        try:
            for name in self.other_topics:
                with contextlib.suppress(NotFound):
                    self.lake.delete_topic(name)
            # Deleting a topic leaves its published table.
            for test in self.plan_tests:
                if test.is_started:
                    _drop_published(self.lake, test.published)
                    with contextlib.suppress(NotFound):
                        self.lake.delete_topic(test.name)
            if self.published is not None:
                _drop_published(self.lake, self.published)
            self.lake.delete_topic(self.name)
        except Exception as error:
            if self.topic_uuid is None and isinstance(error, NotFound):
                raise Skipped("the topic was not created") from error
            raise
        finally:
            if self.folder and self.wrote_files:
                system, path = open_filesystem(self.folder)
                system.delete_dir(path)
        for table, column in (("runs", "topic"), ("verdicts", "uuid"), ("erased", "uuid")):
            self._delete_own_rows(TableRef.of(self.lake.root, "_lakelog", table), column)
        return f"deleted {self.name}"

    def _delete_own_rows(self, table: TableRef, column: str) -> None:
        if table_properties.read(self.spark, table) is not None:
            own = frames.create_local_frame(self.spark, "topic STRING, uuid STRING", [(self.name, self.topic_uuid)])
            # The notes of an erasure have a suffix on the topic's id.
            on = f"substring_index(t.{column}, ':', 1) = s.{column}"
            retry_on_conflict(table, lambda: tables.merge(own, table, on=on, clauses="WHEN MATCHED THEN DELETE"))

    def _write_file(self, name: str, text: str) -> str:
        """Write a sample file and return its location."""
        if self.folder is None:
            raise Skipped("needs --files-dir, a directory that this process and Spark can both access")
        location = f"{self.folder}/{name}"
        system, path = open_filesystem(location)
        system.create_dir(path.rpartition("/")[0])
        self.wrote_files = True
        with system.open_output_stream(path) as stream:
            stream.write(text.encode())
        return location


def _drop_published(lake: BaseLake, table: TableRef) -> None:
    """Delete a published table with its files."""
    if table.path is None:
        tables.drop(lake.spark, table)
    else:
        filesystem.remove(lake.spark, table.path)
