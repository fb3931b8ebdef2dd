"""Capture one table's changes from Debezium in Avro and in JSON: `python -m tests.sources.kafka.capture_avro`."""

import gzip
import json
import tempfile
import urllib.request
from pathlib import Path

from tests.sources.databases.servers import PostgreSQL
from tests.sources.kafka import topics
from tests.sources.kafka.broker import running
from tests.sources.kafka.servers import Connect, Registry

CAPTURE = Path(__file__).with_name("debezium_avro.json.gz")
SNAPSHOT = r"""
CREATE TABLE items (
    id bigint PRIMARY KEY, name text, stock smallint NOT NULL DEFAULT 0, price numeric(10, 2) DEFAULT 1.5,
    rate numeric, weight double precision, active boolean, image bytea, released date, opens time,
    created timestamp(3), updated timestamp, sold timestamptz, tags text[], code uuid, extra jsonb
);
CREATE PUBLICATION dbz_publication FOR ALL TABLES;
INSERT INTO items VALUES (
    1, 'bolt "é"', -3, -26588.24, 0.00125, 'Infinity', true, '\x00ff', '1969-12-31', '08:30:00.5',
    '2024-02-29 01:02:03.004', '2024-02-29 01:02:03.000004', '2024-02-29 01:02:03+02', '{a,NULL}',
    '123e4567-e89b-12d3-a456-426614174000', '{"a": 1}'
);
"""
CHANGES = """
INSERT INTO items (id, name) VALUES (2, 'nut'), (3, 'pin');
DELETE FROM items WHERE id = 2;
ALTER TABLE items ADD COLUMN color text;
UPDATE items SET color = 'red', price = 9.99 WHERE id = 3;
"""


def capture(folder):
    with PostgreSQL() as database, Registry(folder / "registry") as registry, running(folder / "kafka") as broker:
        database.execute(SNAPSHOT)
        converters = {"json": {}, "avro": registry.build_converter_settings()}
        connectors = [
            {
                "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
                "plugin.name": "pgoutput",
                **dict.fromkeys(["name", "topic.prefix", "slot.name"], name),
                **database.connector_settings,
                **settings,
            }
            for name, settings in converters.items()
        ]

        def read(name):
            return [message for _, message in sorted(topics.held(broker, f"{name}.public.items").items())]

        for name in converters:
            topics.create(broker, f"{name}.public.items")
        registry.wait_until(registry.is_listening)
        with Connect(folder / "connect", broker, connectors) as connect:
            connect.wait_until(lambda: all(map(read, converters)))
            database.execute(CHANGES)
            connect.wait_until(lambda: all(len(read(name)) == 6 for name in converters))
        avro = [message[:2] for message in read("avro")]
        schema_ids = sorted({int.from_bytes(data[1:5], "big") for message in avro for data in message if data})
        return {
            "avro": [[data and data.hex() for data in message] for message in avro],
            "json": [[data and data.decode() for data in message[:2]] for message in read("json")],
            "registry": {
                path: json.load(urllib.request.urlopen(registry.url + path))
                for path in (f"/schemas/ids/{schema_id}" for schema_id in schema_ids)
            },
        }


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        CAPTURE.write_bytes(gzip.compress(json.dumps(capture(Path(temporary))).encode(), mtime=0))
