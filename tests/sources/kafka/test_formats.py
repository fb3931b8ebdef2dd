"""Each pair of key and value formats goes through ``init``, a run, a tombstone and a schema change on a real broker.

The long tier has every format in some pair, and the soak tier has the other pairs. test_sampling.py decodes all pairs
without Spark.
"""

import itertools
import json
import shutil
from decimal import Decimal

import pytest

from tests.sources.kafka.serializers import (
    CAPTURE,
    COLUMNS,
    EVOLVED,
    FIRST,
    KEY_FORMATS,
    SECOND,
    UPDATED_AT,
    Serializers,
    run_java_serializers,
)
from tests.sources.kafka.topics import Message, create, produce

DEFAULT_PAIR = ("avro_string", "avro")
LONG_PAIRS = {*zip(KEY_FORMATS, itertools.cycle(COLUMNS)), ("text", "debezium")}


def mark_pair(pair):
    tier = [pytest.mark.integration, pytest.mark.long] if pair in LONG_PAIRS else pytest.mark.soak
    return pytest.param(*pair, marks=pytest.mark.integration if pair == DEFAULT_PAIR else tier)


@pytest.mark.integration
@pytest.mark.long
@pytest.mark.java
@pytest.mark.skipif(not shutil.which("javac"), reason="Serialize.java needs a JDK")
def test_capture_is_what_the_java_serializers_write():
    assert run_java_serializers() == json.loads(CAPTURE.read_text())


@pytest.mark.parametrize(("key", "value"), list(map(mark_pair, itertools.product(KEY_FORMATS, COLUMNS))))
def test_topic_loads_at_the_first_try(spark, cli, broker, registry, tmp_path, monkeypatch, key, value):
    monkeypatch.chdir(tmp_path)
    name = f"{key}.{value}"
    writer = Serializers(registry, name)

    def build_order(number):
        return Message(0, writer.write_key(key, number), writer.write_value(value, number))

    def run():
        result = cli("run --all")
        assert result.code == 0, result
        return spark.read.format("delta").load(str(tmp_path / "lake/orders/published"))

    create(broker, name)
    produce(broker, name, [build_order(FIRST), build_order(SECOND)])
    decode = ",".join(f"{option}={text}" for option, text in writer.choose_decode(key, value).items())
    result = cli(f"init orders kafka://{broker.address}/{name} --yes {decode and '--decode'} {decode}")
    assert result.code == 0 and "cannot be loaded" not in result.err, result
    published = run()
    assert dict(published.dtypes) == COLUMNS[value]
    if value not in ("json", "debezium"):
        assert published.schema["total"].metadata["comment"] == "With tax"
    columns = ["order_id", "total", "weight", "string(updated_at)"]
    content = (Decimal("9.50"), 2, f"{UPDATED_AT:%Y-%m-%d %H:%M:%S}")
    assert sorted(published.selectExpr(*columns).collect()) == [(FIRST, *content), (SECOND, *content)]

    produce(broker, name, [Message(0, writer.write_key(key, FIRST), None), build_order(EVOLVED)])
    published = run()
    assert dict(published.dtypes) == COLUMNS[value] | {"rate": "decimal(18,2)" if value == "json" else "double"}
    assert sorted(published.selectExpr(*columns, "rate").collect()) == [
        (SECOND, *content, None),
        (EVOLVED, *content, 0.25),
    ]
