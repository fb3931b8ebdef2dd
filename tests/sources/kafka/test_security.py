"""A Kafka source with SASL_SSL and secrets given by reference."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from lakelog import Lake
from tests.conftest import CliResult
from tests.sources.kafka.broker import PLAIN, STORE_PASSWORD, running
from tests.sources.kafka.logs import log, messages
from tests.sources.kafka.topics import create, produce

SECRET = "s3cr3t-of-the-shop"


@pytest.mark.integration
@pytest.mark.long
def test_sasl_ssl_source(
    lake: Lake, cli: Callable[..., CliResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The login is in an environment variable, and the truststore password is in a file."""
    topic, report, store = lake.create_topic("shop"), tmp_path / "run.json", tmp_path / "store-password"
    store.write_text(f"{STORE_PASSWORD}\n", encoding="utf-8")

    def jaas(password: str) -> str:
        return f'{PLAIN} required username="shop" password="{password}";'

    with running(tmp_path / "broker", {"shop": SECRET}) as broker:
        create(broker, "shop")
        truth = produce(broker, "shop", messages("abc"))
        options = {
            "kafka.security.protocol": "SASL_SSL",
            "kafka.sasl.mechanism": "PLAIN",
            "kafka.sasl.jaas.config": "env:SHOP_JAAS",
            "kafka.ssl.truststore.location": str(broker.truststore),
            "kafka.ssl.truststore.type": "PKCS12",
            "kafka.ssl.truststore.password": f"file:{store}",
            "kafka.default.api.timeout.ms": "6000",
            "kafka.request.timeout.ms": "5000",
        }

        def run(**changed: str | None) -> CliResult:
            properties = {name: text for name, text in {**options, **changed}.items() if text is not None}
            written = ", ".join(f'"{name}" = "{text}"' for name, text in properties.items())
            toml = f'root = "{lake.root}"\n[topics.shop]\nsources = [{{kafka = "shop", mirror = true,'
            toml += f' bootstrap_servers = "127.0.0.1:{broker.secured_port}", options = {{{written}}}}}]\n'
            (tmp_path / "lakelog.toml").write_text(toml, encoding="utf-8")
            return cli(f"--json run shop --config {tmp_path / 'lakelog.toml'} --report {report}")

        monkeypatch.setenv("SHOP_JAAS", jaas("of-somebody-else"))
        rejected = run()
        assert rejected.code != 0 and "uthentication" in rejected.out + rejected.err
        monkeypatch.setenv("SHOP_JAAS", jaas(SECRET))
        stranger = run(
            **{
                "kafka.ssl.truststore.location": None,
                "kafka.ssl.truststore.password": None,
                "kafka.ssl.truststore.type": None,
            }
        )
        assert stranger.code != 0
        assert log(topic) == {}
        succeeded = run()
        assert succeeded.code == 0, succeeded.out + succeeded.err
        assert (json.loads(report.read_text())["steps"][0]["report"]["sources"][0]["ends"], log(topic)) == (
            {"0": 3},
            truth,
        )

    runs = [str(row) for row in lake.spark.read.format("delta").load(f"{lake.root}/_lakelog/runs").collect()]
    output = "".join(
        [report.read_text(), *runs, *(result.out + result.err for result in (rejected, stranger, succeeded))]
    )
    assert not any(secret in output for secret in (SECRET, "of-somebody-else", STORE_PASSWORD, "PlainLoginModule"))
