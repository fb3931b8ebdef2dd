"""Files that share an append load as if each had its own."""

import json

import pytest

from lakelog import GateFailed, InvalidRecords, InvalidRequest
from lakelog.api.binding.access import get_context
from lakelog.checks import redelivery
from lakelog.ingest.sharing import FileIndex
from lakelog.log import append
from tests.quality.folders import rows, stock
from tests.sources.backlogs import QUARANTINE, SMALL, UNIQUE, Inbox
from tests.sources.inputs import names

BY_QTY = {"compaction.strategy": "column", "compaction.strategy.column": "qty", "input.hazards": "fail"}


@pytest.fixture
def create(lake, tmp_path):
    return lambda *arguments, **types: Inbox(lake, tmp_path / "orders", *arguments, **types)


@pytest.mark.parametrize(
    ("path", "spelling"),
    [
        ("/in/a b.csv", "000000002 file:/in/a%20b.csv"),
        ("file:///in/a%20b.csv", "/in/a%20b.csv"),
        ("s3a://bucket/in/ä 10:00.csv", "s3a://bucket/in/ä%2010:00.csv"),
        ("/in/a.csv", "hdfs://host:8020/in/a.csv"),
    ],
)
def test_a_file_is_found_in_any_spelling(path, spelling):
    assert FileIndex(["/in/in/a.csv", path, "/a.csv"]).find(spelling) == path


@pytest.mark.long
def test_an_aggregate_rule_sees_one_file(create):
    inbox = create([UNIQUE])
    inbox.deliver("1.parquet", (1, 1))
    inbox.deliver("2.parquet", (1, 2))
    assert inbox.load().files == 2
    assert inbox.list_verdicts() == [("1.parquet", "passed", 1), ("2.parquet", "passed", 1)]


@pytest.mark.long
@pytest.mark.parametrize("form", ["csv.gz", "json", "parquet"])
def test_any_names_share_an_append_in_their_order(create, form):
    inbox = create([SMALL, rows("first", "qty = 0", "warning")])
    files = [f"{number}{text}.{form}" for number, text in enumerate([" a", "+ä", "[b]", "%20#", "T10:00"], start=8)]
    for qty, name in enumerate(files):
        inbox.deliver(name, (1, qty))
    taken = inbox.load()
    assert (names(taken), taken.warnings["first"]) == ([files], 4)
    assert inbox.read_log() == [(1, qty) for qty in range(5)]
    assert [verdict.file for verdict in inbox.topic.verdicts()] == [str(inbox.folder / name) for name in files[::-1]]


@pytest.mark.long
def test_one_of_many_parquet_files_is_reverted(create):
    inbox = create(partitions=2)
    for qty in (1, 2, 3):
        inbox.deliver(f"a {qty}.parquet", *[(key, qty) for key in range(8 - 2 * qty)])
    assert len(inbox.load().batches) == 1
    inbox.topic.merge()
    assert inbox.topic.revert("a 2.parquet").records == 4
    assert inbox.publish() == {0: 3, 1: 3, 2: 1, 3: 1, 4: 1, 5: 1}


@pytest.mark.long
def test_rules_about_columns_do_not_separate_files(create):
    inbox = create([stock("expect_column_to_exist", column="qty")])
    inbox.write("csv", "id,qty\n1,1", "id,qty\n2,2")
    assert names(inbox.load()) == [["1.csv", "2.csv"]]
    inbox.write("json", '{"id": 3, "qty": 3}', '{"id": 4}')
    assert inbox.load_past_errors() == ["4.json"]


@pytest.mark.long
def test_a_rule_that_raises_holds_back_no_earlier_file(create):
    inbox = create([rows("fragile", "assert_true(qty > 0) IS NULL")])
    inbox.deliver("1.parquet", (1, 1))
    inbox.deliver("2.parquet", (2, 0))
    with pytest.raises(GateFailed, match="could not be evaluated") as raised:
        inbox.load()
    assert raised.value.details["file"] == "2.parquet"
    assert inbox.list_verdicts() == [("1.parquet", "passed", 1), ("2.parquet", "broken", None)]


@pytest.mark.long
def test_a_file_borrows_no_field_from_another(create):
    inbox = create(
        [stock("expect_column_values_to_be_in_set", column="unit", value_set=["kg"])], {"unknown.columns": "ignore"}
    )
    inbox.write("json", '{"id": 1, "qty": 1, "unit": "kg"}', '{"id": 2, "qty": 2}')
    with pytest.raises(GateFailed, match="could not be evaluated"):
        inbox.load()
    assert inbox.read_log() == [(1, 1)]


@pytest.mark.long
def test_the_first_file_with_a_column_chooses_its_type(create):
    inbox = create([], {"unknown.columns": "add"})
    records = [{"id": 1}, {"id": 2}, {"id": 3, "size": 1}, {"id": 4, "size": "XL"}]
    inbox.write("json", *[json.dumps({"qty": 1, **record}) for record in records])
    with pytest.raises(InvalidRecords, match=r"^[^ ]*/4\.json, line 1") as raised:
        inbox.load()
    assert [batch["names"] for batch in raised.value.details["taken"]["batches"]] == [["1.json", "2.json"], ["3.json"]]
    assert inbox.topic.value.simpleString() == "struct<qty:bigint,size:bigint>"


@pytest.mark.long
def test_the_file_that_widens_a_type_goes_alone(create):
    inbox = create([], {"inferred.columns": "qty", **QUARANTINE})
    inbox.write("csv", "id,qty\n1,1", "id,qty\n2,2", "id,qty\n3,3.5")
    assert names(inbox.load()) == [["1.csv", "2.csv"], ["3.csv"]]
    assert inbox.read_log() == [(1, 1), (2, 2), (3, 3.5)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("loaded", "waiting", "rejected", "problem"),
    [
        ("a,1,", ["a,,", "a,,D"], "2.csv", "qty is empty"),
        ('"a ",1,', ['"a ",2,D\na,2,', '"a ",3,'], "3.csv", "second key"),
        ("a,1,", ["a,2,D", "a,2,"], "3.csv", "brings back 1 deleted key"),
    ],
)
def test_another_file_hides_no_hazard(create, loaded, waiting, rejected, problem):
    inbox = create([], {**BY_QTY, "tombstone.unversioned": "win_by_offset"}, key="id STRING")
    inbox.source["delete_when"] = "op = 'D'"
    if "deleted" in problem:
        redelivery.enable_check(get_context(inbox.topic).log, redelivery.TIED_DELETES)
    inbox.write("csv", f"id,qty,op\n{loaded}")
    inbox.load()
    inbox.write("csv", *[f"id,qty,op\n{text}" for text in waiting])
    with pytest.raises(InvalidRequest, match=problem) as raised:
        inbox.load()
    assert (raised.value.details["file"], raised.value.problem.count(rejected)) == (rejected, 1)


@pytest.mark.long
def test_a_file_without_records_can_be_sent_again(create):
    inbox = create()
    inbox.write("csv", "id,qty\n1,1", "id,qty")
    assert names(inbox.load()) == [["1.csv", "2.csv"]]
    inbox.deliver("2.csv", (2, 2))
    assert inbox.load().records == 1


@pytest.mark.long
def test_files_of_messages_share_an_append_with_a_quarantine(create):
    inbox = create([SMALL], QUARANTINE)
    inbox.source["decode"] = "debezium"
    for number, qty in ((9, 1), (10, 5000), (11, 3)):
        message = {"key": {"id": 1}, "value": {"op": "c", "after": {"id": 1, "qty": qty}, "source": {"lsn": number}}}
        (inbox.folder / f"t+0+{number}.json").write_text(json.dumps(message))
    taken = inbox.load()
    assert (len(taken.batches), taken.quarantined, inbox.read_log()) == (1, 1, [(1, 1), (1, 3)])


@pytest.mark.long
def test_a_killed_run_quarantines_nothing_twice(create, monkeypatch):
    def die(*arguments):
        raise SystemExit

    inbox = create([SMALL], QUARANTINE)
    inbox.deliver("1.parquet", (1, 1), (9, 5000))
    inbox.deliver("2.parquet", (2, 2), (9, 5000))
    with monkeypatch.context() as patch, pytest.raises(SystemExit):
        patch.setattr(append, "_commit_batch", die)
        inbox.load()
    assert inbox.topic.quarantined().count() == 2
    inbox.deliver("3.parquet", (3, 3))
    assert inbox.load().quarantined == 2
    stored = sorted(inbox.topic.quarantined().select("file", "load").collect())
    assert stored == sorted((load.files[0], load.id) for load in inbox.topic.loads())[:2]
    assert inbox.read_log() == [(1, 1), (2, 2), (3, 3)]


@pytest.mark.long
def test_another_file_turns_no_numbers_into_text(create):
    inbox = create([rows("ordered", "high > low")], {"unknown.columns": "ignore"})
    inbox.write("csv", "id,qty,high,low\n1,1,9,10", "id,qty,high,low\n2,2,y,x")
    assert (inbox.load_past_errors(), inbox.read_log()) == (["1.csv"], [(2, 2)])


@pytest.mark.long
def test_another_file_hides_no_renamed_field_from_the_mapping(create):
    inbox = create()
    inbox.source["select"] = "id, amount * 2 AS qty"
    inbox.write("json", '{"id": 1, "amount": 1}', '{"id": 2}', '{"id": 1, "amounts": 2}')
    taken = inbox.load()
    assert names(taken) == [["1.json", "2.json"], ["3.json"]]
    assert "has a value for amount; the mapping read it as NULL" in str(taken.batches[1].warnings)
