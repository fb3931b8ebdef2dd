"""A JSON field with values of several kinds becomes a VARIANT, and lakelog says so wherever it infers that type."""

import json
import re
from pathlib import Path

import pytest

from lakelog import LakelogWarning

INIT = "init t ./in --key-columns id --order-by none --no-sync"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()


def write(name, first=1, **columns):
    rows = [dict(zip(columns, values, strict=True)) for values in zip(*columns.values(), strict=True)]
    Path("in", name).write_text("".join(json.dumps({"id": key, **row}) + "\n" for key, row in enumerate(rows, first)))


def run(cli, command, code=0):
    result = cli(command)
    assert result.code == code, result
    return " ".join((result.out + result.err).split())


@pytest.mark.parametrize(
    ("values", "field", "advice"),
    [
        ([5, "n/a", 7], "qty", "nullif(string(`qty`), 'n/a') AS `qty`"),
        ([1.25, "", "-", None], "qty", "`qty` DECIMAL(18,2)"),
        ([5, "6"], "qty", "*, string(`qty`) AS `qty`"),
        ([5, "a dozen"], "qty", "convert them with --select"),
        ([True, "n/a"], "qty", "convert them with --select"),
        ([{"a": 1}, "n/a"], "qty", "convert them with --select"),
        ([[1, "n/a"], [2]], "qty", "convert them with --select"),
        ([{"net": 1, "tax": 1}, {"net": "n/a", "tax": 2}], "qty.net", "convert them with --select"),
    ],
)
def test_init_warns(cli, values, field, advice):
    write("1.json", qty=values)
    output = run(cli, f"{INIT} --dry-run").replace("'\"'\"'", "'")
    assert f"VARIANT was chosen for {field}, where" in output and advice in output


def test_a_field_of_one_kind_gets_no_warning(cli):
    write("1.json", qty=[5, None, 1.5], note=["n/a", "5", None])
    assert "VARIANT" not in run(cli, f"{INIT} --dry-run")


def test_init_rejects_a_mixed_ordering_column(cli):
    write("1.json", rev=[5, "n/a"], qty=[1, 2])
    output = run(cli, "init t ./in --key-columns id --order-by rev --dry-run", code=2)
    assert "The ordering column rev has values of several JSON types" in output and "nullif(" in output


@pytest.mark.long
def test_the_advice_publishes_numbers_and_loses_no_other_text(spark, cli, tmp_path):
    def read_published():
        table = spark.read.format("delta").load(str(tmp_path / "lake/t/published"))
        return dict(table.dtypes)["qty"], dict(table.select("id", "qty").collect())

    write("1.json", qty=[5, "n/a", "7"])
    options = re.search(r"repeat the command with (--replace) and (--select .*?BIGINT')\.", run(cli, INIT)).groups()
    assert "VARIANT" not in run(cli, f"--yes {INIT} {' '.join(options)}")
    write("2.json", first=4, qty=[8])
    run(cli, "run t")
    write("3.json", first=5, qty=["n/a"])
    run(cli, "run t")
    expected = ("bigint", {1: 5, 2: None, 3: 7, 4: 8, 5: None})
    assert read_published() == expected
    write("4.json", qty=["a dozen"])
    assert "a dozen" in run(cli, "run t", code=2)
    assert read_published() == expected


@pytest.mark.long
def test_like_and_a_new_column_warn(lake):
    write("1.json", qty=[5, "n/a"])
    with pytest.warns(LakelogWarning, match="VARIANT was chosen for qty, where"):
        topic = lake.create_topic("t", like="in/1.json", key_columns=["id"], settings={"unknown.columns": "add"})
    write("2.json", qty=[5, "n/a"], fee=[1, "n/a"])
    assert any("VARIANT was chosen for fee, where" in warning for warning in topic.append("in/2.json").warnings)
