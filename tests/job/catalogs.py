"""A published topic that is loaded from CSV files, in a catalog or under a path, and the Spark jobs of its runs."""

from __future__ import annotations

import contextlib
import os
import uuid
from dataclasses import dataclass
from pathlib import Path

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.publishing import target
from lakelog.sources.configured import DirectorySource
from lakelog.storage import commit_cache
from tests.job.runs import run


@contextlib.contextmanager
def create_schema(spark):
    """Create an empty schema in the session's catalog, and yield its name."""
    name = f"lake_{uuid.uuid4().hex}"
    spark.sql(f"CREATE SCHEMA {name}")
    try:
        yield name
    finally:
        spark.sql(f"DROP SCHEMA {name} CASCADE")


@contextlib.contextmanager
def act_as_another_process():
    """Hide a block's reads and commits from this process's cache, and from the run that is in progress."""
    own = commit_cache._commits
    commit_cache._commits = {}
    try:
        with commit_cache.open_run():
            yield
    finally:
        commit_cache._commits = own


def count_started_jobs(spark):
    """Return the number of jobs that a classic session's JVM has started, for any of its sessions."""
    return spark._jsc.sc().dagScheduler().numTotalJobs()


@dataclass
class Orders:
    """The topic ``orders`` and its source directory."""

    lake: Lake
    inbox: Path

    @classmethod
    def create(cls, lake, inbox, **config):
        lake.create_topic("orders", key="id BIGINT", value="status STRING", settings={"publish.table": True, **config})
        inbox.mkdir()
        return cls(lake, inbox)

    @property
    def topic(self):
        return self.lake.topic("orders")

    def deliver(self, name, statuses):
        """Write a file that is old enough for its modification time to be trusted."""
        file = self.inbox / name
        file.write_text("id,status\n" + "".join(f"{key},{status}\n" for key, status in statuses.items()))
        os.utime(file, (1, 1))

    def run(self):
        """Run the topic, and return the names of the steps that did work."""
        self.report = run(self.lake, "orders", [DirectorySource(str(self.inbox))])
        assert self.report.error is None
        assert self.report.recorded is True
        return [step.step for step in self.report.steps if step.outcome == "done"]

    def read_published(self):
        return dict(map(tuple, self.lake.spark.table(target.locate(get_context(self.topic).log).sql()).collect()))
