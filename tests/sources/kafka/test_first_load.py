"""What can go wrong between ``init`` and the published table of a Kafka topic, on a real broker."""

import json
import re
import socket
from decimal import Decimal
from pathlib import Path

import pytest

from lakelog import InvalidRequest, Lake, Refused
from lakelog.api.binding.access import get_context
from lakelog.ingest.messages.schema_registry import URL
from lakelog.model.mapping import RowMapping
from lakelog.publishing import target
from lakelog.sources.kafka.source import KafkaSource
from tests.conftest import NOON
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.printed import run_printed
from tests.sources.kafka.broker import PLAIN, running
from tests.sources.kafka.logs import take
from tests.sources.kafka.serializers import FIRST, MONEY, SECOND, Serializers, build_record, read_captured
from tests.sources.kafka.topics import Message, create, delete, produce, widen

pytestmark = [pytest.mark.integration, pytest.mark.long]
GUIDE = Path(__file__).parents[3] / "docs" / "guides" / "kafka.md"
PASSWORD = "s3cr3t-of-the-shop"


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with running(tmp_path_factory.mktemp("kafka") / "broker", {"shop": PASSWORD}) as server:
        yield server


class Shop:
    """A Kafka topic, and the commands that load it as the topic orders."""

    def __init__(self, spark, cli, broker, name):
        self.spark = spark
        self.cli = cli
        self.broker = broker
        self.name = name
        self.uri = f"kafka://{broker.address}/{name}"
        create(broker, name, 2)

    def send(self, *pairs, partition=0, ms=NOON):
        encoded = [[json.dumps(side).encode() if type(side) is dict else side for side in pair] for pair in pairs]
        produce(self.broker, self.name, [Message(partition, *pair, ms) for pair in encoded])

    def succeed(self, command):
        result = self.cli(command)
        assert result.code == 0, result
        return result.out + result.err

    def init(self, options=""):
        return self.succeed(f"init orders {self.uri} --yes {options}")

    @property
    def published(self):
        return self.spark.read.format("delta").load(str(Path("lake/orders/published").absolute()))

    def load(self, *columns):
        self.output = self.succeed("run --all")
        return sorted(map(tuple, self.published.select(*columns or "*").collect()))


@pytest.fixture
def shop(spark, cli, broker, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Shop(spark, cli, broker, tmp_path.name)


def test_bad_messages_do_not_stop_init(shop, cli):
    good = [(key.encode(), {"order_id": key, "total": 1}) for key in "acd"]
    shop.send((b"x", b"hello"), (b"B", {"order_id": "b", "total": 1}), *good)
    output = shop.init("--decode json --source-option options.kafka.group.id=shop")
    assert "2 of 5 sampled messages cannot be loaded" in output and "offset 0: value is not JSON" in output
    assert "lakelog_source_backlog" in output
    run_printed(cli, output, "quality.on.failure")
    assert shop.load() == [("a", 1), ("c", 1), ("d", 1)]
    assert "already" in shop.init("--decode json")


def test_init_writes_nothing_if_the_run_would_reject_the_sample(shop, cli):
    shop.send((b"a", {"status": "paid"}))
    result = cli(f"init orders {shop.uri} --yes --types 'status INT'")
    assert result.code == 2 and "value.status should be int" in result.err
    assert not Path("lakelog.toml").exists()


@pytest.mark.parametrize("options", ["", "--where 'order_id > 0'"])
def test_orders_that_are_keyed_by_customer(shop, cli, options):
    shop.send(*((b"ann", {"order_id": number, "customer": "ann"}) for number in (1, 2)))
    shop.init(f"--key-columns order_id {options}")
    assert shop.load() == [(1, "ann"), (2, "ann")]
    shop.send((b"ann", None))
    result = cli("run --all")
    assert result.code != 0 and "does not say which row to delete" in result.out + result.err


def test_mapping_keeps_tombstones(shop):
    shop.send(*((b"%d" % number, {"order_id": number, "total": 5, "op": "I"}) for number in (1, 2, 3)))
    shop.send((b"2", {"order_id": 2, "op": "D"}))
    shop.init("--select 'order_id AS id, total'")
    assert shop.load() == [(1, 5), (3, 5)]
    shop.send((b"1", None))
    assert shop.load() == [(3, 5)]


def test_advice_for_a_time_in_another_format(shop, cli):
    shop.send(*((b"a", {"updated_at": day, "total": total}) for day, total in (("13/02/2026", 2), ("25/01/2026", 1))))
    advice = re.search(r"with (--select .*?)\. To compare", cli(f"init orders {shop.uri} --yes").err)[1]
    shop.init(advice.replace("PATTERN", "dd/MM/yyyy"))
    assert shop.load("id", "total") == [("a", 2)]


def test_counts_of_kafka_streams(shop):
    shop.send((b"a", read_captured("long", FIRST)), (b"b", read_captured("long", SECOND)), (b"a", None))
    shop.init()
    assert shop.load("id", "value") == [("b", SECOND)]


def test_tombstones_after_partitions_were_added(shop, broker):
    shop.send(*((b"%d" % key, {"id": key, "updated_at": "2026-05-06T10:00:00Z"}) for key in range(4)), partition=1)
    assert "--order-by updated_at" in shop.init("--source-option max_offsets=6")
    widen(broker, shop.name, 3)
    shop.send((b"0", None), (b"3", None), partition=0, ms=NOON + 1)
    shop.send((b"2", None), partition=2, ms=NOON + 1)
    assert shop.load("id") == [(1,)]


def test_source_without_the_key_option_stops(shop, lake, broker):
    shop.send((b"B", {"order_id": "b", "total": 1}), (b"a", {"order_id": "a", "total": 1}), (b"a", None))
    topic = lake.create_topic("orders", key="order_id STRING", value="total INT")
    source = KafkaSource(shop.name, broker.address, decode={"value": "json"}, mapping=RowMapping.of("*"))
    with pytest.raises(InvalidRequest, match="its tombstone would miss the row.*key.identifies.row") as stopped:
        take(topic, source)
    assert not any(topic.ends().values())
    topic.resume(accept=stopped.value.details["accept"])
    assert take(topic, source).records == 3


@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_avro_evolves_in_a_catalog(shop, spark, registry):
    def send(key, fields, row):
        shop.send((key, Serializers(registry, shop.name).write_avro(build_record(fields), row)))

    either = {"name": "either", "type": ["null", "string", "long"], "default": None}
    currency = {"name": "currency", "type": "string", "default": "EUR"}
    first = [{"name": "amount", "type": "int"}]
    send(b"a", first, {"amount": 1})
    send(b"b", [{"name": "total", "type": "int", "aliases": ["amount"]}, currency], {"total": 2, "currency": "NOK"})
    with create_schema(spark) as schema:
        lake = Lake(spark, schema)
        config = lake.init("orders", shop.uri, decode={"value": "avro", **registry.options}, yes=True)
        lake.run(config)
        table = target.locate(get_context(lake.topic("orders")).log).sql()
        assert sorted(spark.table(table).collect()) == [("a", 1, "EUR"), ("b", 2, "NOK")]

        fee = {"name": "fee", "type": MONEY, "default": "d", "doc": "The shop's share"}
        send(b"c", first, {"amount": 3})
        third = [{"name": "sum", "type": "long", "aliases": ["amount", "total"]}, currency, fee, either]
        send(b"b", third, {"sum": 2**40, "currency": "NOK", "fee": Decimal("0.50"), "either": 7})
        with pytest.raises(InvalidRequest, match=r"added fee with a default, but it is NULL in 1 row.*backfill"):
            lake.run(config)
        lake.backfill(config, topic="orders")
        published = spark.table(table)
        assert published.dtypes[3:] == [("fee", "decimal(12,2)"), ("either", "variant")]
        assert sorted(published.selectExpr("* EXCEPT (either)", "string(either)").collect()) == [
            ("a", 1, "EUR", 1, None),
            ("b", 2**40, "NOK", Decimal("0.50"), "7"),
            ("c", 3, "EUR", 1, None),
        ]
        assert published.schema["fee"].metadata["comment"] == fee["doc"]


def test_login_and_registry_as_in_the_guide(shop, cli, broker, registry, monkeypatch):
    def spell(**options):
        return " ".join(f"--source-option options.kafka.{name.replace('_', '.')}={options[name]}" for name in options)

    schema = build_record([{"name": "total", "type": "int"}])
    shop.send((b"a", Serializers(registry, shop.name).write_avro(schema, {"total": 1})))
    trust = spell(ssl_truststore_type="PEM", ssl_truststore_location=broker.folder / "broker.pem")
    init = f"init orders kafka://127.0.0.1:{broker.secured_port}/{shop.name} --yes {trust}"
    init += f" {spell(security_protocol='SASL_SSL', sasl_mechanism='PLAIN')}"
    login = f'{PLAIN} required username="shop" password="{PASSWORD}"'
    monkeypatch.setenv("JAAS", login)
    monkeypatch.setenv("PASSWORD", PASSWORD)
    for options, problem in [
        (spell(sasl_jaas_config="env:JAAS"), "kafka.sasl.jaas.config does not end with a semicolon"),
        (spell(sasl_username="shop", sasl_password="env:PASSWORD"), "kafka.sasl.username is an option of librdkafka"),
    ]:
        result = cli(f"{init} {options}")
        assert result.code == 2 and problem in result.err and PASSWORD not in result.err, result
    example = re.search(r"ORDERS_JAAS='(.*?)'.*?lakelog (init.*?)```", GUIDE.read_text(), re.DOTALL)
    monkeypatch.setenv("ORDERS_JAAS", example[1].replace("PASSWORD", PASSWORD))
    command = example[2].replace("\\\n", "")
    command = command.replace("broker:9093/orders", f"127.0.0.1:{broker.secured_port}/{shop.name}")
    decode = re.search(r"--decode avro,\S*env:REGISTRY_LOGIN", GUIDE.read_text())[0]
    shop.succeed(f"{command} {decode.replace('https://registry:8081', registry.options[URL])} {trust}")
    assert shop.load() == [("a", 1)]
    assert f"{shop.name} has 2 partitions" in shop.succeed("doctor --spark")


def test_wrong_address(shop, cli):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        assert "the broker is unreachable" in cli(f"init orders kafka://{address}/orders").err
        source = f'kafka = "orders"\nbootstrap_servers = "{address}"'
        Path("lakelog.toml").write_text(f'root = "./lake"\n[[topics.orders.sources]]\n{source}')
        result = cli("doctor --spark")
        assert result.code == 2 and "the broker is unreachable" in result.out, result


def test_starting_offsets_of_a_recreated_topic(shop, lake, broker):
    def load(**options):
        return take(topic, KafkaSource(shop.name, broker.address, **options))

    topic = lake.create_topic("orders")
    shop.send(*[(b"a", b"old")] * 3)
    load(starting_offsets={0: 1})
    delete(broker, shop.name)
    create(broker, shop.name, 2)
    shop.send((b"b", b"new"), (b"c", b"new"))
    with pytest.raises(Refused, match="another name and remove its starting_offsets"):
        load(starting_offsets={0: 1})
    (warning,) = load(name="second", starting_offsets={0: 1}).warnings
    assert "skipped the offsets [0, 1) of partition 0" in warning
    assert load(name="third").records == 2


@pytest.mark.classic("starts a Spark Connect server in the session's JVM")
@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_redelivery_after_a_tombstone_stays_out_of_a_catalog_over_connect(shop, clock):
    older, other = (b"a", {"id": "a", "rev": 1}), (b"b", {"id": "b", "rev": 1})
    shop.send(older, other, (b"a", {"id": "a", "rev": 2}), (b"a", None))
    with create_schema(shop.spark) as schema, connect_to(shop.spark) as client:
        lake = Lake(client, schema, clock=clock)
        published = client.table(f"{schema}.orders_published").select("id", "rev")
        config = lake.init("orders", shop.uri, key_columns="id", order_by="rev")
        lake.run(config)

        shop.send(older, (b"b", {"id": "b", "rev": 2}))
        with pytest.raises(InvalidRequest, match="1 deleted key without a newer version.*tombstone.skip.older"):
            lake.run(config)
        assert published.collect() == [("b", 1)]

        lake.topic("orders").configure({"tombstone.skip.older": True})
        lake.run(config)
        assert published.collect() == [("b", 2)]
