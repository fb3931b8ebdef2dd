"""A topic's life on S3 through the CLI, which knows the store only from the AWS variables."""

from __future__ import annotations

import io
import json
from collections.abc import Mapping
from pathlib import Path

import pyarrow
import pytest
from deltalake import DeltaTable
from pyarrow import parquet

from lakelog.storage.local_tables import READER_VARIABLE
from lakelog.storage.store_settings import build_storage_options
from tests.cluster.commands import start_commands, write_configuration
from tests.cluster.proxy import run_proxy
from tests.cluster.servers import BUCKET, Store, run_moto

pytestmark = pytest.mark.java
ROOT, PUBLISHED = f"s3://{BUCKET}/lake", f"s3://{BUCKET}/orders"
TOPIC = f"""
[topics.orders]
key = "id BIGINT"
value = "status STRING"
sources = ["s3a://{BUCKET}/in"]
settings = {{"publish.table" = "{PUBLISHED}"}}
"""
# About 25% above the counts.
MAX_RUN_REQUESTS, MAX_IDLE_REQUESTS, MAX_REVERT_REQUESTS = 195, 65, 500


def upload_parquet(store: Store, name: str, statuses: Mapping[int, str]) -> None:
    content = io.BytesIO()
    parquet.write_table(pyarrow.table({"id": list(statuses), "status": list(statuses.values())}), content)
    store.client().put_object(Bucket=BUCKET, Key=f"in/{name}", Body=content.getvalue())


def read_published(store: Store) -> dict[int, str]:
    table = DeltaTable(PUBLISHED, storage_options=build_storage_options(PUBLISHED, {}, store.environment))
    return {row["id"]: row["status"] for row in table.to_pyarrow_table(engine="datafusion").to_pylist()}


@pytest.mark.integration
def test_load_merge_publish_and_revert(tmp_path: Path) -> None:
    write_configuration(tmp_path, ROOT, TOPIC)
    with run_moto(tmp_path) as store, run_proxy(store.endpoint) as proxy:
        environment = {**Store(proxy.endpoint).environment, READER_VARIABLE: ""}
        with start_commands(tmp_path, environment) as lakelog:
            assert "Warning" not in lakelog("apply").err
            store.client().put_object(Bucket=BUCKET, Key="in/1.csv", Body=b"id,status\n1,new\n2,new\n")
            lakelog("run orders")
            assert read_published(store) == {1: "new", 2: "new"}
            first = proxy.take_requests()

            upload_parquet(store, "2.parquet", {2: "lost", 3: "lost"})
            lakelog("run orders")
            assert read_published(store) == {1: "new", 2: "lost", 3: "lost"}
            second = proxy.take_requests()

            with start_commands(tmp_path, {**environment, "JAVA_HOME": str(tmp_path)}) as without_java:
                report = json.loads(without_java("run orders --json").out)
                assert (report["outcome"], report["counts"], report["recorded"]) == ("done", {}, True)
                idle = proxy.take_requests()
                assert "lost" in without_java("get orders 3").out
                proxy.take_requests()

            lakelog("revert orders 2.parquet --yes")
            assert read_published(store) == {1: "new", 2: "new"}
            revert = proxy.take_requests()

    requests = [*first, *second, *idle, *revert]
    commits = [request for request in requests if request.kind == "PUT" and request.key.endswith(".json")]
    assert {request.is_spark for request in commits} == {True, False}
    assert [request.key for request in commits if not request.is_conditional] == []
    assert len(second) <= MAX_RUN_REQUESTS
    assert len(idle) <= MAX_IDLE_REQUESTS
    assert len(revert) <= MAX_REVERT_REQUESTS
