"""A salvage meets the requirements that Delta's protocol has for writers, or it leaves the table as it is."""

from __future__ import annotations

import datetime
import json
import os
from decimal import Decimal
from pathlib import Path

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake
from pyarrow import parquet

from lakelog import Conflict, Damaged
from lakelog.model.names import TableRef
from lakelog.storage.salvage import statistics
from lakelog.storage.salvage.fsck import salvage_table
from lakelog.storage.salvage.survey import survey_table
from tests.administrator import list_data_files
from tests.recovery.repair.damages import cut, cut_commit, find_data_file, find_newest

YEAR_9000 = 221_845_392_000_000
VECTOR = {"storageType": "i", "pathOrInlineDv": "abcde", "sizeInBytes": 4, "cardinality": 1}
STRUCT_ONLY = {"delta.checkpoint.writeStatsAsJson": "false", "delta.checkpoint.writeStatsAsStruct": "true"}


def describe_columns(**types) -> str:
    fields = [{"name": name, "type": kind, "nullable": True, "metadata": {}} for name, kind in types.items()]
    return json.dumps({"type": "struct", "fields": fields})


class Log:
    """A table whose commits the test writes line by line, as another engine would."""

    def __init__(self, folder: Path, features=(), properties=None, **protocol) -> None:
        self.folder = folder
        self.table = TableRef(str(folder))
        self.version = -1
        (folder / "_delta_log").mkdir()
        self.protocol = {"minReaderVersion": 1, "minWriterVersion": 7, "writerFeatures": list(features), **protocol}
        self.metadata = {
            "id": "1",
            "format": {"provider": "parquet", "options": {}},
            "schemaString": describe_columns(n="long"),
            "partitionColumns": [],
            "configuration": properties or {},
        }
        self.commit({"protocol": self.protocol}, {"metaData": self.metadata}, self.add("a"))

    def add(self, name: str, **fields) -> dict:
        (self.folder / name).write_bytes(b"rows")
        file = {"path": name, "partitionValues": {}, "size": 4, "modificationTime": 1, "dataChange": True}
        return {"add": {**file, "stats": '{"numRecords":10}', **fields}}

    def locate(self, suffix: str, version: int | None = None) -> Path:
        return self.folder / "_delta_log" / f"{self.version if version is None else version:020}.{suffix}"

    def commit(self, *actions: dict) -> Path:
        self.version += 1
        self.locate("json").write_text("".join(json.dumps(action) + "\n" for action in actions))
        return self.locate("json")

    def write_checksum(self, **fields) -> None:
        self.locate("crc").write_text(json.dumps({"metadata": self.metadata, "protocol": self.protocol, **fields}))

    def salvage(self) -> list[dict]:
        salvage_table(None, survey_table(None, self.table))
        commit = find_newest(self.folder, "*.json")
        self.version = int(commit.stem)
        return list(map(json.loads, commit.read_text().splitlines()))

    def read_checkpoint(self, kind: str) -> list[dict]:
        return parquet.read_table(self.locate("checkpoint.parquet"))[kind].drop_null().to_pylist()

    def require_declined(self, reason: str) -> None:
        before = sorted(self.folder.rglob("*"))
        with pytest.raises(Damaged, match=reason):
            self.salvage()
        assert sorted(self.folder.rglob("*")) == before


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"features": ["appendOnly", "future"]}, "a is missing.*the table feature future.*DROP FEATURE"),
        ({"minWriterVersion": 8}, "writer version 8"),
        ({"features": ["appendOnly"], "properties": {"delta.appendOnly": "true"}}, "UNSET TBLPROPERTIES"),
    ],
)
def test_table_that_forbids_the_commit_is_reported_and_left_alone(tmp_path, options, reason):
    log = Log(tmp_path, **options)
    (tmp_path / "a").unlink()
    log.require_declined(reason)


@pytest.mark.parametrize(
    "protocol",
    [
        {"minReaderVersion": 4},
        {"minReaderVersion": 3, "readerFeatures": ["future"], "features": ["future"]},
        {"minReaderVersion": 3, "readerFeatures": ["v2Checkpoint"], "features": ["v2Checkpoint"]},
        {"features": ["coordinatedCommits-preview"]},
    ],
)
def test_table_with_an_unknown_state_is_left_to_spark(tmp_path, protocol):
    assert survey_table(None, Log(tmp_path, **protocol).table) is None


@pytest.mark.parametrize("fields", [{"deletionVector": VECTOR}, {"partitionValues": {"n": "1"}}])
def test_files_that_need_a_lost_definition_are_not_committed(tmp_path, fields):
    log = Log(tmp_path)
    log.commit().unlink()
    log.commit(log.add("b", **fields))
    log.require_declined("a lost commit changed its partitions or its protocol")


@pytest.mark.parametrize(("damage", "later"), [("data", 1), ("cut", 1), ("checksum", 1), ("nothing left", 2)])
def test_in_commit_timestamp_follows_that_of_a_writer_whose_clock_is_ahead(tmp_path, damage, later):
    log = Log(tmp_path, ["inCommitTimestamp"], {"delta.enableInCommitTimestamps": "true"})
    commit = log.commit({"commitInfo": {"inCommitTimestamp": YEAR_9000}}, log.add("b"))
    if damage == "data":
        (tmp_path / "b").unlink()
    elif damage == "cut":
        cut(commit)
    elif damage == "checksum":
        log.write_checksum(inCommitTimestampOpt=YEAR_9000)
        commit.unlink()
    else:
        log.commit()
    assert log.salvage()[0]["commitInfo"]["inCommitTimestamp"] == YEAR_9000 + later


def test_remove_repeats_the_file_and_an_intact_log_gets_no_checkpoint(tmp_path):
    log = Log(tmp_path, ["rowTracking", "domainMetadata", "deletionVectors"])
    fields = {"baseRowId": 10, "defaultRowCommitVersion": 1, "tags": {"a": "b"}, "deletionVector": VECTOR}
    mark = {"domain": "delta.rowTracking", "configuration": '{"rowIdHighWaterMark":19}', "removed": False}
    log.commit(log.add("b", **fields), {"domainMetadata": mark})
    (tmp_path / "b").unlink()
    info, remove = log.salvage()
    assert info["commitInfo"]["tags"] == {"delta.rowTracking.preserved": "true"}
    assert remove["remove"].pop("deletionTimestamp") == info["commitInfo"]["timestamp"]
    described = {"path": "b", "partitionValues": {}, "size": 4, "extendedFileMetadata": True, "dataChange": True}
    assert remove["remove"] == described | fields
    assert not log.locate("checkpoint.parquet").exists()


def test_checksum_supplies_transactions_domains_tombstones_and_row_ids(tmp_path):
    log = Log(tmp_path, ["rowTracking", "domainMetadata"])
    domains = [{"domain": name, "configuration": "{}", "removed": False} for name in ("dropped", "kept")]
    log.commit({"txn": {"appId": "job", "version": 1}}, *({"domainMetadata": domain} for domain in domains))
    log.commit().unlink()
    log.write_checksum(
        allFiles=[log.add("b", baseRowId=20)["add"]],
        setTransactions=[{"appId": "job", "version": 2}],
        domainMetadata=domains[1:],
    )
    log.salvage()
    assert [txn["version"] for txn in log.read_checkpoint("txn")] == [2]
    stored = {domain["domain"]: json.loads(domain["configuration"]) for domain in log.read_checkpoint("domainMetadata")}
    assert stored == {"kept": {}, "delta.rowTracking": {"rowIdHighWaterMark": 29}}
    assert [[file["path"] for file in log.read_checkpoint(kind)] for kind in ("add", "remove")] == [["b"], ["a"]]


def test_remove_of_another_deletion_vector_keeps_the_file(tmp_path):
    log = Log(tmp_path, ["deletionVectors"])
    log.commit({"remove": {"path": "a", "deletionVector": VECTOR, "dataChange": False}})
    assert list(survey_table(None, log.table).live) == ["a"]


def test_deletion_vector_without_its_checksum_is_corrupt(tmp_path):
    log = Log(tmp_path, ["deletionVectors"])
    vector = {"storageType": "u", "pathOrInlineDv": "0" * 20, "offset": 1, "sizeInBytes": 30, "cardinality": 1}
    log.commit(log.add("b", deletionVector=vector))
    file = tmp_path / "deletion_vector_00000000-0000-0000-0000-000000000000.bin"
    for size, problems in ((39, []), (38, [f"{file.name} is corrupt"])):
        file.write_bytes(bytes(size))
        assert survey_table(None, log.table).problems == problems


@pytest.mark.parametrize("trace", ["_last_checkpoint", f"{1:020}.{3:020}.compacted.json"])
def test_version_of_a_lost_commit_is_not_used_again(tmp_path, trace):
    log = Log(tmp_path)
    (tmp_path / "_delta_log" / trace).write_text('{"version":3}')
    assert survey_table(None, log.table).has_lost_commits
    salvage_table(None, survey_table(None, log.table))
    assert log.locate("json", 4).exists() and not log.locate("json", 1).exists()


@pytest.mark.parametrize(("boundary", "is_kept"), [(1, False), (2, True)])
def test_protected_checkpoint_is_not_deleted(tmp_path, boundary, is_kept):
    log = Log(tmp_path, ["checkpointProtection"], {"delta.requireCheckpointProtectionBeforeVersion": str(boundary)})
    log.commit(log.add("b"))
    log.locate("checkpoint.parquet").write_bytes(b"PAR1")
    log.salvage()
    assert (log.locate("checkpoint.parquet", 1).exists(), survey_table(None, log.table).problems) == (is_kept, [])


def test_commit_of_a_writer_without_the_lock_is_not_overwritten(tmp_path, monkeypatch):
    log = Log(tmp_path)
    (tmp_path / "a").unlink()
    monkeypatch.setattr(os, "fsync", lambda descriptor: log.commit(log.add("b")))
    with pytest.raises(Conflict):
        log.salvage()
    assert list(survey_table(None, log.table).live) == ["b"]
    assert list(tmp_path.rglob("*.tmp")) == []


@pytest.mark.parametrize(
    ("properties", "columns"),
    [
        ({}, {"stats"}),
        (STRUCT_ONLY, {"stats_parsed", "partitionValues_parsed"}),
        ({"delta.checkpoint.writeStatsAsStruct": "true"}, {"stats", "stats_parsed", "partitionValues_parsed"}),
    ],
)
def test_checkpoint_keeps_the_statistics_in_the_forms_that_the_table_asks_for(tmp_path, properties, columns):
    at = datetime.datetime(2026, 5, 6, 10, 0, 0, 123000, tzinfo=datetime.UTC)
    row = {"n": 1, "price": Decimal("12.50"), "box": {"name": 'a"ä', "at": at}, "tags": ["x"], "day": at.date()}
    for _ in range(3):
        rows = pyarrow.Table.from_pylist([row])
        write_deltalake(tmp_path, rows, mode="append", partition_by="day", configuration=properties)
        if DeltaTable(tmp_path).version() == 1:
            DeltaTable(tmp_path).create_checkpoint()
            before = pyarrow.table(DeltaTable(tmp_path).get_add_actions(flatten=True)).sort_by("path").to_pylist()
    cut_commit(tmp_path)
    salvage_table(None, survey_table(None, TableRef(str(tmp_path))))
    after = pyarrow.table(DeltaTable(tmp_path).get_add_actions(flatten=True)).sort_by("path").to_pylist()
    assert after == before and (after[0]["max.box.at"], after[0]["min.price"]) == (at, row["price"])
    stored = parquet.read_schema(find_newest(tmp_path, "*.checkpoint.parquet")).field("add").type
    assert {field.name for field in stored if "stats" in field.name or "parsed" in field.name} == columns


def test_only_the_bounds_that_cannot_be_converted_are_left_out():
    metadata = {"schemaString": describe_columns(d="date", f="double", p="decimal(38,2)", v="variant")}
    exact = '{"numRecords":1,"maxValues":{"d":"0001-01-01","f":0.1,"p":123456789012345678901234567890123456.78}}'
    odd = '{"numRecords":2,"maxValues":{"d":"+10000-01-01","f":"NaN","v":"0S&u5","dropped":1}}'
    parsed = statistics.parse_statistics([exact, odd, None], metadata)
    assert statistics.format_statistics(parsed, metadata) == [exact, '{"numRecords":2}', None]
    unexpected = pyarrow.array([{"numRecords": 2, "maxValues": {"d": "soon", "f": [1.0]}}])
    assert statistics.format_statistics(unexpected, metadata) == ['{"numRecords":2}']


@pytest.mark.parametrize("properties", [{}, STRUCT_ONLY])
def test_file_without_statistics_passes_through_a_checkpoint(tmp_path, properties):
    log = Log(tmp_path, properties=properties)
    log.commit(log.add("b", stats=None))
    log.commit()
    log.salvage()
    survey = survey_table(None, log.table)
    assert {name: file.get("stats") for name, file in survey.live.items()} == {"a": '{"numRecords":10}', "b": None}


def test_change_feed_has_no_deletes_for_rows_that_are_inserted_again(tmp_path):
    for number in range(2):
        rows = pyarrow.table({"n": [number], "part": ["a"]})
        properties = {"delta.enableChangeDataFeed": "true"}
        write_deltalake(tmp_path, rows, mode="append", partition_by="part", configuration=properties)
    find_data_file(tmp_path).unlink()
    salvage_table(None, survey_table(None, TableRef(str(tmp_path))), will_refill=True)
    changes = pyarrow.table(DeltaTable(tmp_path).load_cdf(starting_version=1).read_all()).to_pylist()
    assert [(change["n"], change["_change_type"]) for change in changes] == [(1, "insert")]


@pytest.mark.long
def test_spark_gets_its_statistics_back_and_commits_after_a_salvage(spark, tmp_path):
    name = f"delta.`{tmp_path}`"
    properties = STRUCT_ONLY | {
        "delta.checkpointInterval": "2",
        "delta.columnMapping.mode": "name",
        "delta.enableDeletionVectors": "true",
        "delta.enableRowTracking": "true",
        "delta.enableInCommitTimestamps": "true",
    }
    rows = (
        "SELECT /*+ COALESCE(1) */ id, tinyint(id) b, float(id / 10) f, decimal(id) / 3 p,"
        " named_struct('s', 'ä', 'a', array(1)) box,"
        " DATE '0001-01-01' d, TIMESTAMP '9999-12-31 01:02:03.456Z' t, TIMESTAMP_NTZ '2026-05-06 10:00:00' n,"
        " TIMESTAMP '2026-05-06 00:00:00Z' part FROM range(3)"
    )
    listed = ", ".join(f"'{key}' = '{value}'" for key, value in properties.items())
    spark.sql(f"CREATE TABLE {name} USING delta PARTITIONED BY (part) TBLPROPERTIES ({listed}) AS {rows}")
    spark.sql(f"INSERT INTO {name} {rows}")
    spark.sql(f"DELETE FROM {name} WHERE id = 1")

    def read_files(version: int) -> list[str]:
        checkpoint = spark.read.parquet(f"{tmp_path}/_delta_log/{version:020}.checkpoint.parquet")
        fields = "add.path, add.stats_parsed, add.partitionValues_parsed, add.deletionVector.cardinality, add.baseRowId"
        return sorted(row[0] for row in checkpoint.selectExpr(f"to_json(struct({fields}))").collect() if row[0] != "{}")

    before = read_files(2)
    spark.sql(f"ALTER TABLE {name} SET TBLPROPERTIES (team = 'sales')")
    cut_commit(tmp_path)
    salvage_table(spark, survey_table(spark, TableRef(str(tmp_path))))
    for team in ("stock", "billing"):
        spark.sql(f"ALTER TABLE {name} SET TBLPROPERTIES (team = '{team}')")
    assert read_files(6) == before and len(before) == 2 and "9999-12-31" in before[0]
    assert sorted(row.id for row in spark.sql(f"SELECT id FROM {name} WHERE t > '9999-01-01'").collect()) == [
        0,
        0,
        2,
        2,
    ]


@pytest.mark.long
@pytest.mark.parametrize("mapping", ["none", "id"])
def test_spark_reads_the_empty_change_file_of_a_table_with_required_columns(spark, tmp_path, mapping):
    name = f"delta.`{tmp_path}`"
    types = (
        "INT",
        "DECIMAL(5,2)",
        "STRUCT<a: TIMESTAMP NOT NULL>",
        "ARRAY<STRUCT<a: INT>>",
        "MAP<INT, INT>",
        "VARIANT",
    )
    columns = ", ".join(f"c{number} {kind} NOT NULL" for number, kind in enumerate(types))
    spark.sql(
        f"CREATE TABLE {name} ({columns}) USING delta PARTITIONED BY (c0)"
        f" TBLPROPERTIES ('delta.enableChangeDataFeed' = 'true', 'delta.columnMapping.mode' = '{mapping}')"
    )
    insert = f"INSERT INTO {name} SELECT 1, 2, struct(now()), array(struct(1)), map(1, 1), parse_json('1')"
    spark.sql(insert)
    table = TableRef(str(tmp_path))
    list_data_files(spark, table).pop().unlink()
    salvage_table(spark, survey_table(spark, table), will_refill=True)
    spark.sql(insert)
    feed = spark.read.format("delta").options(readChangeFeed=True, startingVersion=2).load(table.path)
    assert [(row.c0, row["_change_type"]) for row in feed.collect()] == [(1, "insert")]
