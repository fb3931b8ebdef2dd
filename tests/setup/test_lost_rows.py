"""Which rows and loads a Delta table or a Kafka topic can no longer deliver."""

import json
import re
from types import SimpleNamespace

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog.api.binding.access import get_context
from lakelog.api.operations.recovery.expired_input import check_removals
from lakelog.backfill.lost_rows import Gap, select_lost_rows
from lakelog.latest.fresh import read_fresh_rows, read_topic_state
from lakelog.log.stored_rows import LedgerRow
from lakelog.model.results import RemovedInput
from lakelog.recovery.restore.removed_inputs import Removal
from lakelog.sources.kafka import remainder
from lakelog.sources.kafka.source import KafkaSource
from lakelog.sources.table import TableSource
from tests.sources.databases.replicas import run, run_json


@pytest.mark.long
def test_vacuumed_versions_of_a_shared_table_are_counted(spark, cli, tmp_path, monkeypatch):
    def append(key, rev, entity="order"):
        row = {"id": [key], "rev": pyarrow.array([rev], "int64"), "entity": [entity]}
        write_deltalake("bronze", pyarrow.table(row), mode="append")

    monkeypatch.chdir(tmp_path)
    init = (
        "init orders ./bronze --key-columns id --order-by rev --delete-when none --yes --where \"entity = 'order'\""
        " --source-option removed_rows=ignore --source-option starting_version=0"
        " --set input.hazards.allowed=skipped_update,empty_order"
    )
    append(1, 1)
    run(cli, init)
    run(cli, "run --all")
    append(2, 1)
    append(3, 1)
    run(cli, "run --all")
    preview = run_json(cli, "restore orders --to 1 --dry-run")
    assert [item["name"] for item in preview["reloading"]] == ["version 1", "version 2"]
    (revert,) = preview["keep_out"]
    assert revert.endswith("bronze@v1")

    # Neither another entity's row nor a row without a version stands in for a trimmed one.
    DeltaTable("bronze").delete("id < 3")
    DeltaTable("bronze").vacuum(0, dry_run=False, enforce_retention_duration=False)
    append(1, 2, "customer")
    append(2, None)
    stopped = run(cli, "backfill orders --dry-run --json", code=4)
    assert json.loads(stopped.out)["error"] == "SOURCE_EXPIRED"
    assert "may no longer have all versions from 0 on" in stopped.err

    file = tmp_path / "lakelog.toml"
    file.write_text(re.sub(r",? ?starting_version = 0", "", file.read_text()))
    assert run_json(cli, "backfill orders --dry-run")["kept"] == 2


def test_restore_names_an_undeclared_source_as_unchecked():
    def remove(source, position):
        entry = LedgerRow(16, 0, 0, source, 0, {"source": source, "more": position})
        return Removal(RemovedInput("input", source, source, 1), is_lost=False, entry=entry)

    removals = [
        remove("kafka orders", {"to": {"0": 5}}),
        remove("jdbc shop", {"layout": []}),
        remove("directory in", {}),
    ]
    assert check_removals(None, removals, sources=[]) == (removals, ["kafka orders"])


@pytest.mark.parametrize(
    ("first", "end", "is_lost"),
    [(0, 5, True), (4, 7, True), (5, 9, False), (7, 10, True)],
    ids=["expired", "partly expired", "on the broker", "beyond its end"],
)
def test_restore_counts_a_kafka_load_as_lost_unless_the_broker_has_all_of_it(monkeypatch, first, end, is_lost):
    client = SimpleNamespace(fetch_offsets=lambda topic, earliest=False: {0: 0, 1: 5 if earliest else 9})
    monkeypatch.setattr(remainder, "find_client", lambda source: client)
    source = KafkaSource("orders", "127.0.0.1:9092")
    content = {"source": source.identity, "name": f"0:0,1:{first}", "more": {"to": {"0": 0, "1": end}}}
    entry = LedgerRow(16, 0, 0, "batch", 0, content)
    assert source.select_expired(None, [entry]) == ([entry] if is_lost else [])


def test_older_change_in_the_source_does_not_stand_in_for_a_row(spark, lake, tmp_path):
    topic = lake.create_topic("orders", key="id INT", value="rev INT", order_by="rev")
    topic.append([{"id": key, "rev": 2} for key in (1, 2, 3, 4)])
    write_deltalake(tmp_path / "events", pyarrow.table({"id": [1, 2, 3], "rev": [1, 2, 3]}))
    source = TableSource(str(tmp_path / "events"))
    remainders = [(source, source.find_remainder(get_context(topic)))]
    rows = read_fresh_rows(get_context(topic).log, read_topic_state(get_context(topic).log))
    lost, is_exact = select_lost_rows(
        get_context(topic).log, rows, remainders, gaps=[Gap(0, 0, 4)], certain=[], doubts_flagged=False
    )
    assert (sorted(row["key"]["id"] for row in lost.collect()), is_exact) == ([1, 4], True)
