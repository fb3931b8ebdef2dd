"""``compare --with`` tells another job's mistakes from what it has not applied, and from manual edits."""

import json

import pyarrow
import pytest
from deltalake import write_deltalake

from lakelog import InvalidRequest, Lake, NotFound
from lakelog.api.binding.access import get_context
from lakelog.comparison import pairing
from lakelog.comparison.scope import NO_SOURCES
from lakelog.comparison.verdict import judge
from lakelog.job import entry
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.model.names import TableRef
from lakelog.storage import frames
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sources.table.bronze import ORDERED

# Each commit has rows of (id, qty, rev, op). The other job has not read the last.
COMMITS = [
    [(key, 10, 1, "I") for key in range(1, 11)],
    [(1, 10, 7, "D"), (2, 70, 7, "U"), (3, 70, 7, "U")],
    [(1, 50, 5, "U"), (2, 50, 5, "U"), (3, 50, 5, "D"), (4, 10, 2, "D")],
    [(5, 20, 2, "U"), (6, 10, 2, "D"), (11, 10, 1, "I")],
]
THEIRS = [(1, 50, 5), (2, 50, 5), *((key, 10, 1) for key in (4, 5, 6, 9, 9, 10, 12)), (7, None, 1)]
EXPECTED = {
    1: ("mistake", "deleted at rev 7; the other table has the late rev 5"),
    2: ("mistake", "written at rev 7; the other table has the late rev 5 (qty is 50 instead of 70)"),
    3: ("mistake", "written at rev 7; the other table applied the late delete at rev 5"),
    4: ("mistake", "deleted at rev 2; the other table still has rev 1"),
    9: ("mistake", "written at rev 1; the other table has 2 rows for the key"),
    5: ("pending", "written at rev 2; the other table still has rev 1 (qty is 10 instead of 20)"),
    6: ("pending", "deleted at rev 2; the other table still has rev 1"),
    11: ("pending", "written at rev 1; the other table has no row yet"),
    7: (
        "unexplained",
        "written at rev 1; the other table has values that no record in the log has (qty is NULL instead of 10)",
    ),
    8: ("unexplained", "written at rev 1; the other table has no row, and the log has no delete"),
    12: ("unexplained", "not in the log; the other table has a row"),
}


def write(path, names, rows):
    write_deltalake(path, pyarrow.table(dict(zip(names.split(), zip(*rows, strict=True), strict=True))), mode="append")


def set_up(lake, folder):
    for rows in COMMITS:
        write(folder / "bronze", "id qty rev op", rows)
    write(folder / "theirs", "ID qty rev <note>", [(*row, "own") for row in THEIRS])
    lake.create_topic("orders", key="id BIGINT", value="qty BIGINT, rev BIGINT", partitions=2, settings=ORDERED)
    source = {"table": str(folder / "bronze"), "starting_version": 0, "delete_when": "op = 'D'"}
    return {"topics": {"orders": {"sources": [source]}}}


def explain(result):
    return {json.loads(item["key"])["id"]: (item["cause"], item["explanation"]) for item in result.examples}


def test_each_difference_gets_its_cause(lake, tmp_path):
    results = lake.compare(set_up(lake, tmp_path), topic="orders", with_table=tmp_path / "theirs")
    (result,) = results
    assert explain(result) == EXPECTED
    assert (result.rows, result.missing, result.extra, result.different) == (10, 3, 2, 3)
    assert (result.mistakes, result.unexplained, result.pending, result.columns) == (5, 3, 3, {"qty": 2, "rev": 1})
    page = results._repr_html_()
    assert "not compared: &lt;note&gt;" in page and EXPECTED[1][1] in page


@pytest.mark.long
def test_in_a_catalog_over_spark_connect(spark, tmp_path):
    with create_schema(spark) as schema, connect_to(spark) as client:
        lake = Lake(client, schema)
        config = set_up(lake, tmp_path)
        client.sql(f"CREATE TABLE {schema}.theirs USING delta AS SELECT id, qty FROM delta.`{tmp_path}/theirs`")
        (early,) = lake.compare(config, topic="orders", with_table=f"{schema}.theirs", load=False)
        assert (early.not_loaded, early.unexplained) == (8, 0)
        (result,) = lake.compare(config, topic="orders", with_table=f"{schema}.theirs")
        assert (explain(result), result.skipped_columns) == (EXPECTED, ["rev"])


@pytest.mark.long
def test_command_job_and_bad_requests(lake, cli, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    topic = lake.create_topic("t", key="BIGINT", value="STRING")
    for value in "ab":
        topic.append([{"key": 1, "value": value}])
    write(tmp_path / "theirs", "key value", [(1, "a")])
    behind = cli("compare t --with ./theirs --root ./lake")
    assert behind.code == 0, behind
    assert behind.out.splitlines() == [
        f"t: equal to {tmp_path}/theirs (1 row), apart from changes in flight",
        "  applied by both jobs: 1 insert, 0 updates, 0 deletes",
        "  uncertain: if the other job has finished its input, the changes that it has not applied are its mistakes",
        "  not applied to the other table yet: 1 key",
        "    1: written at offset 1; the other table still has offset 0 (value is a instead of b)",
    ]
    write(tmp_path / "theirs", "key value", [(2, "c")])
    assert entry.run("compare", ["--root", "./lake", "--topic", "t", "--with", "./theirs"]) == 3
    assert json.loads(capsys.readouterr().out)["unexplained"] == 1

    write(tmp_path / "keyless", "id", [(1,)])
    write(tmp_path / "text", "key", [("x",)])
    for options, problem in [
        ({"with_table": "./keyless"}, "has no column key"),
        ({"with_table": "./text"}, "does not fit the types"),
        ({"with_table": "./absent"}, "absent"),
        ({"with_table": "no.such"}, "no.such"),
        ({"with_table": ""}, "with_table is ''"),
        ({"with_table": 7}, "with_table is 7"),
        ({"repair": True}, "only reports"),
        ({"topic": None}, "compares one topic"),
    ]:
        with pytest.raises((InvalidRequest, NotFound), match=problem):
            lake.compare({}, **{"topic": "t", "with_table": "./theirs", **options})


@pytest.mark.long
def test_messages_count_by_time_after_compaction_and_an_erasure(lake, clock, tmp_path):
    topic = lake.create_topic("t", key="id BIGINT", value="rev BIGINT", settings=ORDERED)
    topic.append([{"id": key, "rev": 1} for key in range(1, 5)])
    # As from two Kafka partitions, the newest message comes first.
    messages = [{"id": key, "rev": 2, "_timestamp": clock.now + delay} for key, delay in ((1, 9), (2, 1), (3, 5))]
    topic.append(messages, token=SourceToken.of("stream s", [LedgerEntry("0", 0, "", more={"label": "0"})]))
    topic.merge()
    topic.erase({"id": 4})
    clock.tick(30 * 86_400_000)
    topic.roll()
    topic.clean(force=True)
    write(tmp_path / "theirs", "id rev", [(1, 1), (2, 1), (3, 2), (4, 1)])
    (result,) = lake.compare({}, topic="t", with_table=tmp_path / "theirs")
    reason = "written at rev 2; the other table still has rev 1"
    assert (explain(result), result.erased) == ({1: ("pending", reason), 2: ("mistake", reason)}, 1)
    # Compaction does not explain ordering values that are all lower than the topic's.
    write(tmp_path / "shifted", "id rev", [(key, 0) for key in (1, 2, 3)])
    (result,) = lake.compare({}, topic="t", with_table=tmp_path / "shifted")
    assert (result.unexplained, result.pending) == (3, 0)


@pytest.mark.long
def test_without_an_ordering_column_only_the_rows_of_one_file_tie(lake, tmp_path):
    topic = lake.create_topic("t", key="id BIGINT", value="qty BIGINT")
    for name, rows in {"a": "1,1\n1,2", "b": "2,1\n2,2\n3,1", "c": "3,2\n4,1"}.items():
        (tmp_path / f"{name}.csv").write_text(f"id,qty\n{rows}\n")
    for names in ("a", "bc"):
        topic.append([str(tmp_path / f"{name}.csv") for name in names])
    write(tmp_path / "theirs", "id qty", [(key, 1) for key in range(1, 5)])
    (result,) = lake.compare({}, topic="t", with_table=tmp_path / "theirs")
    assert {key: cause for key, (cause, _) in explain(result).items()} == {1: "tie", 2: "tie", 3: "mistake"}


@pytest.mark.long
def test_a_skipped_insert_is_a_mistake_and_the_clock_is_not_compared(lake, tmp_path):
    topic = lake.create_topic("t", key="id BIGINT", value="rev BIGINT, day STRING", settings=ORDERED)
    topic.append([{"id": 1, "rev": 1}])
    write(tmp_path / "bronze", "id rev", [(2, 1), (3, 1)])
    write(tmp_path / "theirs", "id rev day", [(3, 1, "then")])
    source = {"table": str(tmp_path / "bronze"), "select": "*, string(current_date()) AS day"}
    (result,) = lake.compare({"topics": {"t": {"sources": [source]}}}, topic="t", with_table=tmp_path / "theirs")
    assert {key: cause for key, (cause, _) in explain(result).items()} == {1: "unexplained", 2: "mistake"}
    assert result.skipped_columns == ["day"]


@pytest.mark.long
@pytest.mark.classic("It reads the JVM's query plans")
def test_no_side_is_broadcast_however_small_spark_estimates_it(lake, spark, tmp_path, monkeypatch):
    topic = lake.create_topic("t", key="id BIGINT", value="qty BIGINT")
    topic.append([{"id": key, "qty": 1} for key in (1, 2, 3)])
    topic.merge()
    table = TableRef(path=str(tmp_path / "theirs"))
    write(table.path, "id qty", [(1, 1), (2, 1), (3, 9)])
    spark.sql(f"UPDATE {table.sql()} SET qty = 5 WHERE id = 2")
    checkpoint = frames.checkpoint_lazily
    plans = []

    def record_plan(frame, **options):
        plans.append(frame._jdf.queryExecution().sparkPlan().toString())
        return checkpoint(frame, **options)

    def count_broadcasts(version):
        plans.clear()
        verdict = judge(
            get_context(topic).log, {}, table, version=version, scope=NO_SOURCES, is_trial=True, is_loaded=True
        )
        assert (verdict.disagreements, len(verdict.edits.found)) == ({"wrote": 1}, version)
        return "".join(plans).count("BroadcastHashJoin")

    monkeypatch.setattr(frames, "checkpoint_lazily", record_plan)
    assert count_broadcasts(1) == 0
    monkeypatch.setattr(pairing, "hint_shuffle", lambda side: side)
    assert count_broadcasts(0) > 0
