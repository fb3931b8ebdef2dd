"""A renamed column stops a source once, and a new one is read as ``init`` would have read it."""

import json
import re
from decimal import Decimal
from pathlib import Path

import pyarrow
import pytest

from lakelog import InvalidConfig, InvalidRequest, Lake
from lakelog.ingest.columns import match_aliases
from lakelog.ingest.inputs.json_lines import JsonLines
from lakelog.ingest.inputs.renames import pair_names, rename_fields
from lakelog.ingest.request import Request
from lakelog.model import config


@pytest.mark.parametrize(
    ("found", "pairs"),
    [
        ("sku,Title,region", {"sku": "id", "title": "name"}),
        ("id,Sales Region,Full Name", {"sales_region": "region", "full_name": "name"}),
        ("id,title,region,city", {"title": "name"}),
        ("ID,name,region,city", {}),
        ("id,op,region", {}),
    ],
)
def test_names_are_paired_by_likeness_and_then_by_position(found, pairs):
    assert pair_names(["id", "name", "region"], found.split(","), ["op"]) == pairs


@pytest.mark.parametrize("text", ["title", "title=", "a=b=c", "a=b,a=c", "a=b,B=c"])
def test_malformed_aliases_are_rejected(text):
    with pytest.raises(InvalidConfig, match="must be ALIAS=COLUMN pairs"):
        config.parse({"column.aliases": text})


def test_a_column_may_not_have_two_of_its_names():
    with pytest.raises(InvalidRequest, match="both 'Name' and 'Title'"):
        match_aliases(["Title", "Name"], {"title": "name"})


@pytest.mark.long
def test_only_top_level_json_fields_are_renamed(spark):
    inner = '"a": {"full_name": [{"full_name": "}"}]}, "b": "\\"full_name\\":", "c": "full_name"'
    long = '"a": [' + '{"b": "c"}, ' * 50_000 + "1.10]"
    expected = {
        f'{{{inner}, "Full Name" : 1}}': f'{{{inner}, "name$": 1}}',
        f'{{{long}, "full_name": 1}}': f'{{{long}, "name$": 1}}',
        '{"gr\\u00f6\\u00dfe": 1, "Full_Name": 2}': '{"size": 1, "name$": 2}',
        f"{{{inner}}}": f"{{{inner}}}",
    }
    lines = JsonLines(Request(spark.createDataFrame(pyarrow.table({"text": list(expected)}))))
    renamed = rename_fields(lines, {"full_name": "name$", "größe": "size"}).origin.rows
    assert [text for (text,) in renamed.collect()] == list(expected.values())


@pytest.mark.long
@pytest.mark.parametrize("form", ["csv", "json"])
def test_a_sender_renames_and_adds_columns(spark, cli, tmp_path, monkeypatch, form):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()

    def deliver(day, row):
        text = (
            json.dumps({"data": [row]}) if form == "json" else f"{','.join(row)}\n{','.join(map(str, row.values()))}\n"
        )
        Path(f"in/{day}.{form}").write_text(text)

    def succeed(command):
        answer = cli(command)
        assert answer.code == 0, answer
        return answer.out + answer.err

    def follow_advice():
        stopped = cli("append t")
        assert stopped.code == 2, stopped
        succeed(re.findall(r"accept both names from now on with `lakelog (.*?)`", stopped.err)[0])

    deliver(1, {"id": 1, "name": "a"})
    succeed("init t ./in --yes")
    deliver(2, {"id": 2, "title": "b"})
    follow_advice()
    deliver(3, {"sku": 3, "name": "c", "Unit Price": 5})
    follow_advice()
    assert "unknown.columns=add: unit_price bigint" in succeed("append t")
    native = Lake("./lake").topic("t")
    native.append({"sku": 5, "Title": "e"})
    native.append(pyarrow.table({"sku": [6], "Title": ["f"], "unit_price": [1]}))
    deliver(4, {"id": 4, "title": "d", "Unit Price": 0.25})
    succeed("append t")
    rows = Lake(spark, "./lake").topic("t").latest(fresh=True).select("id", "name", "unit_price").collect()
    assert sorted(rows) == [
        (1, "a", None),
        (2, "b", None),
        (3, "c", 5),
        (4, "d", Decimal("0.25")),
        (5, "e", None),
        (6, "f", 1),
    ]


@pytest.mark.long
def test_a_suspicious_new_column_loads_once_it_is_listed(lake, write_file):
    settings = {"unknown.columns": "add", "inferred.columns": "*"}
    topic = lake.create_topic("t", key="id INT", value="name STRING", settings=settings)
    path = write_file("in.csv", "id,op,fee", '1,D,""', "2,I,1.5")
    with pytest.raises(InvalidRequest, match="op may mark deletes.*looks like a renaming.*add op,fee to the topic's"):
        topic.append(path)
    topic.configure({"inferred.columns": "*,op,fee", "input.hazards.allowed": "ignored_delete"})
    topic.append(path)
    assert topic.types.value.simpleString() == "struct<name:string,op:string,fee:decimal(18,2)>"
