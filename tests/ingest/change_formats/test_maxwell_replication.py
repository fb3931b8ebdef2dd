"""Replicate two tables through real MySQL, Maxwell and Kafka, while four connections contend for the same keys."""

import os
import random

import pytest

from lakelog import Lake
from tests.ingest.change_formats.maxwell_server import TABLES, VALUES, Maxwell, MySQL, read_topic, run_workload
from tests.sources.kafka import topics
from tests.sources.kafka.broker import running

pytestmark = pytest.mark.soak

TOPIC = """
[topics.{table}]
key = "id BIGINT"
value = "{value}"
settings = {{"compaction.strategy" = "header", "compaction.strategy.header" = "source.position"}}

[[topics.{table}.sources]]
kafka = "maxwell"
bootstrap_servers = "{address}"
decode = {{value = "maxwell", table = "depot.{table}"}}
"""


def test_latest_tables_equal_mysql(spark, cli, tmp_path, monkeypatch):
    rng = random.Random(int(os.environ.get("LAKELOG_TEST_SEED", "1")))
    monkeypatch.chdir(tmp_path)
    with MySQL() as database, running(tmp_path / "kafka") as broker:
        declared = (TOPIC.format(table=table, value=value, address=broker.address) for table, value in VALUES.items())
        (tmp_path / "lakelog.toml").write_text('root = "./lake"\n' + "".join(declared))
        assert cli("apply").code == 0
        topics.create(broker, "maxwell", 2)
        database.execute(TABLES)
        run_workload(database, rng, 100)
        options = ["--producer=kafka", f"--kafka.bootstrap.servers={broker.address}", "--producer_partition_by=table"]
        options += ["--output_binlog_position=true", "--output_server_id=true", "--output_ddl=true"]

        def replicate_and_compare(mark):
            database.execute("".join(f"REPLACE INTO depot.{name} (id, name) VALUES (-1, '{mark}');" for name in VALUES))
            maxwell.wait_until(
                lambda: sum(mark.encode() in value for _, value, _ in topics.held(broker, "maxwell", 2).values()) >= 2
            )
            result = cli("run --all")
            assert result.code == 0, result.out + result.err
            for table in VALUES:
                expected = database.read_table(table)
                assert len(expected) > 15
                assert read_topic(Lake(spark, str(tmp_path / "lake")).topic(table), table) == expected

        with Maxwell(tmp_path / "maxwell", database, *options) as maxwell:
            for table in VALUES:
                maxwell.bootstrap(table)
            while (
                database.execute("SELECT 1 FROM maxwell.bootstrap WHERE NOT is_complete") and not maxwell.process.poll()
            ):
                run_workload(database, rng, 8)
            replicate_and_compare("first mark")

            # After a kill, Maxwell repeats the changes since its last stored position.
            run_workload(database, rng, 200)
            maxwell.kill()
            database.execute("ALTER TABLE depot.vans ADD INDEX (name); FLUSH BINARY LOGS")
            run_workload(database, rng, 60)
            maxwell.start()
            replicate_and_compare("second mark")
