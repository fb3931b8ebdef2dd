"""Every source dates its changes for the history. Unless a test says otherwise, days are those of March 2023."""

import datetime
import json
import os
import uuid
from types import SimpleNamespace

import pyarrow
import pytest
from deltalake import write_deltalake
from pyarrow import parquet
from pyspark.sql.types import DateType

from lakelog import Lake
from lakelog.ingest.files.name_dates import read_dump_times
from lakelog.model.records import as_datetime
from lakelog.model.widening import build_struct
from lakelog.setup.history_setup import list_date_folders, list_delivery_times
from lakelog.sources.sample import Sample
from tests.latest.periods import format_bound, list_periods, read_both, to_ms
from tests.printed import run_printed

TIMES = {"history.keep": True, "history.time": True}
REBUILD = "The history lacks the skipped changes"


@pytest.fixture
def here(spark, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "in").mkdir()
    return tmp_path


def write_day(folder, day, header, *lines):
    path = folder / "in" / f"plans_2023-03-{day:02}.csv"
    path.write_text("\n".join([header, *lines, ""]))
    os.utime(path, ns=(to_ms(day) * 10**6,) * 2)
    return path


def run(cli, command):
    result = cli(command)
    assert result.code == 0, result
    return result.out + result.err


def load(lake, topic):
    lake.run({"root": lake.root, "topics": {topic.name: {"sources": ["./in"]}}})


@pytest.mark.long
def test_dumps_without_an_ordering_column(spark, cli, here):
    init = "init plans ./in --key-columns id --order-by none --sync --history --select * --select 'now() AS loaded'"
    write_day(here, 1, "id,plan", "1,a", "2,a", "3,a")
    write_day(here, 5, "id,plan", "1,b", "2,a", "4,a")
    assert "history.columns=*,-loaded" in run(cli, init)
    run(cli, "run plans")
    topic = Lake(spark, "./lake").topic("plans")
    assert topic.config.flag("history.keep") and topic.config.text("publish.history.table") == "true"
    others = {2: [("a", 1, None)], 3: [("a", 1, 5)], 4: [("a", 5, None)]}
    assert list_periods(topic) == {1: [("a", 1, 5), ("b", 5, None)], **others}
    assert min(row["_timestamp"].year for row in read_both(topic)) > 2023
    as_of = "SELECT plan FROM plans_history WHERE id = 1 AND _valid_from <= '2023-03-04' AND '2023-03-04' < _valid_to"
    assert cli(["sql", as_of, "--format", "csv"]).out.split() == ["plan", "a"]

    write_day(here, 3, "id,plan", "1,late", "2,a", "3,a")
    assert f"{REBUILD} of plans_2023-03-03.csv" in run(cli, "run plans")
    run(cli, f"{init} --replace --yes")
    run(cli, "run plans")
    topic = Lake(spark, "./lake").topic("plans")
    assert list_periods(topic) == {1: [("a", 1, 3), ("late", 3, 5), ("b", 5, None)], **others}


@pytest.mark.long
def test_dumps_with_a_time_column_need_no_flag(spark, here, clock):
    lake = Lake(spark, f"times_{uuid.uuid4().hex[:8]}", clock=clock)
    spark.sql(f"CREATE SCHEMA {lake.root}")
    value = "plan STRING, updated_at TIMESTAMP"
    config = {"history.keep": True, "input.hazards": "ignore"}
    topic = lake.create_topic("plans", key="id INT", value=value, order_by="updated_at", settings=config)
    first = "2023-03-01T00:00:00Z"

    def sync(day, *lines):
        clock.now += 1000
        topic.sync(str(write_day(here, day, "id,plan,updated_at", *lines)), confirm=True)
        topic.merge()

    def read_view():
        # This view reads the latest table's copy of each record too.
        rows = spark.table(f"{lake.root}.plans_history").orderBy("id", "_offset").toArrow().to_pylist()
        assert "_period_id" not in rows[0]
        return [(row["id"], row["plan"], *map(format_bound, (row["_valid_from"], row["_valid_to"]))) for row in rows]

    sync(2, f"1,a,{first}", "2,a,", f"3,a,{first}", f"4,a,{first}")
    sync(3, f"1,a,{first}", "2,a,")
    sync(9, f"1,b,{first}", "2,b,2023-03-07T10:00:00Z", f"4,a,{first}")
    unaffected = [(1, "a", 1, 9), (1, "b", 9, None), (2, "a", 2, "7 10h"), (2, "b", "7 10h", None)]
    assert read_view() == [*unaffected, (3, "a", 1, 3), (4, "a", 1, 3), (4, "a", 9, None)]

    deleted = topic.deleted().select("id", "_timestamp", "_offset").collect()
    topic.revert("plans_2023-03-03.csv")
    assert read_view() == [*unaffected, (3, "a", 1, 9), (4, "a", 1, None)]
    assert topic.deleted().select("id", "_timestamp", "_offset").collect() == deleted
    assert topic.verify().ok


@pytest.mark.long
@pytest.mark.parametrize("strategy", ["offset", "timestamp"])
def test_a_revert_moves_a_kept_record_to_the_next_dump(lake, here, clock, strategy):
    config = {**TIMES, "compaction.strategy": strategy}
    topic = lake.create_topic("plans", key="id INT", value="plan STRING", settings=config)
    for day, lines in {1: ["1,a", "2,a"], 3: ["1,b"], 7: ["1,b"], 9: ["1,c"]}.items():
        clock.now += 1000
        topic.sync(str(write_day(here, day, "id,plan", *lines)))
    topic.merge()
    topic.revert("plans_2023-03-03.csv")
    assert list_periods(topic) == {1: [("a", 1, 7), ("b", 7, 9), ("c", 9, None)], 2: [("a", 1, 7)]}
    topic.revert("plans_2023-03-07.csv")
    assert list_periods(topic) == {1: [("a", 1, 9), ("c", 9, None)], 2: [("a", 1, 9)]}
    assert topic.verify().ok


@pytest.mark.long
def test_files_of_changes_in_arrival_order(spark, cli, here):
    write_day(here, 1, "id,plan", "1,a", "2,a")
    write_day(here, 5, "id,plan", "1,c")
    run(cli, "init plans ./in --key-columns id --order-by none --history --file-order name --set history.columns=plan")
    run(cli, "run plans")
    write_day(here, 3, "id,plan", "1,b", "2,b")
    assert REBUILD in run(cli, "run plans")
    topic = Lake(spark, "./lake").topic("plans")
    assert list_periods(topic) == {1: [("a", 1, 5), ("c", 5, None)], 2: [("a", 1, 3), ("b", 3, None)]}

    write_day(here, 6, "id,plan,seats", "1,c,10")
    warned = run(cli, "run plans")
    assert "does not list the new column seats" in warned
    topic.refresh()
    assert list_periods(topic, "seats")[1] == [(None, 1, 5), (10, 5, None)]
    run_printed(cli, warned, "history.columns")
    topic.refresh()
    assert list_periods(topic, "seats")[1] == [(None, 1, 5), (None, 5, 6), (10, 6, None)]


@pytest.mark.long
@pytest.mark.required
def test_files_with_revisions_through_both_writers(lake, here):
    topic = lake.create_topic("plans", key="id INT", value="plan STRING, rev INT", order_by="rev", settings=TIMES)

    def write_parquet(day, *rows):
        table = pyarrow.Table.from_pylist([dict(zip(("id", "plan", "rev"), row, strict=True)) for row in rows])
        parquet.write_table(table, here / "in" / f"plans_2023-03-{day:02}.parquet")

    write_parquet(1, (1, "a", 1), (2, "a", 1))
    write_parquet(5, (1, "c", 3), (2, "a", 1))
    load(lake, topic)
    # Revision 2 of the first key is late, and the second key changes without a new revision.
    named = [here / "a b+2023-03-03.csv", here / "a b+2023-03-08.csv"]
    for path, line in zip(named, ("1,b,2", "2,b,1"), strict=True):
        path.write_text(f"id,plan,rev\n{line}\n")
    topic.append(list(map(str, named)))
    assert list_periods(topic) == {1: [("a", 1, 3), ("b", 3, 5), ("c", 5, None)], 2: [("a", 1, 8), ("b", 8, None)]}
    assert {row["_timestamp"] for row in read_both(topic)} == {as_datetime(lake.clock())}


@pytest.mark.long
def test_debezium_gives_its_commit_times(lake, here):
    def build_event(op, plan, lsn, day):
        row = {"id": 1, "plan": plan}
        source = {"connector": "postgresql", "db": "d", "table": "plans", "lsn": lsn, "ts_ms": to_ms(day)}
        sides = {"before": row, "after": None} if op == "d" else {"before": None, "after": row}
        return json.dumps({"op": op, **sides, "source": source, "ts_ms": to_ms(20)}) + "\n"

    ordering = {"compaction.strategy": "header", "compaction.strategy.header": "source.position"}
    topic = lake.create_topic("plans", key="id INT", value="plan STRING", settings=TIMES | ordering)
    events = [("c", "a", 10, 1), ("u", "b", 20, 3), ("d", "b", 30, 5), ("u", "b", 20, 3), ("c", "c", 40, 9)]
    # These updates change none of the topic's columns.
    events += [("u", "a", 15, 2), ("u", "c", 50, 11)]
    (here / "events_2023-03-25.ndjson").write_text("".join(build_event(*event) for event in events))
    topic.append("events_2023-03-25.ndjson", decode="debezium", select=["*"])
    assert list_periods(topic) == {1: [("a", 1, 3), ("b", 3, 5), ("c", 9, None)]}
    assert {format_bound(row["_timestamp"]) for row in read_both(topic)} == {20}


@pytest.mark.long
def test_a_delta_table_gives_its_commit_times(spark, lake, here):
    path = here / "source"

    def date_commit(version, day):
        os.utime(path / "_delta_log" / f"{version:020}.json", ns=(to_ms(day) * 10**6,) * 2)

    def insert(version, day, key):
        rows = pyarrow.table({"id": [key], "plan": ["a"]})
        write_deltalake(path, rows, mode="append", configuration={"delta.enableChangeDataFeed": "true"})
        date_commit(version, day)

    insert(0, 1, 1)
    config = lake.init("plans", path, key_columns="id", order_by="none", history=True, removed_rows="delete")
    lake.run(config)
    insert(1, 2, 2)
    insert(2, 3, 3)
    spark.sql(
        f"MERGE INTO delta.`{path}` t USING (VALUES (1), (2) AS s(id)) s ON t.id = s.id"
        " WHEN MATCHED AND t.id = 1 THEN UPDATE SET plan = 'b' WHEN MATCHED THEN DELETE"
    )
    date_commit(3, 5)
    lake.run(config)
    periods = {1: [("a", 1, 5), ("b", 5, None)], 2: [("a", 2, 5)], 3: [("a", 3, None)]}
    assert list_periods(lake.topic("plans")) == periods


@pytest.mark.long
def test_each_overwrite_of_a_table_without_a_feed_has_its_periods(lake, here):
    path = here / "source"

    def overwrite(version, day, plans):
        rows = pyarrow.table({"id": list(plans), "plan": list(plans.values())})
        # Delta refuses to read a version that was replaced longer ago than this.
        retention = dict.fromkeys(
            ["delta.deletedFileRetentionDuration", "delta.logRetentionDuration"], "interval 50000 days"
        )
        write_deltalake(path, rows, mode="overwrite", configuration=retention if version == 0 else None)
        os.utime(path / "_delta_log" / f"{version:020}.json", ns=(to_ms(day) * 10**6,) * 2)

    overwrite(0, 1, {1: "a", 2: "a", 3: "a"})
    options = {"removed_rows": "delete", "reload_without_feed": True}
    config = lake.init("plans", path, key_columns="id", order_by="none", history=True, **options)
    lake.run(config)
    overwrite(1, 3, {1: "b", 3: "a"})
    overwrite(2, 5, {1: "c", 2: "a", 3: "a"})
    lake.run(config)
    periods = {1: [("a", 1, 3), ("b", 3, 5), ("c", 5, None)], 2: [("a", 1, 3), ("a", 5, None)], 3: [("a", 1, None)]}
    assert list_periods(lake.topic("plans")) == periods


@pytest.mark.long
def test_a_history_table_without_times_also_gets_each_overwrite(lake, here):
    def overwrite(plan):
        write_deltalake(here / "source", pyarrow.table({"id": [1], "plan": [plan]}), mode="overwrite")

    overwrite("a")
    lake.create_topic("plans", key="id BIGINT", value="plan STRING", settings={"publish.history.table": True})
    source = {"table": str(here / "source"), "removed_rows": "delete", "reload_without_feed": True}
    config = {"topics": {"plans": {"sources": [source]}}}
    lake.run(config)
    overwrite("b")
    overwrite("c")
    lake.run(config)
    assert [row["plan"] for row in read_both(lake.topic("plans"))] == ["a", "b", "c"]


@pytest.mark.long
def test_an_adopted_table_starts_its_history(spark, lake, here):
    write_deltalake(here / "old", pyarrow.table({"id": [1], "plan": ["a"]}))
    assert "leave no periods" not in str(lake.adopt("plans", here / "old", key_columns="id", dry_run=True).notes)
    assert "leave no periods" in str(lake.adopt("plans", here / "old", key_columns="id", history=True).notes)
    (row,) = read_both(lake.topic("plans"))
    assert (row["_valid_from"], row["_valid_to"]) == (as_datetime(lake.clock()), None)
    assert lake.topic("plans").config.text("publish.history.table") == "true"


@pytest.mark.long
@pytest.mark.parametrize("order", ["none", "rev"])
def test_earlier_dumps_date_the_rows_of_an_adopted_table(spark, cli, here, order):
    write_deltalake(here / "old", pyarrow.table({"id": [1, 2, 3], "plan": ["b", "a", "a"], "rev": [2, 1, 1]}))
    write_day(here, 1, "id,plan,rev", "1,a,1", "2,a,1", "3,a,1")
    write_day(here, 3, "id,plan,rev", "1,b,2", "2,a,1", "3,a,1")
    write_day(here, 5, "id,plan,rev", "1,b,2", "2,a,1")
    run(cli, f"adopt plans ./old --from ./in --key-columns id --order-by {order} --sync --history --trial --yes")
    run(cli, "run plans")
    topic = Lake(spark, "./lake").topic("plans")

    def list_lasting():
        return {key: [item for item in found if item[1] != item[2]] for key, found in list_periods(topic).items()}

    assert list_lasting() == {1: [("a", 1, 3), ("b", 3, None)], 2: [("a", 1, None)], 3: [("a", 1, 5)]}
    # A row is appended again only once.
    assert topic.loads()[0].records == 1
    run(cli, "revert plans plans_2023-03-01.csv --yes")
    topic.refresh()
    assert list_lasting() == {1: [("b", 3, None)], 2: [("a", 3, None)], 3: [("a", 3, 5)]}
    assert topic.verify().problems == []


@pytest.mark.long
def test_a_history_that_is_turned_on_later_says_how_to_date_earlier_files(spark, cli, here):
    init = "init plans ./in --key-columns id --order-by none --sync"
    write_day(here, 1, "id,plan", "1,a", "2,a")
    write_day(here, 3, "id,plan", "1,b", "2,a")
    run(cli, init)
    run(cli, "run plans")
    warned = run(cli, f"{init} --history")
    assert "2 dated files without a history" in warned and "with --history and --replace" in warned
    assert "dated files" not in run(cli, f"{init} --history --replace --yes")
    run(cli, "run plans")
    assert list_periods(Lake(spark, "./lake").topic("plans")) == {1: [("a", 1, 3), ("b", 3, None)], 2: [("a", 1, None)]}


@pytest.mark.long
def test_a_folder_dates_its_dump_and_starts_no_period(spark, cli, here):
    for day, plan in {1: "a", 3: "b", 5: "b", 7: "c"}.items():
        folder = here / "in" / f"dt=2023-03-{day:02}" / "region=eu"
        folder.mkdir(parents=True)
        (folder / "part-0.csv").write_text(f"id,plan\n1,{plan}\n2,a\n")
        (folder.parent / "_SUCCESS").touch()
    init = "init plans ./in --key-columns id --order-by none --sync --history --recursive"
    assert "history.columns=*,-dt," in run(cli, init)
    run(cli, "run plans")
    periods = {1: [("a", 1, 3), ("b", 3, 7), ("c", 7, None)], 2: [("a", 1, None)]}
    assert list_periods(Lake(spark, "./lake").topic("plans")) == periods


@pytest.mark.long
@pytest.mark.parametrize("order", ["none", "rev"])
def test_a_change_that_is_delivered_again_in_a_later_folder_starts_no_period(spark, cli, here, order):
    for day, row in {1: "a,1", 3: "a,1", 5: "b,2"}.items():
        folder = here / "in" / f"dt=2023-03-{day:02}"
        folder.mkdir()
        (folder / "part-0.csv").write_text(f"id,plan,rev\n1,{row}\n")
    init = f"init plans ./in --key-columns id --order-by {order} --history --recursive"
    assert "history.columns=*,-dt," in run(cli, init)
    run(cli, "run plans")
    assert list_periods(Lake(spark, "./lake").topic("plans")) == {1: [("a", 1, 5), ("b", 5, None)]}


@pytest.mark.long
def test_a_direct_sync_says_that_a_folder_does_not_date_it(spark, cli, here):
    write_day(here, 1, "id,plan", "1,a")
    run(cli, "init plans ./in --key-columns id --order-by none --sync --history")
    folder = here / "export_2023-03-03"
    folder.mkdir()
    (folder / "plans_2023-03-03.csv").write_text("id,plan\n1,b\n")
    (folder / "plans.csv").write_text("id,plan\n1,c\n")
    assert "by its load" not in run(cli, "sync plans export_2023-03-03/plans_2023-03-03.csv")
    assert "by its load, and not by the folder export_2023-03-03" in run(cli, "sync plans export_2023-03-03/plans.csv")


@pytest.mark.long
def test_a_revert_reads_the_dates_of_later_dumps_from_their_folders(spark, cli, here):
    for day, plan in {1: "a", 3: "b", 5: "b", 7: "c"}.items():
        folder = here / "in" / f"export_2023-03-{day:02}"
        folder.mkdir()
        (folder / "plans.csv").write_text(f"id,plan\n1,{plan}\n")
    run(cli, "init plans ./in --key-columns id --order-by none --sync --history --recursive")
    run(cli, "run plans")
    run(cli, "revert plans in/export_2023-03-03/plans.csv --yes")
    assert list_periods(Lake(spark, "./lake").topic("plans")) == {1: [("a", 1, 5), ("b", 5, 7), ("c", 7, None)]}


@pytest.mark.parametrize(
    ("path", "columns"),
    [
        ("region=eu/dt=20230301/part-0.csv", ["dt"]),
        ("year=2023/month=03/day=01/region=eu/plans.csv", ["year", "month", "day"]),
        ("export_2023-03-01/dt=2020-01-01/plans.csv", []),
        ("region=eu/plans_2023-03-01.csv", []),
        ("plans_2023-03-01.csv", []),
    ],
)
def test_only_the_folders_with_a_files_date_are_untracked(path, columns):
    schema = SimpleNamespace(names=["id", "region", "dt", "year", "month", "day"])
    assert list_date_folders(Sample(schema, rows=[], inputs={path: None})) == columns


@pytest.mark.parametrize(("name", "is_of_delivery"), [("dt", True), ("load_date", True), ("due_date", False)])
def test_outside_a_dump_a_date_folder_may_describe_its_rows(name, is_of_delivery):
    sample = Sample(build_struct({name: DateType()}), rows=[], inputs={f"{name}=2023-03-01/a.csv": None})
    assert list_delivery_times(sample, is_dump=True) == [name]
    assert list_delivery_times(sample, is_dump=False) == ([name] if is_of_delivery else [])


def test_the_order_of_dumps_settles_their_dates():
    def list_days(*names):
        return [time and time.date() for time in read_dump_times([[name] if name else [] for name in names])]

    june = datetime.date(2023, 6, 1)
    assert list_days("c_31-01-2023.csv", "", "c_01-06-2023.csv") == [datetime.date(2023, 1, 31), None, june]
    assert list_days("c_02-05-2023.csv", "c_01-06-2023.csv")[1] == june
    assert list_days("c_2023-06-01.csv", "c_01-07-2023.csv", "c.csv") == [june, None, None]
