"""An accepted hazard covers the offsets at which the run stopped, and not the messages that have arrived since."""

import json
from pathlib import Path

import pytest

from tests.ingest.debezium.streams import START_MS
from tests.printed import run_printed
from tests.properties.incidents.operators import read_rows
from tests.sources.databases.workloads import change
from tests.sources.kafka import topics

pytestmark = [pytest.mark.integration, pytest.mark.long]
WHERE = "where = \"name != 'sold'\""
TOPIC = """[topics.vans]
key = "id BIGINT"
value = "name STRING"
settings = {{"publish.table" = true}}
sources = [{{kafka = "{name}", bootstrap_servers = "{address}", decode = "debezium", {where}}}]
"""
DATABASE = """[databases.depot]
kafka = "{name}"
bootstrap_servers = "{address}"
decode = "debezium"
[databases.depot.tables.vans]
{where}
"""


@pytest.mark.parametrize("section", [TOPIC, DATABASE], ids=["topic", "database"])
def test_an_accept_ends_at_the_recorded_offsets(spark, broker, cli, tmp_path, monkeypatch, section):
    def send(*changes):
        messages = [change("vans", *item).values() for item in changes]
        encoded = [[json.dumps(part).encode() for part in message] for message in messages]
        topics.produce(broker, name, [topics.Message(0, key, value, START_MS) for key, value in encoded])

    def run(code):
        result = cli("run --all")
        assert result.code == code, result.err
        return result.err, {row["id"]: row["name"] for row in read_rows("lake/vans/published")}

    monkeypatch.chdir(tmp_path)
    name = f"depot-{len(section)}.public.vans"
    topics.create(broker, name)
    Path("lakelog.toml").write_text(
        'root = "./lake"\n' + section.format(name=name, address=broker.address, where=WHERE)
    )
    send(("c", 1, "a", 1), ("c", 2, "b", 2))
    assert cli("apply").code == 0
    run(0)
    send(("u", 1, "sold", 3), ("c", 3, "c", 4))
    message, rows = run(2)
    assert "For example: id=1." in message and "Kafka removes the waiting messages" in message
    assert rows == {1: "a", 2: "b"}

    send(("u", 2, "sold", 5), ("c", 4, "d", 6))
    run_printed(cli, message, "--accept")
    message, rows = run(2)
    assert "For example: id=2." in message
    assert rows == {1: "a", 2: "b", 3: "c"}
    run_printed(cli, message, "input.hazards.allowed")
    assert run(0)[1] == {1: "a", 2: "b", 3: "c", 4: "d"}
