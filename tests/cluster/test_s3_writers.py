"""Spark and delta-rs write to one lake on MinIO, through a proxy that arranges races, lost replies and crashes."""

from __future__ import annotations

import json
import re
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

import pyarrow
import pytest
from deltalake import write_deltalake

from lakelog import Lake, Topic
from lakelog.project.settings import Settings
from lakelog.sources.files import listing
from lakelog.storage.deltars.stores import get_storage_options, use_settings
from lakelog.storage.deltars.table import Table
from tests.cluster.commands import Commands, start_commands, write_configuration
from tests.cluster.proxy import Handler, Proxy, Request, Response, build_error, run_proxy
from tests.cluster.servers import BUCKET, Store, run_minio
from tests.races.processes import kill

pytestmark = [pytest.mark.integration, pytest.mark.long]
ROOT = f"s3a://{BUCKET}/lake"
LOG_COMMIT = re.compile(r"lake/orders/bronze/_delta_log/\d+\.json")
# The connector behaves in this bucket as it did before Hadoop 3.4.2.
OLD_HADOOP = {"spark.hadoop.fs.s3a.bucket.old-hadoop.create.conditional.enabled": "false"}


@dataclass
class Site:
    """The servers, and a Spark driver that reaches the store through the proxy."""

    folder: Path
    store: Store
    proxy: Proxy
    driver: Commands

    def build_append(self, key: str) -> str:
        """Return the command that appends one record, with its key as the token."""
        (self.folder / f"{key}.ndjson").write_text(json.dumps({"key": key, "value": "v"}) + "\n")
        return f"append orders {key}.ndjson --token {key} --json"

    def intercept_commit(self, handle: Handler, commit: re.Pattern[str] = LOG_COMMIT) -> None:
        """Handle the next put of a commit file."""
        is_first = threading.Semaphore()

        def choose(request: Request) -> Response | None:
            is_chosen = request.kind == "PUT" and commit.fullmatch(request.key) and is_first.acquire(blocking=False)
            return handle(request) if is_chosen else self.proxy.forward(request)

        self.proxy.handle = choose

    def before_commit(self, act: Callable[[], object], commit: re.Pattern[str] = LOG_COMMIT) -> list[int]:
        """Act just before the next commit reaches the store. Return a list that receives its HTTP status."""
        statuses = []

        def handle(request: Request) -> Response:
            act()
            response = self.proxy.forward(request)
            statuses.append(response.status)
            return response

        self.intercept_commit(handle, commit)
        return statuses


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("s3")
    write_configuration(folder, ROOT, spark=OLD_HADOOP)
    with run_minio(folder) as store, run_proxy(store.endpoint) as proxy:
        with start_commands(folder, Store(proxy.endpoint).environment) as driver:
            driver("topic create orders --key STRING --value STRING")
            yield Site(folder, store, proxy, driver)


@pytest.fixture
def orders(site: Site) -> Iterator[Topic]:
    """The topic without Spark, and not through the proxy."""
    assert Settings(root=ROOT, spark=site.store.spark).connect_store()
    yield Lake(ROOT).topic("orders")
    site.proxy.handle = None
    use_settings({})


def append_without_spark(orders: Topic, key: str) -> int:
    return orders.append([{"key": key, "value": "v"}], token=key).offsets[0][0]


def read_keys(orders: Topic, prefix: str = "") -> list[str]:
    """Return the keys with a prefix in offset order, after checking that the log has no gap and no duplicate."""
    rows = sorted((row["offset"], row["key"]) for row in orders.read().collect())
    assert [offset for offset, _ in rows] == list(range(len(rows)))
    return [key for _, key in rows if key.startswith(prefix)]


def test_spark_retries_after_losing_to_an_append_without_spark(site: Site, orders: Topic) -> None:
    statuses = site.before_commit(lambda: append_without_spark(orders, "race-winner"))
    site.driver(site.build_append("race-loser"))

    assert statuses == [412]
    assert read_keys(orders, "race") == ["race-winner", "race-loser"]


def test_spark_retries_after_losing_to_delta_rs(site: Site, orders: Topic) -> None:
    runs = replace(orders.bronze, path=f"{ROOT}/_lakelog/runs")
    row = pyarrow.table({"run_id": ["rival"], "verb": ["other"]})
    statuses = site.before_commit(
        lambda: write_deltalake(
            runs.path, row, mode="append", schema_mode="merge", storage_options=get_storage_options(runs)
        ),
        re.compile(r"lake/_lakelog/runs/_delta_log/\d+\.json"),
    )
    site.driver("lake configure --set log.roll.ms=60000")

    assert statuses == [412]
    assert Table(runs).properties["lakelog.log.roll.ms"] == "60000"
    assert Table(runs).query_rows("SELECT run_id FROM t WHERE verb = 'other'") == [{"run_id": "rival"}]


def test_spark_recognizes_its_commit_after_a_lost_reply(site: Site, orders: Topic) -> None:
    site.intercept_commit(lambda request: site.proxy.forward(request) and None)
    before = Table(orders.bronze).version
    result = json.loads(site.driver(site.build_append("lost")).out)

    assert (result["version"], result["repeated"]) == (before + 1, False)
    assert read_keys(orders, "lost") == ["lost"]


def test_spark_repeats_a_put_that_met_another_in_progress(site: Site, orders: Topic) -> None:
    site.intercept_commit(lambda request: build_error(409, "ConditionalRequestConflict"))
    site.driver(site.build_append("busy"))

    assert read_keys(orders, "busy") == ["busy"]


@pytest.mark.parametrize(
    ("bucket", "problem"),
    [("ignoring", "ignores the condition"), ("rejecting", "rejects conditional"), ("old-hadoop", "since 3.4.2")],
)
def test_commits_without_a_condition_stop(site: Site, orders: Topic, bucket: str, problem: str) -> None:
    def imitate(request: Request) -> Response:
        if request.is_conditional and bucket == "rejecting":
            return build_error(501, "NotImplemented")
        response = site.proxy.forward(request)
        # The signature covers the condition, so it cannot be removed. Only the probe's equal bytes are refused here.
        return Response(200, [], b"") if response.status == 412 and bucket == "ignoring" else response

    site.store.client().create_bucket(Bucket=bucket)
    site.proxy.handle = imitate
    site.driver.send(f"topic create orders --root s3a://{bucket}/lake")
    stopped = site.driver.receive()

    assert stopped.code == 2
    assert all(words in stopped.err for words in (problem, "S3DynamoDBLogStore", "LAKELOG_SINGLE_WRITER=true"))


def test_listed_file_counts_as_unchanged(site: Site, orders: Topic) -> None:
    site.store.client().put_object(Bucket=BUCKET, Key="in/1.csv", Body=b"key,value\n")
    (file,) = listing.list_files(f"s3://{BUCKET}/in", recursive=False)

    assert listing.is_unchanged(file)
    assert not listing.is_unchanged(file._replace(modified=file.modified - 10**9))


def test_three_writers_lose_nothing_when_one_is_killed(site: Site, orders: Topic) -> None:
    """The second driver dies after the store has taken its commit, and before it learns that."""
    with (
        run_proxy(site.store.endpoint) as proxy,
        start_commands(site.folder, Store(proxy.endpoint).environment) as victim,
    ):

        def append_with(driver: Commands, name: str) -> dict[str, int]:
            keys = [f"many-{name}-{number}" for number in range(3)]
            return {key: json.loads(driver(site.build_append(key)).out)["offsets"]["0"][0] for key in keys}

        def kill_after_commit(request: Request) -> Response:
            response = proxy.forward(request)
            if request.kind == "PUT" and LOG_COMMIT.fullmatch(request.key) and response.status == 200:
                kill(victim.process)
            return response

        acknowledged = {"many-first": json.loads(victim(site.build_append("many-first")).out)["offsets"]["0"][0]}
        with ThreadPoolExecutor() as pool:
            drivers = [pool.submit(append_with, site.driver, "a"), pool.submit(append_with, victim, "b")]
            for number in range(6):
                acknowledged[f"many-c-{number}"] = append_without_spark(orders, f"many-c-{number}")
                time.sleep(2)
            for driver in drivers:
                acknowledged |= driver.result()
        proxy.handle = kill_after_commit
        victim.send(site.build_append("many-killed"))
        assert victim.receive() is None

    repeated = json.loads(site.driver(site.build_append("many-killed")).out)
    acknowledged["many-killed"] = repeated["offsets"]["0"][0]
    assert repeated["repeated"]
    assert {key: offset for offset, key in enumerate(read_keys(orders)) if key.startswith("many")} == acknowledged
    site.driver("merge orders")
    site.driver("verify orders")
