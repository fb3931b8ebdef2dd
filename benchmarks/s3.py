"""The scheduled job on S3: ``python -m benchmarks scheduled --cases s3``.

The lake, its published table, the input and the script's table are in one bucket of moto. A proxy counts the requests
and delays each one. The CPU seconds are those of the job alone, without the server's.
"""

from __future__ import annotations

import os
import statistics
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from deltalake import DeltaTable

from benchmarks.scheduled import build_setup, check_rows, run_job, write_rows
from benchmarks.script import SCHEMA
from benchmarks.table import Line, show
from lakelog.storage.store_settings import build_storage_options
from tests.cluster.proxy import Proxy, run_proxy
from tests.cluster.servers import BUCKET, Store, run_moto

KEYS = 100_000
CHANGES = 1_000
DELAY_SECONDS = 0.015
INPUT, PUBLISHED, SCRIPT_TABLE = (f"s3a://{BUCKET}/{name}" for name in ("in", "published", "script"))


class Sample(NamedTuple):
    """The cost of one job."""

    cpu: float
    wall: float
    requests: float


class Bucket:
    """A store with a topic and the script's table, which receive the same files."""

    def __init__(self, folder: Path, store: Store, proxy: Proxy) -> None:
        self.folder = folder
        self.store = store
        self.proxy = proxy
        self.files: list[Path] = []
        self.config = folder / "lakelog.toml"
        key, value = SCHEMA.split(", ", 1)
        self.config.write_text(
            f'root = "{store.root}"\n[topics.orders]\nkey = "{key}"\nvalue = "{value}"\nsources = ["{INPUT}"]\n'
            + build_setup().replace('"publish.table" = true', f'"publish.table" = "{PUBLISHED}"')
        )

    def add_file(self) -> None:
        """Upload all keys the first time, and a batch of changes after that."""
        number = len(self.files)
        self.files.append(write_rows(self.folder / f"{number}.parquet", KEYS, CHANGES if number else None, number))
        self.store.client().upload_file(str(self.files[-1]), BUCKET, f"in/{number}.parquet")

    def run(self, kind: str, *arguments: object) -> Sample:
        """Run a job in a new process, which knows the store only from the AWS variables."""
        self.proxy.take_requests()
        with mock.patch.dict(os.environ, Store(self.proxy.endpoint).environment):
            return Sample(*run_job(kind, arguments), len(self.proxy.requests))

    def run_lakelog(self) -> Sample:
        """Run the topic, and check its published table."""
        sample = self.run("lakelog", "run", "orders", "--config", self.config)
        self._check(PUBLISHED)
        return sample

    def run_script(self) -> Sample:
        """Run the script on the newest file, and check its table."""
        kind = "s3" if len(self.files) > 1 else "s3-first"
        sample = self.run(kind, f"{INPUT}/{self.files[-1].name}", SCRIPT_TABLE)
        self._check(SCRIPT_TABLE)
        return sample

    def _check(self, table: str) -> None:
        options = build_storage_options(table, {}, self.store.environment)
        check_rows(DeltaTable(table, storage_options=options).scan(), self.files, table)


def _take_medians(samples: Sequence[Sample]) -> Sample:
    return Sample(*map(statistics.median, zip(*samples, strict=True)))


def _compare(what: str, sample: Sample, base: Sample) -> Line:
    ratios = (
        f"{sample.requests / base.requests:.1f} times the requests, {sample.wall / base.wall:.2f} times the wall time"
    )
    return Line(what, sample.cpu, sample.wall, base.cpu, more=f"{sample.requests:.0f} requests; {ratios}")


def main(repeats: int) -> None:
    """Load both tables, and then measure a batch of changes and an idle run, ``repeats`` times."""
    with (
        tempfile.TemporaryDirectory(prefix="lakelog-bench-") as temporary,
        run_moto(Path(temporary)) as store,
        run_proxy(store.endpoint) as proxy,
    ):
        bucket = Bucket(Path(temporary), store, proxy)
        bucket.run("lakelog", "apply", "--config", bucket.config)
        bucket.add_file()
        bucket.run_script()
        bucket.run_lakelog()
        proxy.delay_seconds = DELAY_SECONDS
        rounds = []
        for _ in range(repeats):
            bucket.add_file()
            rounds.append((bucket.run_script(), bucket.run_lakelog(), bucket.run_lakelog()))
    script, changes, idle = map(_take_medians, zip(*rounds, strict=True))
    show(
        f"On S3, {DELAY_SECONDS * 1000:.0f} ms added per request: {CHANGES:,} changes into {KEYS:,} keys, published",
        [
            Line(
                "script on local_session(brief=True)", script.cpu, script.wall, more=f"{script.requests:.0f} requests"
            ),
            _compare("lakelog run", changes, script),
            _compare("lakelog run, nothing new", idle, script),
        ],
    )
