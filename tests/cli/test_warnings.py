"""The warnings that the manual promises reach the terminal.

Those that need a database, a broker or an object store are tested with that server. For the rest, see also
job/test_alerts.py, ingest/test_hazards.py, ingest/test_order_files.py, api/test_reads.py and the guides' examples.
"""

import json
import logging
import os
from pathlib import Path

import pytest

from lakelog import Lake, LakelogWarning
from lakelog.job import entry
from lakelog.model.warning import warn
from lakelog.storage import lock
from tests.administrator import vacuum_everything
from tests.job.catalogs import create_schema

# Under this policy, a hazard is printed as a warning too.
CREATE = "topic create t --key 'id INT' --value 'item STRING, rev INT' --set input.hazards=warn"


def write(name, *lines):
    """Write lines of text or JSON, in a file that is too old to be still growing."""
    Path(name).write_text("".join(f"{line if isinstance(line, str) else json.dumps(line)}\n" for line in lines))
    os.utime(name, (1, 1))
    return name


def configure(source='"./in"', rest=""):
    Path("lakelog.toml").write_text(f'root = "./lake"\n[topics.t]\nsources = [{source}]\n{rest}')


@pytest.fixture
def expect(spark, cli, tmp_path, monkeypatch):
    """Run a command in a new project, check that it prints each of the warnings once, and return its result."""
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    configure()

    def run(command, *warnings):
        result = cli(command)
        assert result.code == 0, result.err
        lines = [line for line in result.err.splitlines() if line.startswith("Warning: ")]
        assert [sum(warning in line for line in lines) for warning in warnings] == [1] * len(warnings), result.err
        return result

    return run


@pytest.mark.long
def test_every_entry_point_shows_a_warning(expect, spark, tmp_path, monkeypatch, capsys):
    text = "Every write to the log gives this warning."
    hold_lock = lock._hold_lock

    def warn_and_hold(session, table, creating):
        if str(table).endswith("bronze"):
            warn(text)
        return hold_lock(session, table, creating)

    monkeypatch.setattr(lock, "_hold_lock", warn_and_hold)
    expect(CREATE, text)
    write("in/1.csv", "id,item,rev", "1,bolt,1")
    result = expect("run t --json --debug", text)
    assert text in " ".join(json.loads(result.out)["warnings"])
    for choice in ("that Spark prepared", "the plan for a small table", "reading metadata with delta-rs"):
        assert choice in result.err
    assert logging.getLogger("lakelog").level == logging.NOTSET

    write("in/2.csv", "id,item,rev", "1,nut,2")
    assert entry.run("run", ["--topic", "t"]) == 0
    printed = capsys.readouterr().err
    assert printed.count(text) == 1 and "DEBUG" not in printed

    with pytest.warns(LakelogWarning, match=text) as caught:
        Lake(spark, "./lake").topic("t").configure({"segment.ms": 60_000})
    assert caught[0].filename == __file__


def test_report_that_cannot_be_written(stored, cli, tmp_path, monkeypatch):
    def fail(file, content, **options):
        raise OSError("No space left on device")

    monkeypatch.setattr("lakelog.run.reporting.report_files.write", fail)
    result = cli(f"--root {stored.root} run absent --report {tmp_path}/run.json --metrics-file {tmp_path}/run.prom")
    assert result.code == 5
    assert "Warning: cannot write the report" in result.err and "Warning: cannot write the metrics" in result.err


@pytest.mark.long
def test_warnings_about_appended_files(expect):
    expect(f"{CREATE} --order-by rev --set unknown.columns=add --set inferred.columns=rev")
    write("1.csv", "id,item,rev", "001,bolt,1", "2,nut,1")
    write("2.csv", "id,item,rev", "3,pin,1", "2,nut,1")
    expect("append t 2.csv 1.csv", "Files load in path order", "has leading zeros")
    expect(f"append t {write('3.csv', 'id,item,rev', '1,old,2', '4,cog,1')} --where \"item != 'old'\"", "where skips")
    expect(f"append t {write('4.csv', 'id,item,rev', '2,d,2')} --delete-when \"item = 'D'\"", "look like deletes")
    expect(f"append t {write('5.csv', 'id,item', '2,nut')}", "has no ordering column rev")
    expect(f"append t {write('6.ndjson', {'key': {'id': 2}})}", "has keys but no values")
    expect(f"append t {write('7.csv', 'id,item,rev,size', '5,rod,1,L')}", "Added to the topic")
    expect(f"append t {write('8.csv', 'id,item,rev,size', f'5,rod,{2**40},L')}", "To fit the input")


@pytest.mark.long
def test_append_from_standard_input_warns_of_a_failed_rule(expect, cli, tmp_path):
    rule = {"type": "expect_column_values_to_not_be_null", "severity": "warning", "kwargs": {"column": "item"}}
    Path("suites/t").mkdir(parents=True)
    write("suites/t/append.json", {"name": "t.append", "expectations": [rule]})
    expect(f"{CREATE} --set quality.suites={tmp_path}/suites")
    result = cli("append t -", stdin='{"id": 1, "item": null, "rev": 1}\n')
    assert "Warning: 1 record failed rule column_values_to_not_be_null(item)" in result.err


@pytest.mark.long
def test_warnings_about_dumps(expect):
    expect(f"{CREATE} --order-by rev")
    for day in (1, 2):
        write(f"in/{day}.csv", "id,item,rev", *(f"{key},bolt,{day}" for key in range(day - 2, 12)))
    expect("run t", "2.csv looks like a full dump")
    write("dump.csv", "id,item,rev", "1,old,0", *(f"{key},bolt,2" for key in range(2, 12)))
    expect("sync t dump.csv", "the table has a later version")
    expect(f"append t {write('again.csv', 'id,item,rev', '0,bolt,2')}", "brings back 1 deleted key")
    Path("in/1.csv").rename("in/3.csv")
    assert "3.csv (a copy of 1.csv)" in expect("run t").out


@pytest.mark.long
def test_warnings_about_dms(expect):
    expect(CREATE)
    append = "append t --from in --preset dms"
    write("in/LOAD00000001.csv", "id,item,rev", "1,bolt,1")
    expect(append)
    Path("in/LOAD00000001.csv").unlink()
    write("in/20260301-090000123.csv", "Op,id,item,rev", "U,2,bolt,2")
    expect(append, "updates keys that the topic does not have", "files that were loaded earlier are gone")


def build_change(key, fields, *, op="u", **source):
    """Build a Debezium message with a schema, whose row has ``id`` and those of ``item`` and ``rev`` in ``fields``."""
    types = {"id": {"type": "int32"}, "item": {"type": "string", "default": "none"}, "rev": {"type": "int32"}}
    row = {"id": key, **fields}
    after = {"type": "struct", "field": "after", "fields": [{"field": n, "optional": True, **types[n]} for n in row]}
    payload = {"op": op, "after": row, "source": {"connector": "mysql", "file": "binlog.000001", **source}}
    return {"key": {"id": key}, "value": {"schema": {"type": "struct", "fields": [after]}, "payload": payload}}


@pytest.mark.long
def test_warnings_about_debezium(expect):
    expect(f"{CREATE} --set compaction.strategy=header --set compaction.strategy.header=source.position")
    write(
        "1.ndjson",
        build_change(1, {"item": "none", "rev": 1}, pos=100),
        build_change(2, {"item": "nut"}, pos=2**32 - 1),
        {"key": {"serverName": "shop"}, "value": {"ts_ms": 1}},
    )
    warnings = ("Column item has its default", "no longer has the column rev", "positions wrap around", "heartbeat")
    expect("append t 1.ndjson --decode debezium", *warnings)
    write("2.ndjson", build_change(1, {"item": "bolt"}, op="r", file="binlog.000002", pos=100, snapshot="last"))
    expect("append t 2.ndjson --decode debezium", "A full snapshot has ended without 1 key")


@pytest.mark.long
def test_warnings_about_maxwell_and_mongodb(expect):
    expect(f"{CREATE} --set compaction.strategy=header --set compaction.strategy.header=source.position")
    insert = {"database": "shop", "table": "t", "type": "insert", "data": {"id": 1, "item": "bolt", "rev": 1}}
    expect(f"append t {write('1.ndjson', insert | {'position': 'binlog.000001:100'})} --decode maxwell")
    write("2.ndjson", insert | {"position": "binlog.000001:200"})
    expect("append t 2.ndjson --decode maxwell", "probably truncated or recreated")

    expect("topic create documents --key 'id INT' --value 'size STRUCT<width: INT>' --set input.hazards=warn")
    update = {
        "op": "u",
        "source": {"connector": "mongodb"},
        "updateDescription": {"updatedFields": '{"size.width": 2}'},
    }
    expect(f"append documents {write('stored.ndjson', {'id': 1, 'size': {'width': 1}})}")
    write("3.ndjson", {"key": {"id": "1"}, "value": update})
    expect("append documents 3.ndjson --decode mongodb", "changes part of size")


@pytest.mark.long
def test_warnings_of_verify(expect, spark):
    expect(f"{CREATE} --partitions 2")
    topic = Lake(spark, "./lake").topic("t")
    topic.append([{"key": {"id": 1}, "value": {"item": "bolt"}, "partition": 0}])
    topic.snapshot("monday")
    topic.append([{"key": {"id": 1}, "value": {"item": "nut"}, "partition": 1}])
    topic.merge()
    vacuum_everything(spark, topic.silver)
    expect("verify t", "1 key in more than one partition", "The snapshot monday is lost")


@pytest.mark.long
def test_warning_about_a_late_key_after_an_adoption(expect, spark, tmp_path):
    spark.sql("SELECT 1 AS id, 5 AS rev").write.format("delta").save(str(tmp_path / "table"))
    Lake(spark, "./lake").adopt("t", tmp_path / "table", key_columns="id", order_by="rev")
    expect(f"append t {write('1.csv', 'id,rev', '2,4')}", "older than the newest adopted row")


@pytest.mark.long
def test_warning_about_a_correction_under_a_partial_update(expect, spark):
    expect(f"{CREATE} --order-by rev")
    topic = Lake(spark, "./lake").topic("t")
    topic.append(write("1.csv", "id,item,rev", "1,blot,1"))
    topic.append([{"id": 1, "rev": 2}], partial=True)
    expect("revert t 1.csv --yes", "later updates or syncs relied on the load")
    expect(f"append t {write('1.csv', 'id,item,rev', '1,bolt,1', '2,nut,1')}", "skipped for later partial updates")


@pytest.mark.long
def test_warnings_about_a_restricted_catalog(expect, spark, monkeypatch):
    """The errors are Unity Catalog's. platforms/test_behaviors.py gets them from the real server."""
    run_sql = type(spark).sql

    def restrict(session, statement, *arguments, **options):
        if statement.startswith("CREATE OR REPLACE VIEW"):
            raise RuntimeError("Catalog unity does not support views")
        if statement.startswith("VACUUM"):
            raise RuntimeError("[DELTA_UNSUPPORTED_CATALOG_MANAGED_TABLE_OPERATION] VACUUM is blocked")
        return run_sql(session, statement, *arguments, **options)

    monkeypatch.setattr(type(spark), "sql", restrict)
    # Every table has this property, and so counts as managed by the catalog.
    monkeypatch.setattr("lakelog.storage.catalog.CATALOG_MANAGED", "lakelog.format")
    configure(rest='[session.config]\n"spark.sql.catalogImplementation" = "hive"')
    with create_schema(spark) as schema:
        expect(f"{CREATE} --root {schema}", "cannot create or replace views")
        expect(f"erase t 1 --yes --root {schema}", "The key will leave query results, but not the files")
