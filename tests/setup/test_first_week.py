"""A topic from ``init`` stays right when later files differ from the first."""

import datetime
import json
import re
from decimal import Decimal
from pathlib import Path

import pytest

from tests.job.catalogs import create_schema

HEADER = "id,mag,count,day,fee,closed,note,chosen,op\n"
INIT = "init t ./in --key-columns id --order-by day --delete-when \"op = 'D'\" --types 'chosen DECIMAL(9,2)'"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()


def succeed(cli, command):
    answer = cli(command)
    assert answer.code == 0, answer
    return answer.out + answer.err


def write_dump(name, first):
    Path("in", name).write_text("id,rank\n" + "".join(f"{key},{key - first}\n" for key in range(first, first + 200)))


def read_published(spark):
    return spark.read.format("delta").load(str(Path("lake/t/published").absolute()))


def check_widening(cli, read):
    Path("in/1.csv").write_text(f'{HEADER}1,1.25,7,2026-05-06,,"",,1,I\n2,2.5,8,2026-05-06,,"",,1,I\n')
    succeed(cli, INIT)
    succeed(cli, "run --all")
    Path("in/2.csv").write_text(f'{HEADER}2,1.29999995,0.5,2026-05-06T12:30:00+02:00,19.90,2026-05-07,"",1,U\n')
    assert "the topic now has mag decimal(24,8), count decimal(22,2)" in succeed(cli, "run --all")
    assert dict(read().dtypes) == {
        "id": "bigint",
        "mag": "decimal(24,8)",
        "count": "decimal(22,2)",
        "day": "timestamp_ntz",
        "chosen": "decimal(9,2)",
        "fee": "decimal(18,2)",
        "closed": "date",
    }
    time = datetime.datetime.fromisoformat
    assert sorted(map(tuple, read().select("id", "mag", "count", "day", "fee").collect())) == [
        (1, Decimal("1.25"), 7, time("2026-05-06 00:00"), None),
        (2, Decimal("1.29999995"), Decimal("0.5"), time("2026-05-06 10:30"), Decimal("19.90")),
    ]
    assert "cannot become" not in succeed(cli, "apply")

    Path("in/3.csv").write_text(f"{HEADER}1,1,1,2026-05-08,,,,1.125,U\n")
    assert "chosen should be decimal(9,2) but is 1.125" in cli("run --all").err
    Path("in/3.csv").write_text(f"{HEADER}1,1,1,2026-05-08,,,,1,d\n")
    stopped = cli("run --all")
    assert stopped.code == 2
    assert "Rows whose op is 'd' look like deletes" in stopped.err
    config = Path("lakelog.toml")
    config.write_text(config.read_text().replace("op = 'D'", "upper(op) = 'D'"))
    succeed(cli, "run --all")
    assert [row["id"] for row in read().collect()] == [2]


@pytest.mark.long
def test_inferred_types_follow_later_files(spark, cli):
    check_widening(cli, lambda: read_published(spark))
    succeed(cli, "verify t")
    succeed(cli, "revert t 3.csv --yes")
    assert read_published(spark).count() == 2


@pytest.mark.long
def test_inferred_types_follow_later_files_in_a_catalog(spark, cli):
    with create_schema(spark) as schema:
        config = f'root = "{schema}"\n[session.config]\n"spark.sql.catalogImplementation" = "hive"\n'
        Path("lakelog.toml").write_text(config)
        check_widening(cli, lambda: spark.table(f"{schema}.t_published"))


@pytest.mark.long
def test_dumps_stop_and_are_then_synced(spark, cli):
    write_dump("1.csv", 0)
    succeed(cli, "init t ./in --key-columns id")
    assert "full dump" not in succeed(cli, "run --all")
    write_dump("2.csv", 1)
    assert "2.csv looks like a full dump: it has 199 of 200 live keys" in " ".join(cli("run --all").err.split())

    config = Path("lakelog.toml")
    config.write_text(config.read_text().replace('"./in"', '"./in", sync = true'))
    write_dump("5.csv", 4)
    Path("in/5.csv").write_text(Path("in/5.csv").read_text().replace("\n4,0\n", "\n4,0.5\n"))
    succeed(cli, "run --all")
    ranks = dict(read_published(spark).collect())
    assert (sorted(ranks), ranks[4]) == (list(range(4, 204)), Decimal("0.5"))


@pytest.mark.long
def test_columns_that_were_empty_and_a_first_delete_in_json(spark, cli):
    Path("in/1.json").write_text(
        '{"id": 1, "n": 1, "items": [], "Closed At": null, "deleted": null}\n{"id": 2, "n": 2, "items": []}\n'
    )
    assert "--delete-when deleted" in succeed(cli, "init t ./in --yes")
    succeed(cli, "run --all")
    Path("in/2.json").write_text(
        '{"id": 1, "n": 0.5, "items": [{"price": 19.9, "on": "2026-05-06"}], "Closed At": "2026-05-06T10:00:00Z"}\n'
        '{"id": 2, "deleted": true}\n'
    )
    succeed(cli, "run --all")
    types = dict(read_published(spark).dtypes)
    assert (types["items"], types["closed_at"]) == ("array<struct<on:date,price:decimal(18,2)>>", "timestamp")
    assert read_published(spark).selectExpr("id", "n", "items[0].price").collect() == [
        (1, Decimal("0.5"), Decimal("19.90"))
    ]
    assert "19.9" in succeed(cli, "sql 'SELECT items FROM t'")
    succeed(cli, "revert t 2.json --yes")
    assert sorted(read_published(spark).select("id", "n").collect()) == [(1, 1), (2, 2)]


@pytest.mark.long
def test_a_first_flag_an_archived_file_and_an_edited_setting(spark, cli):
    header = "id,status,is_deleted\n"
    Path("in/1.csv").write_text(f"{header}1,new,N\n2,new,N\n")
    succeed(cli, "init t ./in --recursive --yes")
    Path("in/2.csv").write_text(f"{header}1,paid,N\n2,new,Y\n")
    assert "Warning" not in succeed(cli, "run --all")

    Path("in/done").mkdir()
    Path("in/1.csv").rename("in/done/1.csv")
    config = Path("lakelog.toml")
    config.write_text(config.read_text().replace("settings = {", 'settings = {"input.hazards" = "warn", '))
    stopped = cli("run --all")
    assert (stopped.code, 'input.hazards is "fail" in the lake' in stopped.err) == (2, True), stopped
    succeed(cli, "apply")
    assert "skipped done/1.csv (a copy of 1.csv)" in succeed(cli, "run --all")
    assert read_published(spark).collect() == [(1, "paid")]


@pytest.mark.long
def test_spreadsheet_with_a_total_that_is_saved_over_itself_in_a_catalog(spark, cli):
    with create_schema(spark) as schema:
        config = Path("lakelog.toml")
        config.write_text(f'root = "{schema}"\n[session.config]\n"spark.sql.catalogImplementation" = "hive"\n')
        Path("in/stock.csv").write_text("id,qty\n1,5\n2,6\n3,7\nTotal,18\n")
        warning = " ".join(succeed(cli, "init t ./in --key-columns id").split())
        (advice,) = re.findall(r"--replace and (--where .*) to skip a total row", warning)
        assert "except for" not in succeed(cli, f"init t ./in --key-columns id --replace --yes {advice}")
        succeed(cli, "run --all")
        Path("in/stock.csv").write_text("id,qty\n1,5\n3,8\n4,1\nTotal,14\n")
        assert "set sync = true" in cli("run --all").err
        config.write_text(config.read_text().replace('"./in"', '"./in", sync = true'))
        succeed(cli, "run --all")
        assert dict(spark.table(f"{schema}.t_published").collect()) == {"1": 5, "3": 8, "4": 1}


@pytest.mark.long
def test_parquet_dates_that_become_zoned_times(spark, cli):
    import pyarrow.parquet

    def write(key, value, chosen):
        columns = {"id": [key], "Order Day": [value], "steps": [[{"on": value, "due": day}]], "chosen": [chosen]}
        pyarrow.parquet.write_table(pyarrow.table(columns), f"in/{key}.parquet")

    day = datetime.date(2026, 5, 6)
    time = datetime.datetime.fromisoformat("2026-05-07T12:30:00+02:00")
    write(1, day, day)
    succeed(cli, "init t ./in --key-columns id --order-by none --types 'chosen DATE'")
    succeed(cli, "run --all")
    write(2, time, time)
    assert "chosen is timestamp, the topic has date" in cli("run --all").err
    write(2, time, day)
    assert "the topic now has order_day timestamp_ntz" in succeed(cli, "run --all")
    assert dict(read_published(spark).dtypes)["steps"].count("due:date") == 1
    assert sorted(read_published(spark).selectExpr("id", "string(order_day)", "string(steps[0].on)").collect()) == [
        (1, "2026-05-06 00:00:00", "2026-05-06 00:00:00"),
        (2, "2026-05-07 10:30:00", "2026-05-07 10:30:00"),
    ]


def propose(cli, options=""):
    """Return the section of a dry run. These tests have no Spark session, so it must not need one."""
    answer = cli(f"init t ./in --key-columns id --dry-run --json {options}")
    assert answer.code == 0, answer
    return json.loads(answer.out)["section"]


@pytest.fixture
def without_java(monkeypatch):
    monkeypatch.setattr("lakelog.project.settings.Settings.open_lake", lambda _: pytest.fail("Spark was started"))


@pytest.mark.parametrize(
    ("name", "texts", "expected"),
    [
        ("mag", ["1.25", "2.5"], "DECIMAL(18,2)"),
        ("depth", ["10.2", "38.8231658936"], "DOUBLE"),
        ("depth", ["1e-05", "2"], "DOUBLE"),
        ("unit_price", ["10.2", "0.17000000000000001"], "DECIMAL(23,17)"),
        ("ether", ["1.5", "1.123456789012345678"], "DECIMAL(23,18)"),
        ("fixed", ["1.5000000000", "1.1234567891"], "DECIMAL(18,10)"),
        ("big", ["99999999999999999999", "1"], "DECIMAL(38,0)"),
        ("zip", ["01067", "10115"], "STRING"),
        ("paid", ["True", "false", ""], "BOOLEAN"),
        ("day", ["2026-05-06", "14.03.2026"], "DATE"),
        ("day", ["2026-05-06", "2026-05-06T10:00:00Z"], "TIMESTAMP"),
        ("day", ["02/04/2026"], "STRING"),
    ],
)
def test_types_are_proposed_without_java(cli, without_java, name, texts, expected):
    Path("in/1.csv").write_text(f"id,{name}\n" + "".join(f"1,{text}\n" for text in texts))
    assert propose(cli)["value"] == f"{name} {expected}"


def test_every_format_is_proposed_without_java(cli, without_java):
    import pyarrow.parquet

    Path("in/1.csv").write_text('id;Net Price;op;later\n1;"1.250,50";D;\n')
    section = propose(cli, "--decimal-comma --thousands-separator . --delete-when \"op = 'D'\"")
    assert section["value"] == "net_price DECIMAL(18,2)"
    assert section["settings"] == {
        "publish.table": True,
        "deletion.vectors.auto": True,
        "unknown.columns": "add",
        "inferred.columns": "*,later",
    }

    Path("in/1.csv").unlink()
    Path("in/1.json").write_text(
        '[{"id": 1, "at": "2026-05-06", "geo": {"xy": [1, 2.5]}, "any": 1}, {"id": 2, "any": ""}]'
    )
    pyarrow.parquet.write_table(pyarrow.table({"id": [3], "n": pyarrow.array([1], "int32")}), "in/2.parquet")
    section = propose(cli)
    assert section["value"] == "at DATE, geo STRUCT<xy: ARRAY<DECIMAL(18,2)>>, any VARIANT, n INT"
    assert "input.hazards" not in section["settings"]

    Path("in/3.csv").write_text("id,n\n1,2\n1,2\n1,2\n1,2,3\n")
    assert "3.csv, line 5: does not have as many fields" in cli("init t ./in --dry-run").err


def test_empty_arrays_wait_for_a_type_and_empty_fields_are_reported(cli, without_java):
    Path("in/1.json").write_text('{"id": 1, "tags": [], "geo": {"city": "Oslo", "zip": null}}')
    section = propose(cli)
    assert section["value"] == "geo STRUCT<city: STRING, zip: STRING>"
    assert section["settings"]["inferred.columns"] == "*,tags"
    assert "STRING was chosen for what has no value yet in geo" in cli("init t ./in --dry-run").err


def test_ambiguous_values_are_reported(cli, without_java):
    Path("in/1.csv").write_text("id,day,qty,fee\n1,02/04/2026,950,NA\n2,,1.200,1\n")
    assert "The format of the numbers in qty is not settled" in cli("init t ./in --dry-run").err
    warnings = cli("init t ./in --dry-run --thousands-separator ,").err
    assert "--date-format d/M/yyyy ('02/04/2026' is 2026-04-02), or --date-format M/d/yyyy" in warnings
    assert "NA is loaded as text in fee" in warnings
    Path("in/1.csv").write_text("id,qty,kg\n1,950,0.950\n2,1.200,1.200\n")
    assert "period" not in cli("init t ./in --dry-run").err
    Path("in/1.csv").write_text("id,qty,fee\n1,950,NA\n2,1.200,1\n")
    assert propose(cli, "--decimal-comma --thousands-separator . --null NA")["value"] == "qty BIGINT, fee BIGINT"


def test_one_word_among_numbers_is_reported(cli, without_java):
    Path("in/1.csv").write_text("id,qty,size\n1,5,38\n2,-,M\n3,7,40\nTotal,12,L\n")
    warnings = cli("init t ./in --key-columns id --dry-run").err
    assert re.findall(r"for (\w+), which has numbers except for '(.*?)'", warnings) == [("id", "Total"), ("qty", "-")]
    assert propose(cli, "--null -")["value"] == "qty BIGINT, size STRING"


def test_sync_is_proposed_for_dumps(cli, without_java):
    write_dump("1.csv", 0)
    write_dump("2.csv", 150)
    assert "sync" not in propose(cli)["sources"][0]
    assert propose(cli, "--sync")["sources"][0]["sync"] is True
    write_dump("3.csv", 151)
    assert propose(cli)["sources"][0]["sync"] is True
    assert propose(cli, "--no-sync")["sources"][0]["sync"] is False
    assert "suggests --key-columns id --sync" in cli("init t ./in").err
