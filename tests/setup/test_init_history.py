"""``init`` on a directory that already has a history, with renamed columns and empty dumps."""

import json
import re
from pathlib import Path

import pyarrow.csv
import pyarrow.parquet
import pytest

from lakelog import Lake

ROWS = "".join(f"{number},item {number}\n" for number in range(12))


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()


def deliver(*texts, form="csv"):
    """Write each CSV text as the next day's file, in a format."""
    for text in texts:
        path = Path(f"in/2020-01-{len(list(Path('in').iterdir())) + 1:02}.{form}")
        path.write_text(text)
        if form == "json":
            path.write_text(json.dumps(pyarrow.csv.read_csv(path).to_pylist()))
        elif form == "parquet":
            pyarrow.parquet.write_table(pyarrow.csv.read_csv(path), path)


def propose(cli, options=""):
    answer = cli(f"init t ./in --dry-run --json {options}")
    assert answer.code == 0, answer
    return json.loads(answer.out)["section"]


@pytest.mark.parametrize("form", ["csv", "json", "parquet"])
@pytest.mark.parametrize(
    ("headers", "options", "column", "aliases"),
    [
        (["id,name", "id,Item Title"], "", "item_title", "name=item_title"),
        (["id,Item Title", "id,name"], "", "name", "item_title=name"),
        (["id,name", "id,title", "id,name"], "", "name", "title=name"),
        (["id,name", "id,title", "id,label"], "", "label", "name=label,title=label"),
        (["id,name", "id,title"], "--where 'name IS NOT NULL'", "name", "title=name"),
        (["id,name", "sku,name"], "--key-columns id", "name", "sku=id"),
        (["id,name", "sku,name"], "", "name", "id=sku"),
    ],
)
def test_a_renamed_column_is_one_column(cli, form, headers, options, column, aliases):
    deliver(*(f"{header}\n{ROWS}" for header in headers), form=form)
    section = propose(cli, options)
    assert section["value"] == f"{column} STRING"
    assert section["settings"]["column.aliases"] == aliases
    assert section["sources"][0]["sync"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param(ROWS, ROWS.replace("item", "city"), id="other values"),
        pytest.param("1,x\n2,y\n3,z\n", "4,x\n5,y\n6,z\n", id="other rows"),
        pytest.param("1,y\n2,n\n3,n\n", "1,y\n2,n\n3,n\n", id="flags"),
    ],
)
def test_an_unconfirmed_renaming_is_only_reported(cli, before, after):
    deliver(f"id,name\n{before}", f"id,title\n{after}")
    assert propose(cli)["value"] == "name STRING, title STRING"
    assert "`lakelog topic configure t --set column.aliases=name=title`" in cli("init t ./in --dry-run").err


def test_columns_that_are_used_together_stay_apart(cli):
    deliver(f"id,name\n{ROWS}", f"id,title\n{ROWS}")
    assert propose(cli, "--where 'name = title'")["value"] == "name STRING, title STRING"
    deliver("id,name,title\n1,a,b\n")
    assert propose(cli)["value"] == "name STRING, title STRING"
    assert "column.aliases" not in cli("init t ./in --dry-run").err


def test_dumps_are_recognized_beyond_the_sample_and_before_an_empty_one(cli, monkeypatch):
    monkeypatch.setattr("lakelog.sources.files.sampling.reading.SAMPLE_FILES", 1)
    deliver("id,name\n99,old\n", f"id,name\n{ROWS}", f"id,name\n{ROWS}", "id,name\n")
    assert propose(cli)["sources"][0]["sync"]


@pytest.mark.long
def test_one_command_gets_past_each_stop(cli, spark, tmp_path):
    deliver(f"id,name\n{ROWS}", f"id,title\n{ROWS}", "id,title\n")
    assert propose(cli, "--types 'name STRING, title STRING'")["value"] == "name STRING, title STRING"
    assert "name is loaded as title" in cli("init t ./in --yes").err
    deliver("id,name\n1,bolt\n", "id,label\n2,nut\n")
    for problem in ("the dump is empty", "title is now called label"):
        stop = cli("run --all")
        assert problem in stop.err
        assert cli(re.search("`lakelog (topic configure .*?)`", stop.err)[1]).code == 0
    assert cli("run --all").code == 0
    assert dict(Lake(spark, str(tmp_path / "lake")).topic("t").latest().select("id", "title").collect()) == {2: "nut"}
