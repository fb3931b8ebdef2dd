"""Two Spark drivers append to one topic on S3 through Delta's DynamoDB LogStore. moto serves both on loopback."""

from __future__ import annotations

import json
import socket
import threading
import zipfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from lakelog import Lake
from lakelog.storage.deltars.stores import use_settings
from lakelog.storage.local_spark.prerequisites import check_extras, fetch_delta_jars
from tests.cluster.servers import ACCESS, REGION, SECRET, fetch_jars, run_moto
from tests.conftest import QUICK_SPARK
from tests.races.processes import race

pytestmark = pytest.mark.soak
LOG_STORE = "io.delta.storage.S3DynamoDBLogStore"
BATCHES = 3
# Shorter than the client's socket timeout, after which it would repeat the request.
RIVAL_TIMEOUT_SECONDS = 40


class DynamoDB:
    """moto's DynamoDB with atomic requests. It delays each append's commit until two have claimed the same version."""

    def __init__(self) -> None:
        from moto.server import create_backend_app
        from werkzeug.serving import make_server
        from werkzeug.wrappers import Request

        self.backend = create_backend_app("dynamodb")
        self.turn = threading.Condition()
        self.claims: Counter[str] = Counter()
        self.rejected = 0
        # The LogStore always uses HTTPS.
        self.server = make_server("127.0.0.1", 0, Request.application(self.handle), threaded=True, ssl_context="adhoc")

    def handle(self, request):
        body = request.get_data()
        content = json.loads(body)
        with self.turn:
            if "Expected" in content and content["Item"]["tablePath"]["S"].endswith("/orders/bronze"):
                commit_file = content["Item"]["fileName"]["S"]
                if int(commit_file.removesuffix(".json")) > 0:
                    self.claims[commit_file] += 1
                    self.turn.notify_all()
                    self.turn.wait_for(lambda: max(self.claims.values()) > 1, RIVAL_TIMEOUT_SECONDS)
            response = self.backend.test_client().post("/", data=body, headers=list(request.headers))
            self.rejected += b"ConditionalCheckFailedException" in response.data
            return response


@pytest.fixture
def dynamodb() -> Iterator[DynamoDB]:
    running = DynamoDB()
    threading.Thread(target=running.server.serve_forever, daemon=True).start()
    yield running
    running.server.shutdown()


def write_endpoint_jar(jar: Path, port: int) -> Path:
    """Replace the endpoint list of AWS SDK 1, because the LogStore has no endpoint setting."""
    partition = {
        "partition": "aws",
        "dnsSuffix": "localhost",
        "regionRegex": ".*",
        "defaults": {"hostname": f"127.0.0.1:{port}", "protocols": ["https"], "signatureVersions": ["v4"]},
        "regions": {REGION: {"description": "moto"}},
        "services": {"dynamodb": {"endpoints": {REGION: {}}}},
    }
    with zipfile.ZipFile(jar, "w") as archive:
        endpoints = json.dumps({"version": 3, "partitions": [partition]})
        archive.writestr("com/amazonaws/partitions/override/endpoints.json", endpoints)
    return jar


def confine_clients(monkeypatch: pytest.MonkeyPatch, hosts: Path) -> None:
    """Give all clients dummy credentials, and let new JVMs resolve only this machine's names."""
    hosts.write_text(f"127.0.0.1 localhost {socket.gethostname()}\n")
    monkeypatch.setenv("JAVA_TOOL_OPTIONS", f"-Djdk.net.hosts.file={hosts} -Dcom.amazonaws.sdk.disableCertChecking")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", ACCESS)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    for name in ("AWS_SESSION_TOKEN", "AWS_PROFILE", "HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"):
        monkeypatch.delenv(name, raising=False)


def test_racing_drivers_lose_no_commit(dynamodb: DynamoDB, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    jars = [
        write_endpoint_jar(tmp_path / "endpoints.jar", dynamodb.server.server_port),
        *fetch_jars(f"io.delta:delta-storage-s3-dynamodb:{check_extras()[1]}", transitive=False),
        *fetch_jars("com.amazonaws:aws-java-sdk-dynamodb:1.12.797"),
    ]
    fetch_delta_jars(print)
    confine_clients(monkeypatch, tmp_path / "hosts")
    with run_moto(tmp_path) as store:
        config = {
            **QUICK_SPARK,
            **store.spark,
            "spark.databricks.delta.snapshotPartitions": "1",
            "spark.jars": ",".join(f"local:{jar}" for jar in jars),
            "spark.hadoop.fs.s3a.aws.credentials.provider": "org.apache.hadoop.fs.s3a.SimpleAWSCredentialsProvider",
            "spark.delta.logStore.s3a.impl": LOG_STORE,
            f"spark.{LOG_STORE}.ddb.region": REGION,
            f"spark.{LOG_STORE}.credentials.provider": "com.amazonaws.auth.EnvironmentVariableCredentialsProvider",
        }
        plan = {"root": store.root, "master": "local[1]", "config": config, "mode": "append", "count": BATCHES}
        outputs = race([{**plan, "name": "a", "prepare": True}, {**plan, "name": "b"}], module="tests.cluster.driver")
        use_settings(store.spark)
        try:
            stored = sorted((row["offset"], row["key"]) for row in Lake(store.root).topic("orders").read().collect())
        finally:
            use_settings({})

    assert dynamodb.rejected > 0, "the drivers never claimed the same version"
    acknowledged = sorted(
        (offset, f"{name}-{line['append']}-{index}")
        for name, lines in outputs.items()
        for line in lines
        if "append" in line
        for index, offset in enumerate(range(*line["offsets"]["0"]))
    )
    assert stored == acknowledged
    assert [offset for offset, _ in stored] == list(range(2 * BATCHES * 3))
    assert all({"warnings": []} in lines for lines in outputs.values())
