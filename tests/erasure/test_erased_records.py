"""Old data of an erased key stays out, however its input returns."""

import pytest

from lakelog import Lake, Refused
from lakelog.api.binding.access import get_context
from lakelog.checks.erased_native import format_keys
from lakelog.checks.erased_records import MAY_BE_NEW
from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Note
from lakelog.latest.erasure.erased_inputs import Consumed, Load, SourceInput, list_positions
from lakelog.latest.erasure.missing_limits import reconstruct_positions
from lakelog.latest.key_filter import KeyFilter
from lakelog.log import append as log_append
from lakelog.log.ledger import LedgerEntry, SourceToken, Unpacked
from lakelog.model.config import LONG_MAX
from lakelog.model.results.erasure import BROUGHT_BACK, OLD_RECORDS
from lakelog.sources.append import append_from
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.table import TableSource
from tests.administrator import vacuum_everything
from tests.erasure.people import deliver, init_people, read_published
from tests.interleaving import run_before_first_call
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")


def run(lake, config):
    (report,) = lake.run(config)
    return report


def erase_with_nothing_waiting(topic, key, folder):
    """Erase a key, and load from an empty source, so that input which arrives later does not count as waiting."""
    topic.erase(key)
    (folder / "empty").mkdir()
    append_from(get_context(topic), [DirectorySource(str(folder / "empty"))])


def delete_notes(lake):
    """Leave the erasures as release 0.6.0 stored them, and upgrade the lake."""
    lake.spark.sql(f"DELETE FROM delta.`{lake.root}/_lakelog/erased` WHERE uuid LIKE '%:%'")
    lake.upgrade()


def play_late_rows_and_recovery(lake, folder):
    deliver(folder, "d1.csv", "1,one,1,I", "2,secret,1,I", "4,secret,1,I", "5,secret,1,I")
    deliver(folder, "d2.csv", "1,bad,3,U", "2,secret,3,U", "4,secret,3,U")
    deliver(folder, "d3.csv", "2,secret,4,D")
    config = init_people(lake, folder)
    run(lake, config)
    topic = lake.topic("people")
    receipt = topic.erase(where="email = 'secret'")
    assert (receipt.keys, receipt.found, receipt.removed["log"], receipt.removed["published"]) == (3, 3, 6, 2)

    deliver(folder, "d4.csv", "2,secret,2,U", "3,three,1,I", "2,secret,4,U", "4,new,4,U", "5,secret,2,D")
    report = run(lake, config)
    assert report.counts["erased"] == 2
    assert report.steps[0].report["sources"][0]["batches"][0]["warnings"][BROUGHT_BACK] == 1
    assert read_published(lake) == {1: "bad", 3: "three", 4: "new"}
    assert "secret" not in str(topic.read().collect())
    return config


@pytest.mark.long
def test_late_rows_stay_out_and_newer_rows_return(lake, tmp_path):
    play_late_rows_and_recovery(lake, tmp_path / "in")
    (erasure,) = Lake(lake.root).topic("people").status().erasures
    assert erasure.keys == 3 and any("published" in holder.where for holder in erasure.held)


@pytest.mark.long
@pytest.mark.classic("starts a Spark Connect server in the session's JVM")
def test_other_keys_keep_their_undo_over_spark_connect_in_a_catalog(spark, tmp_path):
    with create_schema(spark) as root, connect_to(spark) as client:
        lake = Lake(client, root)
        play_late_rows_and_recovery(lake, tmp_path / "in")
        topic = lake.topic("people")
        vacuum_everything(spark, topic.bronze)
        topic.revert("d2.csv", publish=True)
        assert read_published(lake) == {1: "one", 3: "three", 4: "new"}
        assert (len(topic.status().erasures), topic.status().quarantined) == (1, 1)


@pytest.mark.long
def test_consumed_files_stay_out_without_versions(lake, tmp_path):
    folder = tmp_path / "in"
    deliver(folder, "d1.csv", "1,one,1,I", "2,secret,1,I", "3,secret,1,I")
    deliver(folder, "d2.csv", "1,bad,2,U", "2,secret,2,U")
    config = init_people(lake, folder, order_by="none")
    run(lake, config)
    topic = lake.topic("people")
    assert str(topic.rule) == "offset"
    topic.erase(2)
    vacuum_everything(lake.spark, topic.bronze)
    topic.revert("d2.csv")
    deliver(folder, "d2.csv", "1,corrected,2,U", "2,secret,2,U")
    assert run(lake, config).counts["erased"] == 1
    assert read_published(lake) == {1: "corrected", 3: "secret"}

    config = init_people(lake, folder, order_by="none", types="id STRING", replace=True)
    topic = lake.topic("people")
    topic.erase("3")
    run(lake, config)
    assert read_published(lake) == {1: "corrected"}
    assert len(topic.status().erasures) == 2

    topic.resume(accept=topic.restore(0).accept)
    deliver(folder, "d3.csv", "3,new,1,I")
    assert run(lake, config).counts["erased"] == 3
    assert read_published(lake) == {1: "corrected", 3: "new"}


@pytest.mark.long
def test_an_earlier_release_and_a_copy_keep_table_versions_out(lake, clock, tmp_path):
    topic = lake.create_topic("people", key="id INT", value="email STRING", partitions=2)
    source = TableSource(str(tmp_path / "events"))

    def commit(*rows):
        lake.spark.createDataFrame(rows, "id INT, email STRING").write.format("delta").mode("append").save(source.table)

    commit((1, "one"))
    append_from(get_context(topic), [source])
    version = topic.merge().version
    commit((2, "secret"), (3, "three"))
    append_from(get_context(topic), [source])
    topic.erase(2)
    delete_notes(lake)
    clock.tick(1)
    topic.resume(accept=topic.restore(version).accept)
    commit((2, "new"))
    copy = lake.copy_topic("people", "copy")
    append_from(get_context(copy), [source])
    assert sorted(row["value"]["email"] for row in copy.read().collect()) == ["new", "one", "three"]


@pytest.mark.long
def test_a_copy_by_an_earlier_release_keeps_consumed_files_out_of_its_replacement(lake, clock, tmp_path):
    folder = tmp_path / "in"
    deliver(folder, "d1.csv", "1,one,1,I", "2,secret,1,I")
    original = lake.create_topic("original", key="id BIGINT", value="email STRING, rev BIGINT, op STRING")
    append_from(get_context(original), [DirectorySource(str(folder))])
    original.erase(2)
    clock.tick(1)
    lake.copy_topic("original", "people")
    delete_notes(lake)
    with pytest.raises(Refused, match="did not record which input had been read"):
        init_people(lake, folder, replace=True)
    init_people(lake, folder, replace=True, confirm=True, settings={"publish.table": True})
    assert read_published(lake) == {1: "one"}


@pytest.mark.long
def test_a_whole_table_without_versions_warns_that_a_live_key_may_be_outdated(lake, tmp_path):
    topic = lake.create_topic("people", key="id INT", value="email STRING")
    source = TableSource(str(tmp_path / "events"))

    def load(*rows):
        lake.spark.createDataFrame(rows, "id INT, email STRING").write.format("delta").mode("append").save(source.table)
        (taken,) = append_from(get_context(topic), [source])
        return taken.batches[0].warnings

    topic.append([{"id": 2, "email": "secret"}])
    erase_with_nothing_waiting(topic, 2, tmp_path)
    topic.append([{"id": 2, "email": "back"}])
    assert load((1, "one"), (2, "secret"))[MAY_BE_NEW] == 1
    assert MAY_BE_NEW not in load((2, "current"))
    assert sorted(row["value"]["email"] for row in topic.read().collect()) == ["back", "current", "one"]


@pytest.mark.long
def test_an_erasure_during_a_load_applies_to_it(lake, tmp_path, monkeypatch):
    topic = lake.create_topic(
        "people",
        key="id INT",
        value="email STRING, rev TIMESTAMP, op INT",
        order_by="rev,email",
        settings={"quality.on.failure": "quarantine"},
    )
    topic.append([{"id": 2, "email": "secret", "rev": "2020-05-06T10:00:00.000002Z", "op": 1}])
    late = "2020-05-06T10:00:00.000001Z"
    deliver(tmp_path / "in", "d1.csv", f"2,secret,{late},1", f"2,secret,{late},invalid", f"1,one,{late},1")
    run_before_first_call(monkeypatch, log_append, "admit_and_commit", lambda: lake.topic("people").erase(2))
    (taken,) = append_from(get_context(topic), [DirectorySource(str(tmp_path / "in"))])
    assert (taken.records, taken.batches[0].warnings[OLD_RECORDS], topic.quarantined().count()) == (1, 2, 0)
    assert topic.append([{"id": 2, "email": "back", "rev": late, "op": 1}]).warnings == {BROUGHT_BACK: 1}


FILE = LedgerEntry("d1.csv", 1, "content")
RANGE = LedgerEntry("start", 0, "", more={"to": {"0": 7}})
VERSIONS = LedgerEntry("0", 0, "table-id", more={"to": 3})
SHARE = LedgerEntry("range 1", 0, "", more={"offsets": [["db", 1, 5]]})


@pytest.mark.parametrize(
    ("entry", "src", "compared", "first_new"),
    [
        (LedgerEntry("renamed.csv", 1, "content"), "", "", LONG_MAX),
        (LedgerEntry("d1.csv.gz", 1, "zipped", unpacked=Unpacked(1, "content")), "", "", LONG_MAX),
        (LedgerEntry("d1.csv", 1, "corrected", revision=1), "", "correction", LONG_MAX),
        (LedgerEntry("d1.csv", 1, "overwritten", revision=1), "", "", 0),
        (RANGE, "my-topic-0", "", 7),
        (RANGE, "my-topic-1", "", 0),
        (VERSIONS, "", "", LONG_MAX),
        (VERSIONS, "events@v4", "", 0),
        (SHARE, "db-1", "", 5),
    ],
)
def test_input_is_recognized_by_later_erasures_only(entry, src, compared, first_new):
    positions = {
        name: end for item in (FILE, RANGE, VERSIONS, SHARE) for name, end in list_positions("s", item).items()
    }
    stored = {"before": {}, "after": positions, "later": {}}
    consumed = Consumed(
        Note("u", erased.LIMITS, name, {"number": number, "positions": stored[name]}, 0)
        for number, name in enumerate(stored)
    )
    source = SourceInput("s", SourceToken("t", "s", (entry,), compared=compared))
    assert [source.find_first_new_line(src, consumed, name) for name in stored] == [0, first_new, first_new]


@pytest.mark.parametrize(
    ("entry", "has_grown", "is_mixed"),
    [
        (LedgerEntry("d1.csv", 2, "grown", revision=1), True, True),
        (LedgerEntry("d1.csv", 1, "edited before a replacement"), False, True),
        (LedgerEntry("d1.csv", 1, "next under this name", revision=1), False, False),
        (LedgerEntry("d2.csv", 1, "new"), False, False),
        (VERSIONS, False, False),
    ],
)
def test_input_that_mixes_old_and_new_rows(entry, has_grown, is_mixed):
    consumed = Consumed([Note("u", erased.LIMITS, "id", {"number": 0, "positions": list_positions("s", FILE)}, 0)])
    source = SourceInput("s", SourceToken("t", "s", (entry,), repeats_file=has_grown))
    assert source.may_repeat("", consumed, "id") == is_mixed


def build_kafka_load(start, end):
    name = f"0:{start},1:{start}" if start else "start"
    return Load("s", LedgerEntry(name, 0, "", taken_ms=end, more={"to": {"0": end, "1": end}}))


def build_delta_load(start, end):
    return Load("s", LedgerEntry(str(start - 1), 0, "table-id", taken_ms=end, more={"to": end - 1}))


@pytest.mark.parametrize("build_load", [build_kafka_load, build_delta_load])
@pytest.mark.parametrize(
    ("spans", "position", "is_estimate"),
    [
        pytest.param([(0, 10), (10, 20), (20, 30)], 20, False, id="complete"),
        pytest.param([(0, 10), (30, 40), (40, 50)], 30, True, id="gap around the erasure"),
        pytest.param([(30, 40)], 30, True, id="no earlier entry"),
        pytest.param([(0, 20), (20, 30), (40, 50)], 20, False, id="later gap"),
        pytest.param([(0, 30), (30, 40)], 0, False, id="later source"),
    ],
)
def test_trimmed_entries_around_an_erasure_count_as_consumed(build_load, spans, position, is_estimate):
    loads = [build_load(*span) for span in spans]
    positions = build_load(0, position).positions if position else {}
    assert list(reconstruct_positions(loads, [25])) == [(positions, is_estimate)]


def test_limits_that_different_topics_reconstructed_are_ordered_by_time():
    inherited = Note("parent", erased.LIMITS, "first", {"number": -1, "positions": {"input": 3}}, 10)
    own = Note("copy", erased.LIMITS, "second", {"number": -2, "positions": {"input": 7}}, 20)
    consumed = Consumed([own, inherited])
    assert [consumed.find_position(name, ["input"]) for name in ("first", "second")] == [3, 7]


@pytest.mark.long
def test_versions_decide_in_a_whole_table_that_adds_a_column(lake, tmp_path):
    value = "email STRING, rev INT"
    topic = lake.create_topic("people", key="id INT", value=value, order_by="rev", settings={"unknown.columns": "add"})
    topic.append([{"id": 2, "email": "secret", "rev": 1}])
    topic.revert(topic.append([{"id": 2, "email": "secret", "rev": 2}]))
    erase_with_nothing_waiting(topic, 2, tmp_path)
    events = [(2, "secret", 1), (2, "secret", 2), (2, "secret", None), (2, "new", 3)]
    rows = lake.spark.createDataFrame(events, f"id INT, {value}").selectExpr("*", "1 AS extra")
    rows.write.format("delta").save(str(tmp_path / "events"))
    (taken,) = append_from(get_context(topic), [TableSource(str(tmp_path / "events"))])
    assert taken.batches[0].warnings[OLD_RECORDS] == 3
    assert [tuple(row["value"]) for row in topic.read().collect()] == [("new", 3, 1)]


@pytest.mark.long
def test_the_native_writer_computes_the_same_digests(spark):
    rows = spark.sql("""
        SELECT struct(1L AS a, 'é"' AS b, X'6162' AS c, 1.50 AS d, DATE '2026-05-06' AS e, true AS f, int(NULL) AS g,
            TIMESTAMP '2026-05-06 10:00:00Z' AS h, TIMESTAMP_NTZ '2026-05-06 10:00:00' AS i, 1.5D AS j) AS key
    """)
    values = [1, 'é"', b"ab", "1.5", "2026-05-06", True, None, "2026-05-06T10:00:00Z", "2026-05-06T10:00:00", 1.5]
    key_type = rows.schema["key"].dataType
    parsed = KeyFilter.parse([dict(zip("abcdefghij", values, strict=True))], key_type)
    (text,) = format_keys(parsed.keys, parsed.key_type)
    assert erased.hash_key_text("u", text) == rows.selectExpr(erased.build_key_digest_sql("u", key_type)).first()[0]
