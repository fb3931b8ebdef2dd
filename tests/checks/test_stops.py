"""Under default settings, a run stops before it would publish a wrong row, loads correct input, and can go on."""

import json
from pathlib import Path

import pyarrow
import pytest
from pyspark.sql import functions as F

from lakelog import InvalidRequest, Lake
from lakelog.api.binding.access import get_context
from lakelog.job.entry import main as run_job
from lakelog.model.mapping import RowMapping
from lakelog.model.transform import Transform
from lakelog.sources.append import append_from
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.table import TableSource
from tests.job.idle_lakes import WEBHOOK
from tests.job.webhooks import receive_alerts
from tests.printed import find_commands, run_printed, split_command

pytestmark = pytest.mark.long
SECTION = """
[topics.{name}]
key = "id INT"
value = "v STRING, n INT"
sources = [{{directory = "./{name}"{options}}}]
settings = {{"publish.table" = true}}
"""


@pytest.fixture
def project(spark, tmp_path, monkeypatch):
    """Write a lakelog.toml by hand, with the further options of each topic's source."""
    monkeypatch.chdir(tmp_path)

    def write(**options):
        sections = [SECTION.format(name=name, options=text) for name, text in options.items()]
        Path("lakelog.toml").write_text('root = "./lake"\n' + "".join(sections))

    return write


def deliver(name, *lines):
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_text("".join(f"{line}\n" for line in lines))


def read_published(spark, topic):
    return sorted(
        map(tuple, spark.read.format("delta").load(str(Path("lake", topic, "published").resolve())).collect())
    )


@pytest.mark.required
def test_a_file_that_would_lose_a_value_stops_until_it_is_accepted(project, cli, spark, capsys):
    project(orders="")
    deliver("orders/2026-01-01.csv", "id,v,n", "1,a,1", "2,,1")
    deliver("orders/2026-01-02.csv", "id,n", "2,2", "3,2")
    deliver("orders/2026-01-03.csv", "id,n", "1,3")
    assert cli("apply").code == 0
    stopped = cli("run orders")
    assert stopped.code == 2 and "2026-01-03.csv has no column v" in stopped.err, stopped
    assert "For example: id=1, v=a." in stopped.err
    assert len(find_commands(stopped.err, "input.hazards.allowed=missing_columns")) == 1
    assert read_published(spark, "orders") == [(1, "a", 1), (2, None, 2), (3, None, 2)]

    # The accept holds although more input has arrived, and does not cover that input.
    deliver("orders/2026-01-04.csv", "id,v,n", "2,b,4")
    deliver("orders/2026-01-05.csv", "id,n", "2,5")
    (command,) = find_commands(stopped.err, "--accept")
    run_job(["resume", "--topic", "orders", "--accept", split_command(command)[-1]])
    again = cli("run orders")
    assert again.code == 2 and "2026-01-05.csv has no column v" in again.err, again
    assert read_published(spark, "orders") == [(1, None, 3), (2, "b", 4), (3, None, 2)]


def test_a_cancelled_order_stops_its_topic_only(project, cli, spark):
    project(orders=", where = \"v != 'cancelled'\"", events="")
    deliver("orders/2026-01-01.csv", "id,v,n", "1,open,1", "2,open,1", "3,cancelled,1")
    deliver("orders/2026-01-02.csv", "id,v,n", "1,cancelled,2", "2,paid,2")
    deliver("events/2026-01-01.json", json.dumps({"id": 1, "v": "a", "n": 1}))
    deliver("events/2026-01-02.json", json.dumps({"id": 1, "n": 2}))
    assert cli("apply").code == 0
    stopped = cli("run --all --parallel 1")
    assert stopped.code == 2 and "For example: id=1." in stopped.err + stopped.out, stopped
    assert read_published(spark, "orders") == [(1, "open", 1), (2, "open", 1)]
    assert read_published(spark, "events") == [(1, None, 2)]
    status = cli("status orders")
    assert find_commands(status.out + status.err, "--accept"), status

    project(orders=", delete_when = \"v = 'cancelled'\"", events="")
    assert cli("run orders").code == 0
    assert read_published(spark, "orders") == [(2, "paid", 2)]


def test_direct_appends_stop_except_for_records(lake, cli, write_file):
    topic = lake.create_topic("t", key="id INT", value="v STRING, at DATE", order_by="at")
    assert topic.append([{"id": 1, "v": "a", "at": "2023-01-02"}, {"id": 2, "v": "b", "at": "2999-01-01"}]).warnings
    native = Lake(lake.root).topic("t")
    for writer in (native, topic):
        # An older row replaces nothing.
        assert writer.append(pyarrow.table({"id": [1], "at": ["2023-01-01"]})).records == 1
        with pytest.raises(InvalidRequest, match="has no column v.* For example: id=1, v=a") as stopped:
            writer.append(pyarrow.table({"id": [1], "at": ["2023-01-03"]}))
    topic.resume(accept=stopped.value.details["accept"])
    assert topic.append(pyarrow.table({"id": [1], "at": ["2023-01-03"]})).records == 1

    command = ["--root", lake.root, "append", "t", write_file("1.csv", "id,v", "1,c")]
    stopped = cli(command)
    assert stopped.code == 2 and "no ordering column at" in stopped.err, stopped
    run_printed(cli, stopped.err, "--accept")
    assert cli(command).code == 0


def keep_positive(rows):
    return rows.filter("v > 0")


def keep_newest(rows):
    return rows.withColumn("newest", F.expr("max(rev) OVER (PARTITION BY id)")).filter("rev = newest").drop("newest")


def shift_keys(rows):
    return keep_positive(rows).withColumn("id", F.col("id") + 100)


def test_a_dropped_delete_stops_only_if_its_key_may_stay_live(lake, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    topic = lake.create_topic("t", key="id INT", value="v INT, rev INT, op STRING", order_by="rev")
    topic.append([{"id": 1, "v": 1, "rev": 1}, {"id": 2, "v": 1, "rev": 1}])

    def load(folder, function, *lines):
        deliver(f"{folder}/1.csv", "id,v,rev,op", *lines)
        transform = Transform(function, input_types={"id": "INT", "v": "INT", "rev": "INT", "op": "STRING"})
        source = DirectorySource(
            str(tmp_path / folder), transform=transform, mapping=RowMapping(delete_when="op = 'D'")
        )
        return append_from(get_context(topic), [source])[0]

    assert not load("unknown", keep_positive, "9,,2,D", "3,1,2,U").warnings
    assert not load("superseded", keep_newest, "2,5,3,U", "2,,2,D").warnings
    with pytest.raises(InvalidRequest, match="dropped the delete of 2 keys .* For example: id=1; id=4"):
        load("live", keep_positive, "1,,2,D", "4,1,1,U", "4,,2,D")
    with pytest.raises(InvalidRequest, match="dropped 1 delete whose key cannot be traced"):
        load("shifted", shift_keys, "9,,2,D", "3,1,2,U")


def test_a_tie_stops_only_if_its_rows_differ_and_would_win(lake, spark, tmp_path):
    topic = lake.create_topic("t", key="id INT", value="v STRING, at INT", order_by="at")
    topic.append({"id": 3, "v": "newer", "at": 9})
    source = TableSource(str(tmp_path / "raw"), removed_rows="ignore")

    def commit(*rows):
        spark.createDataFrame(list(rows), "id INT, v STRING, at INT").write.format("delta").mode("append").save(
            source.table
        )
        return append_from(get_context(topic), [source])[0]

    equal = [(1, "paid", 1), (1, "paid", 1)]
    superseded = [(2, "paid", 1), (2, "pending", 1), (2, "sent", 2)]
    assert not commit(*equal, *superseded, (3, "paid", 1), (3, "pending", 1)).warnings
    with pytest.raises(
        InvalidRequest, match="same at for 1 key.* For example: id=1.*second ordering column"
    ) as stopped:
        commit((1, "paid", 2), (1, "pending", 2))
    assert "VACUUM of the source can remove the waiting versions" in stopped.value.fix
    topic.resume(accept=stopped.value.details["accept"])
    assert commit((4, "new", 1)).records == 3


def test_input_that_is_set_aside_or_quarantined_alerts_once(project, cli, monkeypatch):
    project(orders="")
    settings = Path("lakelog.toml")
    settings.write_text(settings.read_text().replace("true}", 'true, "quality.on.failure" = "quarantine"}') + WEBHOOK)
    deliver("orders/2026-01-01.csv", "id,v,n", "1,a,1", "2,b,many")
    deliver("orders/2026-01-02.csv", "<html>", "Bad gateway")
    assert cli("apply").code == 0
    with receive_alerts(monkeypatch) as receiver:
        first, second = cli("run orders --quiet"), cli("run orders --quiet")
    assert (first.code, second.code) == (0, 0), first
    assert (first.err.count("orders needs attention: "), second.err) == (2, "")
    assert receiver.list_events() == [("orders", "attention")] * 2


def test_files_in_another_order_stop_only_if_they_share_a_key(lake, write_file):
    topic = lake.create_topic("t", key="id INT", value="v STRING")
    first = write_file("1.csv", "id,v", "1,a", "2,a")
    assert topic.append([write_file("2.csv", "id,v", "3,b"), first]).warnings == {}
    with pytest.raises(InvalidRequest, match="Files load in path order.* For example: id=2"):
        topic.append([write_file("3.csv", "id,v", "2,c"), first])


def test_a_late_partial_update_stops_if_its_value_is_lost(lake, write_file):
    topic = lake.create_topic("t", key="id INT", value="a INT, b INT, rev INT", order_by="rev")
    topic.append([{"id": 1, "a": 1, "b": 1, "rev": 1}, {"id": 1, "a": 5, "rev": 5}], partial=True)
    assert topic.append(write_file("1.csv", "id,a,rev", "1,3,3"), partial=True).warnings == {}
    with pytest.raises(InvalidRequest, match="values for b are lost.* For example: id=1"):
        topic.append(write_file("2.csv", "id,b,rev", "1,3,3"), partial=True)


@pytest.mark.parametrize(
    ("settings", "source", "row", "hazard"),
    [
        pytest.param({}, {}, "2,1,U", "revived_key", marks=pytest.mark.required),
        ({}, {"where": "op != 'X'"}, "1,2,X", "skipped_update"),
        (
            {"tombstone.skip.older": "true", "soft.delete.column": "gone"},
            {"where": "op != 'X'"},
            "1,2,X",
            "skipped_update",
        ),
    ],
)
def test_a_file_that_stops_changes_no_type(lake, tmp_path, settings, source, row, hazard):
    settings = {"unknown.columns": "add", "inferred.columns": "*", **settings}
    topic = lake.create_topic("t", key="id INT", value="rev INT", order_by="rev", settings=settings)
    mapping = RowMapping.of(delete_when="op = 'D'", **source)
    sources = [DirectorySource(str(tmp_path / "in"), sync=False, mapping=mapping)]
    # One record is merged and one is not, so a lookup reads both tables.
    deliver(tmp_path / "in/1.csv", "id,rev,op", "1,1,I", "2,1,I")
    append_from(get_context(topic), sources)
    topic.merge()
    deliver(tmp_path / "in/2.csv", "id,rev,op", "2,,D")
    append_from(get_context(topic), sources)

    deliver(tmp_path / "in/3.csv", "id,rev,op,ssn", f"{row},a", "3,9000000000,I,b", "4,,D,")
    with pytest.raises(InvalidRequest) as stopped:
        append_from(get_context(topic), sources)
    assert stopped.value.details["accept"][0].startswith(hazard)
    assert lake.topic("t").types.value.simpleString() == "struct<rev:int>"
    topic.resume(accept=stopped.value.details["accept"])
    append_from(get_context(topic), sources)
    assert lake.topic("t").types.value.simpleString() == "struct<rev:bigint,ssn:string>"


def test_a_mass_delete_is_accepted_once(project, cli, spark):
    project(orders=", sync = true")
    deliver("orders/2026-01-01.csv", "id,v,n", *(f"{key},a,1" for key in range(9)))
    deliver("orders/2026-01-02.csv", "id,v,n", "1,a,1", "2,a,1", "3,a,1")
    deliver("orders/2026-01-03.csv", "id,v,n", "1,a,1")
    assert cli("apply").code == 0
    first = cli("run orders")
    assert first.code == 4 and "would delete 6 of 9 rows" in first.err, first
    run_printed(cli, first.err, "--accept")
    second = cli("run orders")
    assert second.code == 4 and "would delete 2 of 3 rows" in second.err, second
    assert [key for key, *_ in read_published(spark, "orders")] == [1, 2, 3]
