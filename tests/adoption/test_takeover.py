"""What the old job has applied changes no adopted row, and what it has not applied is not skipped."""

import ast
import json
import re
import uuid
from unittest.mock import patch

import pytest

from lakelog import InvalidConfig, InvalidRequest, Lake, LakelogError, LakelogWarning
from lakelog.api.binding.access import get_context
from lakelog.sources.adoption import applied_events
from tests.sources.kafka import topics as kafka
from tests.sources.kafka.broker import running

COLUMNS = ("id", "qty", "rev", "op")
# Order 2 is deleted, and order 3 has a late update. Order 5 was corrected by hand, and the events of order 9 are gone.
APPLIED = [
    [(1, 10, 1, "I"), (2, 20, 1, "I"), (3, 32, 2, "U"), (4, 40, 1, "I"), (5, 50, 1, "I")],
    [(2, None, 3, "D"), (3, 31, 1, "I"), (1, 11, 2, "U"), (6, 60, 1, "I")],
]
ROWS = [(1, 11, 2), (3, 32, 2), (4, 40, 1), (5, 55, 1), (6, 60, 1), (9, 90, 4)]
PENDING = [(1, 12, 3, "U"), (4, None, 2, "D"), (7, 70, 1, "I"), (2, 22, 2, "U"), (3, 31, 1, "I")]
EXPECTED = {1: (12, "old"), 3: (32, "old"), 5: (55, "old"), 6: (60, "old"), 7: (70, None), 9: (90, "old")}


class Table:
    position = {"starting_version": 2}

    def __init__(self, spark, name):
        self.spark, self.name = spark, name
        self.settings = {"table": name.removeprefix("delta.").strip("`"), "removed_rows": "ignore"}

    def send(self, events):
        rows = self.spark.createDataFrame(events, "id INT, qty INT, rev INT, op STRING").coalesce(1)
        writer, location = rows.write.format("delta").mode("append"), self.settings["table"]
        (writer.save if "/" in location else writer.saveAsTable)(location)


class Folder:
    position = {"starting_after": "2.json"}

    def __init__(self, path):
        self.path, self.settings = path, {"directory": str(path)}
        path.mkdir()

    def send(self, events):
        number = len(list(self.path.iterdir())) + 1
        (self.path / f"{number}.json").write_text("".join(f"{encode(event)}\n" for event in events))


class Kafka:
    position = {"starting_offsets": {0: 4, 1: 5}}

    def __init__(self, broker):
        self.broker, self.name = broker, uuid.uuid4().hex
        self.settings = {"kafka": self.name, "bootstrap_servers": broker.address, "decode": {"value": "json"}}
        kafka.create(broker, self.name, 2)

    def send(self, events):
        messages = [kafka.Message(event[0] % 2, str(event[0]).encode(), encode(event).encode()) for event in events]
        kafka.produce(self.broker, self.name, messages)


def encode(event):
    return json.dumps(dict(zip(COLUMNS, event, strict=True)))


class Shop:
    """A source with the applied events, and the table that the old job has made of them."""

    def __init__(self, lake, source, table):
        self.lake, self.source, self.table = lake, source, table
        self.sql_name = f"delta.`{table}`" if "/" in table else table
        for events in APPLIED:
            source.send(events)

    def create_table(self, rows=ROWS, columns="id, qty, rev"):
        self.lake.spark.sql(
            f"CREATE TABLE {self.sql_name} USING delta AS SELECT /*+ COALESCE(1) */ {columns}, 'old' AS created"
            f" FROM VALUES {', '.join(map(str, rows))} AS t(id, qty, rev)"
        )

    def adopt(self, order_by="rev"):
        # New rows are to have no ``created``, and order 5 is known to differ from its events.
        settings = {"keep.columns": "created", "input.hazards.allowed": "differs_from_table"}
        self.lake.adopt("orders", self.table, key_columns="id", order_by=order_by, settings=settings)
        return self.lake.topic("orders")

    def run(self, **settings):
        source = {**self.source.settings, "delete_when": "op = 'D'", **settings}
        (report,) = self.lake.run({"topics": {"orders": {"sources": [source]}}})
        return json.dumps(report.to_dict())

    def ask(self, reason, **settings):
        """Expect a run to stop. Return the settings that it proposes if everything, and if nothing, was applied."""
        before = self.read()
        with pytest.raises(LakelogError, match=reason) as caught:
            self.run(**settings)
        assert (caught.value.name, self.read()) == ("POSITION_UNKNOWN", before)
        proposals = re.findall(r"`(starting_\w+) ?= ?([^`]*)`", str(caught.value))
        return [{name: ast.literal_eval(text)} for name, text in proposals]

    def read(self):
        return {row.id: (row.qty, row.created) for row in self.lake.spark.table(self.sql_name).collect()}


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with running(tmp_path_factory.mktemp("kafka") / "broker") as server:
        yield server


@pytest.fixture
def shop(request, lake, spark, clock, tmp_path):
    if request.param == "catalog":
        schema = f"shop_{uuid.uuid4().hex[:8]}"
        spark.sql(f"CREATE SCHEMA {schema}")
        return Shop(Lake(spark, schema, clock=clock), Table(spark, f"{schema}.events"), f"{schema}.production")
    create_source = {
        "table": lambda: Table(spark, f"delta.`{tmp_path}/bronze`"),
        "folder": lambda: Folder(tmp_path / "in"),
        "kafka": lambda: Kafka(request.getfixturevalue("broker")),
    }
    return Shop(lake, create_source[request.param](), str(tmp_path / "orders"))


def with_sources(*kinds):
    needs = {"kafka": [pytest.mark.integration]}
    cases = [pytest.param(kind, marks=[pytest.mark.long, *needs.get(kind, [])]) for kind in kinds]
    return pytest.mark.parametrize("shop", cases, indirect=True)


@with_sources("folder", "kafka", "catalog", "table")
def test_stored_versions_tell_the_position(shop):
    shop.create_table()
    shop.source.send(PENDING)
    if "/" not in shop.table:
        # This mixes the applied and the pending events in one file.
        shop.lake.spark.sql(f"OPTIMIZE {shop.source.name}")
    shop.adopt()
    report = shop.run()
    assert shop.read() == EXPECTED
    assert "The source lacks created" in report
    assert "NULL replaces" not in report and "deleted before the adoption" not in report


@with_sources("folder")
def test_a_column_that_only_the_old_job_filled_stops_the_takeover(shop):
    shop.create_table([(5, 50, 1) if row[0] == 5 else row for row in ROWS])
    shop.source.send(PENDING)
    before = shop.read()
    options = {"source": shop.source.path, "key_columns": "id", "order_by": "rev", "delete_when": "op = 'D'"}
    with pytest.raises(LakelogError, match="lacks created, for which every row.*accept_differences") as stop:
        shop.lake.adopt("orders", shop.table, **options)
    assert (stop.value.name, shop.read()) == ("SOURCE_DIFFERS", before)

    shop.lake.adopt("orders", shop.table, key_columns="id", order_by="rev")
    with pytest.raises(InvalidRequest, match="lacks created, for which every row") as stop:
        shop.run()
    assert shop.read() == before
    eval(re.search(r"lake\.topic.*?}\)", str(stop.value))[0], {"lake": shop.lake})
    shop.run()
    assert shop.read() == EXPECTED | {5: (50, "old")}


@with_sources("folder", "catalog")
def test_empty_table_gets_every_event(shop):
    shop.lake.spark.sql(f"CREATE TABLE {shop.sql_name} (id INT, qty INT, rev INT, created STRING) USING delta")
    shop.adopt()
    report = shop.run()
    assert shop.read() == {1: (11, None), 3: (32, None), 4: (40, None), 5: (50, None), 6: (60, None)}
    assert "deleted before the adoption" not in report
    shop.source.send(PENDING)
    shop.run()
    assert shop.read() == {1: (12, None), 3: (32, None), 5: (50, None), 6: (60, None), 7: (70, None)}


@with_sources("table")
def test_a_metadata_column_of_the_source_does_not_hide_the_times_of_its_files(shop):
    shop.create_table()
    shop.lake.spark.sql(f"ALTER TABLE {shop.source.name} ADD COLUMN _metadata STRUCT<file_name: STRING>")
    shop.source.send(PENDING)
    shop.adopt()
    shop.run(select="id, qty, rev")
    assert shop.read() == EXPECTED


@with_sources("table", "kafka", "catalog", "folder")
def test_applied_events_supply_the_versions_that_the_table_lacks(shop):
    shop.create_table(columns="id, qty")
    with pytest.raises(InvalidRequest, match="add its type"):
        shop.adopt("rev")
    shop.adopt("rev INT")
    everything, _ = shop.ask("the table does not store rev")
    assert everything == shop.source.position
    shop.source.send(PENDING)
    assert "no longer has an event for 1 adopted row" in shop.run(**everything)
    assert shop.read() == EXPECTED
    assert shop.lake.spark.table(shop.sql_name).columns == ["id", "qty", "created"]


@with_sources("table", "folder")
def test_mistakes_of_the_old_job_need_a_position_and_stay(shop):
    # Order 2 has returned after its delete, and order 4 was deleted by hand.
    shop.create_table([(2, 20, 1), *(row for row in ROWS if row[0] != 4)])
    shop.adopt()
    before = shop.read()
    everything, _ = shop.ask("reflects some events, but not others")
    assert "For 2 keys, the table does not reflect" in shop.run(**everything)
    assert shop.read() == before


@with_sources("table")
def test_versions_rewrite_no_file_and_return_after_a_restore(shop):
    shop.create_table(columns="id, qty")
    topic = shop.adopt("rev INT")
    topic.snapshot("adopted")
    files = shop.lake.spark.table(shop.sql_name).inputFiles()
    shop.run(**shop.source.position)
    assert shop.lake.spark.table(shop.sql_name).inputFiles() == files
    assert Lake(shop.lake.root).topic("orders").status().published.state == "current"
    topic.resume(accept=topic.restore("adopted", publish=True).accept)
    shop.source.send(PENDING)
    shop.run(**shop.source.position)
    assert shop.read() == EXPECTED
    assert not topic.verify().problems


@with_sources("folder")
def test_a_repeated_adoption_reads_the_rows_that_the_old_job_has_written_meanwhile(shop):
    spark = shop.lake.spark
    spark.sql(f"CREATE TABLE {shop.sql_name} (id INT, qty INT, created STRING NOT NULL) USING delta")
    spark.sql(f"INSERT INTO {shop.sql_name} VALUES (1, 10, 'old'), (2, 20, 'old')")
    options = {"source": shop.source.path, "key_columns": "id", "order_by": "rev", "delete_when": "op = 'D'"}
    with pytest.raises(InvalidRequest, match="lacks created, which is NOT NULL"):
        shop.lake.adopt("orders", shop.table, **options)
    with patch("lakelog.adoption.adoption.take_over", side_effect=SystemExit), pytest.raises(SystemExit):
        shop.lake.adopt("orders", shop.table, **options)
    rows = ", ".join(str((key, qty, "old")) for key, qty, _ in ROWS)
    spark.sql(f"INSERT OVERWRITE {shop.sql_name} VALUES {rows}")
    options |= {"select": "*, 'new' AS created", "insert_only": "created", **shop.source.position}
    # Nothing tells the edit of order 5 from a wrong `select`.
    with pytest.warns(LakelogWarning, match=r"differs from the table in qty \(1\)"):
        adopted = shop.lake.adopt("orders", shop.table, **options, accept_differences=True)
    shop.source.send(PENDING)
    shop.lake.run(adopted.configuration)
    assert shop.read() == {**EXPECTED, 7: (70, "new")}


@with_sources("folder")
def test_without_an_ordering_column_the_position_is_stated(shop):
    shop.create_table()
    shop.adopt(None)
    assert shop.ask("no ordering column") == [{"starting_after": "2.json"}, {"starting_after": ""}]
    with pytest.raises(InvalidConfig, match="no such file to load. Did you mean 2.json"):
        shop.run(starting_after="2.jsn")
    shop.source.send(PENDING[:3])
    shop.run(starting_after="2.json")
    assert shop.read() == EXPECTED


@with_sources("table")
def test_without_an_ordering_column_optimize_hides_no_change(shop):
    shop.create_table([(3, 31, 1), (5, 50, 1), *(row for row in ROWS if row[0] not in (3, 5))])
    shop.source.send(PENDING[:2])
    shop.lake.spark.sql(f"OPTIMIZE {shop.source.name}")
    shop.adopt(None)
    shop.ask("none of them equals its row", select="id, -qty AS qty, rev")
    shop.run()
    assert {key: qty for key, (qty, _) in shop.read().items()} == {1: 12, 3: 31, 5: 50, 6: 60, 9: 90}


@with_sources("folder")
def test_a_file_that_the_old_job_has_applied_in_part_is_loaded(shop):
    shop.source.send([*PENDING, (8, 80, 1, "I")])
    shop.create_table([*ROWS, (8, 80, 1)])
    shop.adopt()
    shop.run()
    assert shop.read() == {**EXPECTED, 8: (80, "old")}


@with_sources("folder")
def test_events_without_a_newer_version_are_not_skipped(shop):
    shop.create_table()
    shop.adopt()
    shop.source.send([(6, 61, 1, "U")])
    shop.ask("the same version as its row")
    (shop.source.path / "3.json").write_text(encode((6, "many", 2, "U")))
    with pytest.raises(LakelogError, match="3.json") as caught:
        shop.run()
    assert caught.value.name == "INVALID_RECORD"


@pytest.mark.long
def test_kafka_tombstones_supply_no_version_and_count_in_any_partition(lake, spark):
    log = get_context(lake.create_topic("t", key="INT", value="rev INT", order_by="rev")).log
    # The tombstone of key 1 is the first message of a new partition. Key 2 was created again at a lower version.
    events = spark.sql(
        "SELECT *, version IS NULL AS tombstone, true AS is_valid, bigint(NULL) AS digest FROM VALUES"
        " (0, 5, 1, 3), (1, 0, 1, NULL), (0, 6, 2, 9), (0, 7, 2, NULL), (0, 8, 2, 1)"
        " AS t(source_partition, place, key, version)"
    )
    rows = spark.sql(
        "SELECT 1 AS key, struct(3 AS rev) AS value, 3 AS version, false AS tombstone,"
        " CAST(NULL AS ARRAY<STRUCT<key: STRING, value: BINARY>>) AS headers"
    )
    evidence = applied_events.collect_evidence(log, events, rows)
    assert {partition: found.first_change for partition, found in evidence.items()} == {0: 8, 1: 0}
    baseline = applied_events.build_baseline(log, events, rows)
    assert baseline.records.select("key", "value.rev", "tombstone").collect() == [(2, 1, True)]
