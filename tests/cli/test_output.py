"""CLI output: damaged topics, offsets, decimals, CSV round trips, progress and logging."""

from __future__ import annotations

import io
import json
import logging
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from pyspark.sql import SparkSession

from lakelog import Conflict, Lake
from lakelog.api.operations import merge
from lakelog.cli.console.output import print_rows
from lakelog.cli.console.progress import show_progress
from tests.conftest import CliResult

Cli = Callable[..., CliResult]


@pytest.fixture
def here(spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "lakelog.toml").write_text('root = "./lake"\n')
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.long
def test_import_output(here: Path, cli: Cli, spark: SparkSession) -> None:
    topic = Lake(spark, str(here / "lake")).create_topic("orders", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "1"}, {"key": "b", "value": "1"}])
    topic.snapshot("s")
    topic.append([{"key": "a", "value": None}, {"key": "c", "value": "1"}])
    topic.export(here / "out", "s")
    answer = cli("snapshot import ./out --name again")
    assert (answer.code, answer.out.splitlines()[1:]) == (
        0,
        [
            "  2 live rows, 0 tombstones; the log has offsets [2, 4) of partition 0",
            "  2 records waiting for the next merge",
        ],
    )


@pytest.mark.long
def test_status_lists_damaged_topic_with_others(here: Path, cli: Cli, spark: SparkSession) -> None:
    lake = Lake(spark, str(here / "lake"))
    for name in ("a", "b", "c"):
        topic = lake.create_topic(name, key="STRING", value="STRING", partitions=2 if name == "c" else 1)
        topic.append([{"key": "a", "value": "1"}])
        topic.merge()
    spark.sql(f"DELETE FROM delta.`{lake.root}/b/silver`")
    answer = cli("status")
    rows = {line.split()[0]: line for line in answer.out.splitlines()[2:]}

    assert answer.code == 70
    assert list(rows) == ["a", "b", "c"]
    assert rows["a"].endswith("ok") and rows["b"].endswith("DAMAGED")
    details = cli("status a c").out.splitlines()[4:]
    assert details[0] == "a: rule offset, epoch 0, log [0, 1)."
    assert details[1].startswith("a: storage ")
    assert "0: [0, " in details[2] and "1: [0, " in details[2]
    assert answer.err.startswith("Error (DAMAGED): ") and answer.err.count("\n") == 1
    assert "`lakelog repair b`" in answer.err
    entries = json.loads(cli("status --json").out)["topics"]
    assert [(entry["topic"], entry.get("error"), entry.get("records")) for entry in entries] == [
        ("a", None, 1),
        ("b", "DAMAGED", None),
        ("c", None, 1),
    ]
    assert cli("status a c").code == 0
    assert cli("sql 'SELECT count(*) FROM a' --format csv").code == 0
    assert cli("latest b").code == 70
    assert cli("latest b --at 1 --format csv").out.count("\n") == 2


@pytest.mark.long
def test_read_includes_offsets(here: Path, cli: Cli) -> None:
    cli("topic create orders --key STRING --value 'DECIMAL(20,2)' --partitions 2")
    answer = cli(
        "append orders -",
        '{"key": "a", "value": 1.5, "partition": 1}\n{"key": "b", "value": "123456789012345678.25", "partition": 1}\n',
    )
    assert answer.out == "orders: appended 2 records: offsets [0, 2) of partition 1\n"
    read = json.loads(cli("read orders --json").out)["records"]
    assert [(record["partition"], record["offset"], record["epoch"], record["value"]) for record in read] == [
        (1, 0, 0, "1.50"),
        (1, 1, 0, "123456789012345678.25"),
    ]
    # --format json omits the fields that append assigns.
    records = cli("read orders --format json").out
    assert "offset" not in records
    assert cli("append orders -", records).out == "orders: appended 2 records: offsets [2, 4) of partition 1\n"
    assert cli("sql 'SELECT 1 AS a, 2 AS a' --format csv").out == "a,a\n1,2\n"


@pytest.mark.long
def test_describe_fits_100_columns(here: Path, cli: Cli) -> None:
    fields = ", ".join(f"a_long_field_{number} STRING" for number in range(30))
    cli(["topic", "create", "wide", "--key", "BIGINT", "--value", fields])
    for command in ("topic describe wide", "lake describe"):
        answer = cli(command)
        assert answer.code == 0
        assert max(map(len, answer.out.splitlines())) <= 100
        assert "message.timestamp.before.max.ms" in answer.out


class Terminal(io.StringIO):
    """A stream that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


def test_rows_too_wide_for_the_terminal_have_one_field_per_line(capsys, monkeypatch) -> None:
    def show(width: int, *, is_terminal: bool) -> list[str]:
        monkeypatch.setenv("COLUMNS", str(width))
        monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
        print_rows(["id", "_valid_from", "note"], [[1, "2026-05-06T10:00:00Z", "a\nb"], [2, None, "c"]])
        return capsys.readouterr().out.splitlines()

    assert show(31, is_terminal=True) == [
        *("-- row 1", "id            1", "_valid_from   2026-05-06T10:00:00Z", "note          a\\nb"),
        *("-- row 2", "id            2", "_valid_from   NULL", "note          c"),
    ]
    assert len(show(32, is_terminal=True)) == len(show(31, is_terminal=False)) == 4


@pytest.mark.long
@pytest.mark.classic("Spark Connect clients cannot see task progress")
def test_progress_only_on_terminal(spark: SparkSession, monkeypatch: pytest.MonkeyPatch) -> None:
    from pyspark.sql import functions as F

    shown, piped = Terminal(), io.StringIO()
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys, "stderr", shown)
    with show_progress("orders: merging", spark) as tell:
        slow = F.udf(lambda one: time.sleep(0.5) or one, "bigint")
        spark.range(4, numPartitions=4).select(slow("id")).collect()
        tell(3, 5)
        time.sleep(0.5)
    monkeypatch.setattr(sys, "stderr", piped)
    with show_progress("orders: merging", spark) as tell:
        tell(3, 5)

    assert "orders: merging" in shown.getvalue()
    assert " of 4 tasks" in shown.getvalue()
    assert "3 of 5 records" in shown.getvalue()
    assert piped.getvalue() == ""


@pytest.mark.long
def test_operations_and_retries_are_logged(
    lake: Lake, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    caplog.set_level(logging.INFO, logger="lakelog")
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "1"}])
    tries = iter([Conflict("commit conflict")])
    once = merge.plan_merge

    def second(*args: object, **named: object) -> object:
        for error in tries:
            raise error
        return once(*args, **named)  # type: ignore[arg-type]

    monkeypatch.setattr(merge, "plan_merge", second)
    topic.merge()
    topic.configure({"segment.ms": 5000})
    entries = [(record.levelname, record.getMessage()) for record in caplog.records if record.name == "lakelog"]

    assert entries[0] == ("INFO", "orders: appended 1 record at {0: (0, 1)}, version 1")
    assert entries[1] == ("WARNING", "orders: commit conflict with another merge; attempt 2 of 20")
    assert [record.retry_attempt for record in caplog.records if hasattr(record, "retry_attempt")] == [2]
    assert entries[2] == ("INFO", "orders: merged 1 record up to {0: 1}, version 1")
    assert entries[3] == ("INFO", "orders: configured {'segment.ms': 5000}")


@pytest.mark.long
def test_lake_and_topic_repr(lake: Lake) -> None:
    assert repr(lake) == f"<Lake {lake.root}>"
    assert "<table>" in lake._repr_html_()
    topic = lake.create_topic("orders", key="id BIGINT", value="status STRING", partitions=2)

    assert (
        repr(topic) == f"<Topic orders: root {lake.root}, key struct<id:bigint>, value struct<status:string>,"
        " partitions 2, rule offset>"
    )
    assert "<td>orders</td>" in lake._repr_html_()
    assert "<td>struct&lt;id:bigint&gt;</td>" in topic._repr_html_()


@pytest.mark.long
def test_create_like_previews_types(here: Path, cli: Cli) -> None:
    (here / "orders.csv").write_text("order_id;status\n1;new\n2;shipped\n")
    shown = '--key "order_id BIGINT" --value "status STRING"\n'
    create = "topic create orders --like orders.csv --key-columns order_id --delimiter ';'"

    assert cli(f"{create} --dry-run") == CliResult(0, shown, "")
    assert cli(f"{create.replace('orders.csv', f'file://{here}/orders.csv')} --dry-run") == CliResult(0, shown, "")
    assert json.loads(cli(f"{create} --dry-run --json").out) == {"key": "order_id BIGINT", "value": "status STRING"}
    refused = cli(create)
    assert (refused.code, refused.out) == (2, "")
    assert refused.err.startswith(shown) and "cannot ask for confirmation without a terminal" in refused.err
    assert not (here / "lake").exists()
    result = cli(f"{create} --value 'status STRING, note STRING' --yes")
    assert (result.code, result.err) == (0, '--key "order_id BIGINT" --value "status STRING, note STRING"\n')
    assert cli("append orders orders.csv --delimiter ';'").code == 0
    missing = cli("topic create t --like nothing.csv --key-columns a --yes")
    assert (missing.code, missing.out) == (5, "")
    assert "nothing.csv: there is no such file" in missing.err
    assert cli("topic create t --key-columns a").code == 2


@pytest.mark.long
def test_csv_output_round_trips(here: Path, cli: Cli) -> None:
    """Empty strings are quoted and NULL is not. Otherwise a round trip would turn a value into a delete."""
    cli("topic create t --key 'id STRING' --value 'a STRING, b STRING, n DECIMAL(5,2), f BOOLEAN, l ARRAY<INT>'")
    first = {"a": "", "b": None, "n": "1.50", "f": True, "l": [1, 2]}
    values = [
        first,
        {"a": '"', "b": ",", "n": None, "f": None, "l": None},
        {"a": "\n", "b": "\r", "n": None, "f": False, "l": None},
    ]
    (here / "t.ndjson").write_text(
        "".join(json.dumps({"key": {"id": f"k{index}"}, "value": value}) + "\n" for index, value in enumerate(values))
    )
    assert cli("append t t.ndjson").code == cli("merge t").code == 0
    columns = "id, a, b, n, f"
    output = cli(f"sql 'SELECT {columns} FROM t ORDER BY id' --engine duckdb --format csv").out
    assert output == 'id,a,b,n,f\nk0,"",,1.50,true\nk1,"""",",",,\nk2,"\n","\r",,false\n'
    assert cli("latest t --format csv --limit 1").out.splitlines()[1].startswith('k0,"",,1.50,true,"[1, 2]",0,0,')
    (here / "back.csv").write_bytes(output.encode())
    cli("topic create again --key 'id STRING' --value 'a STRING, b STRING, n DECIMAL(5,2), f BOOLEAN'")
    assert cli("append again back.csv").code == cli("merge again").code == 0
    assert cli(f"sql 'SELECT {columns} FROM again ORDER BY id' --engine duckdb --format csv").out == output
    assert cli("sql 'SELECT NULL AS x' --engine duckdb --format csv").out == 'x\n""\n'


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "fragment"),
    [
        ("id,\n0,1\n", "column 2 has no name, but has the value '1'."),
        ("a;b|c\n1;2|3\n", "the delimiter is ambiguous. Specify --delimiter ';' or --delimiter '|'."),
    ],
)
def test_bad_csv_header_hints(here: Path, cli: Cli, text: str, fragment: str) -> None:
    (here / "a.csv").write_text(text)
    result = cli("topic create t --like a.csv --key-columns id --yes")
    assert (result.code, f"Error (INVALID_REQUEST): {here}/a.csv" in result.err, fragment in result.err) == (
        2,
        True,
        True,
    ), result.err
