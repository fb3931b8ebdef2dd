"""A Kafka client that cannot start is explained by the name of an option, never by its secret."""

import pytest

from lakelog.sources.kafka.client_options import JAAS, MECHANISM, PROTOCOL, find_mistake
from lakelog.sources.kafka.reader import Connection, translate_message
from tests.sources.kafka.broker import PLAIN

LOGIN = f'{PLAIN} required username=shop\n password="hunter22;\\"";'
SASL = {PROTOCOL: "SASL_SSL", MECHANISM: "PLAIN"}


@pytest.mark.parametrize(
    ("servers", "options", "expected"),
    [
        ("broker", {}, "bootstrap_servers lacks a port"),
        ("broker:9092", {}, "bootstrap_servers names no host"),
        ("broker:9092", SASL, f"{JAAS} is not set"),
        ("broker:9092", {**SASL, JAAS: LOGIN[:-1]}, f"{JAAS} does not end with a semicolon"),
        ("broker:9092", {**SASL, JAAS: "shop:hunter22"}, f"{JAAS} is not a valid JAAS line"),
        ("broker:9092", {**SASL, "kafka.sasl.password": "hunter22"}, "kafka.sasl.password is an option of librdkafka"),
        ("broker:9092", {PROTOCOL: "SASL_SSL", JAAS: LOGIN}, f"{MECHANISM} is not set"),
        ("broker:9092", {"kafka.ssl.keystore.location": "absent.p12"}, "kafka.ssl.keystore.location names a file"),
    ],
)
def test_failed_start_names_the_option(servers, options, expected):
    error = translate_message("Failed to create new KafkaAdminClient", Connection(servers, "orders", options))
    assert expected in str(error) and "hunter22" not in str(error)


def test_login_without_sasl_explains_a_timeout():
    assert find_mistake("a:1, b:2", {**SASL, JAAS: LOGIN}) is None
    error = translate_message("TimeoutException", Connection("broker:9092", "orders", {JAAS: LOGIN}))
    assert f"{PROTOCOL} does not enable SASL" in str(error)


def test_doctor_names_the_metric_for_lag(cli, tmp_path):
    source = 'kafka = "orders"\nbootstrap_servers = "broker:9092"\noptions = {"kafka.group.id" = "shop"}'
    (tmp_path / "lakelog.toml").write_text(f'root = "./lake"\n[[topics.orders.sources]]\n{source}')
    output = cli(f"doctor --config {tmp_path}/lakelog.toml").out
    assert "not contacted" in output and "lakelog_source_backlog" in output
