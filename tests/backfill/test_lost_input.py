"""What a backfill knows of how its rows were loaded: with which read options, from which input, and since when."""

import json
from types import SimpleNamespace

import pytest

from lakelog import InvalidConfig, Refused
from lakelog.api.binding.access import get_context
from lakelog.backfill.lost_rows import (
    Gap,
    list_copied_appends,
    list_gaps,
    list_untraced,
    map_file_spans,
    select_cleaned,
)
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.log.sourced_offsets import list_sourced, trace_trimmed
from lakelog.log.stored_rows import Span
from lakelog.log.tokens import TokenWithMarker
from lakelog.maintenance import ledger_trimming
from lakelog.model.loads import BatchRow, Load
from lakelog.sources import loaded_with
from lakelog.sources.configured import parse_source
from lakelog.sources.kafka import offsets
from lakelog.sources.remainder import Remainder
from lakelog.sources.table.remainder import find_unjudged_removal
from tests.backfill.project import Project, drop_tests
from tests.compaction.topics import DAY

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")

CENTS = "id, line, email, amount * 100 AS amount"
KAFKA = {"kafka": "orders", "bootstrap_servers": "localhost:9092"}


def describe(settings):
    return loaded_with.describe_options(parse_source(settings, "source", "/"))


@pytest.mark.parametrize(
    ("before", "after", "changed"),
    [
        ({"date_format": "dd/MM/yyyy"}, {"date_format": "MM/dd/yyyy"}, ["date_format"]),
        ({"date_format": "dd/MM/yyyy"}, {"date_format": ["yyyyMMdd", "dd/MM/yyyy"]}, []),
        ({"date_format": ["yyyyMMdd", "dd/MM/yyyy"]}, {"date_format": "dd/MM/yyyy"}, ["date_format"]),
        ({"delimiter": " "}, {"delimiter": "\t"}, ["delimiter"]),
        ({}, {"null": ""}, ["null"]),
        ({}, {"skip_lines": 0}, ["skip_lines"]),
        ({}, {"decimal_comma": True}, ["decimal_comma"]),
        ({}, {"quote": "none"}, ["quote"]),
        ({}, {"quote": "double", "escapes": "none", "decimal_comma": False, "format": "csv", "pattern": "*.csv"}, []),
        ({"decode": "json"}, {"decode": {"key": "json", "value": "debezium"}}, ["decode.value"]),
    ],
)
def test_a_read_option_is_a_change_if_earlier_values_may_differ(before, after, changed):
    stored = json.loads(json.dumps(describe({"directory": "/in", **before})))
    changes = loaded_with._compare("in", stored, describe({"directory": "/in", **after}))
    assert [change.option for change in changes] == changed


def test_the_record_has_neither_a_schema_file_nor_the_registry():
    decode = {"value": "avro:/checkout/orders.avsc"}
    assert describe({**KAFKA, "decode": decode}) == {"decode.value": "avro"}
    decode = {"value": "avro", "schema.registry.url": "http://localhost:8081"}
    assert describe({**KAFKA, "decode": decode}) == {"decode.value": "avro"}


def build_appends(rows, entries=()):
    """Describe one partition by each batch row's first offset, end and further fields, and by its ledger's offsets."""
    return SimpleNamespace(
        rows=[BatchRow("b", 0, 0, end, 0, 0, {"records": end - first, **more}) for first, end, more in rows],
        entries=[SimpleNamespace(offsets={0: Span(*offsets)}) for offsets in entries],
    )


def test_offsets_are_traced_to_their_sources_after_a_copy_or_a_truncation():
    copied = build_appends([(0, 9, {"copy_of": "old", "sourced": [[0, 2], [3, 7]]}), (9, 12, {})], [(9, 12)])
    assert (list_copied_appends(copied), list_untraced({0: 12}, copied)) == ([Gap(0, 2, 3), Gap(0, 7, 9)], [])

    unrecorded = build_appends([(0, 9, {"copy_of": "old"}), (9, 12, {})], [(9, 12)])
    assert (list_copied_appends(unrecorded), list_untraced({0: 12}, unrecorded)) == ([], [Gap(0, 0, 9)])

    truncated = build_appends([(9, 12, {})], [(0, 4), (0, 4), (5, 9), (9, 12)])
    assert list_untraced({0: 12}, truncated) == [Gap(0, 4, 5)]


def test_the_loads_of_a_table_keep_their_source_without_a_ledger_entry():
    def trace(*loads):
        listed = [Load("id", None, source, files, None, None, 1, {}) for source, files in loads]
        return [load.source for load in trace_trimmed(listed, ())]

    kept = ("table a", ["/a@v9"])
    direct = [(None, []), (None, ["/a.csv"])]
    assert trace(kept, (None, ["/a@v1"]), (None, ["/moved/a@v0"]), *direct) == ["table a"] * 3 + [None] * 2
    assert trace(kept, ("table b", ["/b@v3"]), (None, ["/b@v1", "/b@v2"])) == ["table a", "table b", "table b"]

    trimmed = build_appends([(0, 2, {"files": [["/a@v0", 2]]}), (2, 3, {}), (3, 4, {})], [(3, 4)])
    assert list_sourced(trimmed, 0) == [Span(0, 2), Span(3, 4)]


def test_a_batch_row_names_a_source_whose_entries_get_trimmed():
    entries = [LedgerEntry("a.csv", 1, "digest"), offsets.build_ledger_entry({}, offsets.build_start_step({0: 7}))]
    tokens = [TokenWithMarker.of(SourceToken.of("in", [entry]), "batch") for entry in entries]
    assert [token.positioned_source for token in tokens] == [None, "in"]

    appends = build_appends([(0, 2, {"source": "kafka orders"})])
    (load,) = trace_trimmed([Load("b", None, None, [], None, None, 2, {})], appends.rows)
    assert (load.source, list_sourced(appends, 0)) == ("kafka orders", [Span(0, 2)])


def test_kept_records_are_traced_to_their_own_file():
    (row,) = build_appends([(0, 5, {"directory": "/in/", "files": [["1.csv", 2], ["2.csv", 3]]})]).rows
    entries = [SimpleNamespace(is_file=True, name=f"{number}.csv", checksum=f"digest {number}") for number in (1, 2)]
    appends = SimpleNamespace(batches={"b": [row]}, get_entries=lambda batch: entries)
    assert map_file_spans(appends, {("2.csv", "digest 2")}) == {Gap(0, 2, 5): "digest 2"}


def test_only_a_cleaned_gap_behind_other_input_can_hide_a_delete():
    gaps = [Gap(0, 0, 2), Gap(0, 4, 5), Gap(0, 8, 9), Gap(1, 4, 5)]
    assert select_cleaned(gaps, leading=gaps[:1], removed={0: 7}) == [Gap(0, 4, 5)]


@pytest.mark.parametrize(("has_all_input", "gaps"), [(True, []), (False, [Gap(0, 0, 2)])])
def test_the_loads_of_a_table_with_all_its_input_are_no_gaps(has_all_input, gaps):
    source = parse_source({"table": "/events"}, "source", "/")
    rows = build_appends([(0, 2, {})]).rows
    load = Load("b", None, source.identity, [], None, None, 2, {})
    appends = SimpleNamespace(
        rows=rows, entries=[], batches={"b": rows}, list_loads=lambda: [load], get_entries=lambda batch: []
    )
    assert list_gaps({0: 2}, appends, [(source, Remainder(has_all_input=has_all_input))], []) == gaps


@pytest.mark.parametrize(
    ("options", "consumed", "version"),
    [({}, 1, "/t@v2"), ({}, 2, None), ({"removed_rows": "ignore"}, 1, None), ({"delete_when": "gone"}, 1, None)],
)
def test_only_a_run_can_judge_a_waiting_removal_without_a_setting(options, consumed, version):
    commits = {number: SimpleNamespace(version=number, may_remove_rows=number == 2) for number in range(4)}
    source = parse_source({"table": "/t", **options}, "source", "/")
    assert find_unjudged_removal(source, commits, consumed) == version


@pytest.mark.long
@pytest.mark.parametrize(
    "options", [{}, {"removed_rows": "delete", "transform": drop_tests}], ids=["unset", "transform"]
)
def test_a_row_that_a_table_has_deleted_since_the_last_run_is_not_kept(lake, tmp_path, options):
    table = f"delta.`{tmp_path}/current`"
    lake.spark.sql(
        f"CREATE TABLE {table} USING delta TBLPROPERTIES (delta.enableChangeDataFeed = true) AS"
        " SELECT id, 1 AS line, 'a' AS email, id * 10 AS amount FROM range(1, 3, 1, 1)"
    )
    lake.spark.sql(f"UPDATE {table} SET amount = 11 WHERE id = 1")
    project = Project(lake, tmp_path / "unused", sources=[{"table": f"{tmp_path}/current", **options}])
    project.run()
    lake.spark.sql(f"DELETE FROM {table} WHERE id = 2")

    if not options:
        assert "current@v2, which may have deleted them" in str(project.stop(Refused))
        project.run()
    project.backfill()
    assert project.read() == [(1, 11)]


@pytest.mark.long
def test_a_new_transform_filters_rows_that_a_table_still_has(lake, tmp_path):
    events = str(tmp_path / "events")
    rows = lake.spark.createDataFrame(
        [(1, 1, "a", 10), (2, 1, "test", 20)], "id BIGINT, line INT, email STRING, amount BIGINT"
    )
    rows.coalesce(1).write.format("delta").save(events)
    source = {"table": events, "removed_rows": "ignore"}
    project = Project(lake, tmp_path / "unused", sources=[source])
    project.run()
    source["transform"] = drop_tests
    project.backfill()
    assert project.read() == [(1, 10)]

    project.section["settings"]["quality.suites"] = str(tmp_path / "suits")
    with pytest.raises(InvalidConfig, match="there is no such folder"):
        lake.apply(project.config, dry_run=True)


@pytest.mark.long
def test_a_key_does_not_return_because_its_direct_delete_has_expired(lake, clock, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10", "2,1,b,20")
    delete = [{"key": {"id": 2}, "tombstone": True}]
    project.topic.append(delete)
    for day in (2, 3, 4):
        clock.tick(30 * DAY)
        project.load(f"day{day}.csv", f"1,1,a,1{day}")

    stop = project.stop(Refused)
    assert (stop.name, "id=2" in str(stop)) == ("INPUT_MAY_RETURN", True)
    project.topic.append(delete)
    project.backfill()
    assert project.read() == [(1, 14)]


@pytest.mark.long
def test_a_file_that_is_put_back_replaces_its_kept_rows_but_no_direct_append(lake, clock, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10", "3,1,c,30")
    project.topic.append([{"id": 3, "line": 1, "email": "x", "amount": 33}])
    clock.tick(1000)
    project.load("day2.csv", "2,1,b,20")
    archived = (project.folder / "day1.csv").rename(tmp_path / "day1.csv")
    project.source["select"] = CENTS
    project.backfill(lost_rows="keep")
    assert project.read() == [(1, 10), (2, 2000), (3, 33)]

    clock.tick(1000)
    archived.rename(project.folder / "day1.csv")
    project.backfill()
    assert project.read() == [(1, 1000), (2, 2000), (3, 33)]


@pytest.mark.long
def test_a_direct_correction_survives_under_a_later_partial_update(lake, clock, tmp_path):
    project = Project(lake, tmp_path / "in", source={"partial": True})
    project.load("day1.csv", "1,1,typo,10")
    project.topic.append([{"id": 1, "line": 1, "email": "right", "amount": 10}])
    clock.tick(1000)
    (project.folder / "day2.csv").write_text("id,amount\n1,11\n")
    project.run()
    project.section["value"] = "line STRING, email STRING, amount BIGINT"
    assert project.backfill().kept == 1
    assert project.read("email, amount") == [("right", 11)]


@pytest.mark.long
def test_a_row_that_the_table_has_deleted_goes_after_the_ledger_was_trimmed(lake, clock, tmp_path, monkeypatch):
    monkeypatch.setattr(ledger_trimming, "MIN_ENTRIES", 1)
    table = str(tmp_path / "current")

    def add(*keys):
        rows = [(key, 1, "a", key * 10) for key in keys]
        frame = lake.spark.createDataFrame(rows, "id BIGINT, line INT, email STRING, amount BIGINT")
        frame.coalesce(1).write.format("delta").mode("append").save(table)

    add(1, 2)
    project = Project(lake, tmp_path / "unused", sources=[{"table": table, "removed_rows": "delete"}])
    project.run()
    project.topic.append([{"id": 2, "line": 1, "email": "x", "amount": 22}])
    add(3)
    project.run()
    clock.tick(40 * DAY)
    assert ledger_trimming.trim_ledger(get_context(project.topic).log, now=clock()) == 1
    lake.spark.sql(f"DELETE FROM delta.`{table}` WHERE id = 1")

    result = project.backfill()
    assert project.read() == [(2, 22), (3, 30)]
    assert (result.kept, result.missing_files) == (1, [])


@pytest.mark.long
def test_rows_of_an_archived_file_do_not_bypass_a_corrected_date_format(lake, tmp_path):
    project = Project(
        lake, tmp_path / "in", value="line INT, email DATE, amount BIGINT", source={"date_format": "d/M/yyyy"}
    )
    project.deliver("day1.csv", "1,1,3/4/2020,10")
    project.load("day2.csv", "2,1,5/6/2020,20")
    archived = (project.folder / "day1.csv").rename(tmp_path / "day1.csv")

    project.source["date_format"] = "M/d/yyyy"
    error = project.stop(Refused)
    assert error.details["rows"] == 1
    assert 'was "d/M/yyyy", and is "M/d/yyyy"' in str(error)

    archived.rename(project.folder / "day1.csv")
    project.backfill()
    assert project.read("id, month(email)") == [(1, 3), (2, 5)]


@pytest.mark.long
@pytest.mark.parametrize(("partitions", "doubted"), [(1, "deliver 2 rows"), (2, "deliver up to 3 rows")])
def test_direct_appends_from_before_a_copy_are_kept(lake, tmp_path, partitions, doubted):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10", "2,1,b,20")
    project.topic.append([{"id": key, "line": 1, "email": "x", "amount": key * 11} for key in (2, 7)])
    lake.copy_topic("orders", "renamed", partitions=partitions)
    project.name = "renamed"
    project.config["topics"] = {"renamed": project.section}
    lake.apply(project.config)
    project.run()

    project.source["select"] = CENTS
    assert doubted in str(project.stop(Refused))
    del project.source["select"]
    assert project.backfill().kept == 2
    assert project.read() == [(1, 10), (2, 22), (7, 77)]


@pytest.mark.long
def test_an_erased_keys_waiting_event_stays_out_of_every_backfill(lake, tmp_path):
    events = str(tmp_path / "events")

    def add(*rows):
        frame = lake.spark.createDataFrame(list(rows), "id BIGINT, line INT, email STRING, amount BIGINT")
        frame.coalesce(1).write.format("delta").mode("append").save(events)

    add((1, 1, "a", 10), (2, 1, "b", 20))
    source = {"table": events, "removed_rows": "ignore"}
    project = Project(lake, tmp_path / "unused", sources=[source], order_by="line")
    project.run()
    add((1, 2, "a", 11))
    assert project.topic.erase({"id": 1}).unread_input == []
    add((3, 1, "c", 30))

    with pytest.warns(Warning, match="left out as erased may be new"):
        project.backfill()
    assert project.read() == [(2, 20), (3, 30)]

    source["select"] = CENTS
    project.backfill()
    assert project.read() == [(2, 2000), (3, 3000)]

    add((1, 3, "a", 12))
    project.run()
    assert project.read() == [(1, 1200), (2, 2000), (3, 3000)]
