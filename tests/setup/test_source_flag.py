"""The type and the rule that ``init`` chooses for a flag that the source sets itself. No Spark."""

import json
from pathlib import Path

import pytest

from lakelog import InvalidConfig
from lakelog.model.config import parse
from lakelog.model.soft_deletes import SETTING, VALUES
from lakelog.setup.source_flag import recall_type

INIT = "init t ./in --key-columns id --order-by none --no-sync --dry-run --json"


def derive(cli, name, text, options):
    Path("in").mkdir()
    Path("in", name).write_text(text)
    result = cli(f"{INIT} {options}")
    assert result.code == 0, result
    return json.loads(result.out)["section"]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("form", ["csv", "ndjson"])
@pytest.mark.parametrize(
    ("given", "cell", "stored"),
    [
        ("deleted_at", "2024-01-04T10:00:00Z", "deleted_at TIMESTAMP"),
        ("deleted_at", "2024-01-04 10:00:00", "deleted_at TIMESTAMP"),
        ("deleted_at", None, "deleted_at TIMESTAMP"),
        ("deleted_at", 1704362400000, "deleted_at TIMESTAMP"),
        ("deleted_at", 20240104, "deleted_at"),
        ("gone", 1704362400000, "gone"),
        ("gone", "2024-01-04", "gone TIMESTAMP"),
        ("gone", "Y", "gone"),
        ("gone", None, "gone"),
        ("deleted_at BOOLEAN", "2024-01-04T10:00:00Z", "deleted_at"),
    ],
)
def test_the_flag_takes_the_type_of_the_sources_column(cli, form, given, cell, stored):
    name = given.split()[0]
    texts = {"csv": f"id,name,{name}\n1,a,{cell or ''}\n", "ndjson": json.dumps({"id": 1, "name": "a", name: cell})}
    section = derive(cli, f"1.{form}", texts[form], f"--delete-when '{name} IS NOT NULL' --soft-delete '{given}'")
    assert section["value"] == "name STRING"
    assert section["settings"][SETTING] == stored


@pytest.mark.parametrize(("options", "rule"), [("", None), (f"--soft-delete gone --set {VALUES}=stored", "stored")])
def test_only_a_chosen_rule_for_flagged_rows_is_stored(cli, options, rule):
    section = derive(cli, "1.csv", "id,name\n1,a\n", f"--delete-when none {options}")
    assert section["settings"].get(VALUES) == rule


@pytest.mark.parametrize(
    ("given", "earlier", "expected"),
    [
        ("deleted_at", "deleted_at", ("deleted_at", False)),
        ("deleted_at", "DELETED_AT TIMESTAMP_NTZ", ("deleted_at TIMESTAMP_NTZ", False)),
        ("deleted_at BOOLEAN", "deleted_at TIMESTAMP", ("deleted_at", False)),
        ("deleted_at", "gone TIMESTAMP", ("deleted_at", True)),
    ],
)
def test_a_flag_keeps_its_earlier_type(given, earlier, expected):
    settings, is_open = recall_type({SETTING: given}, {SETTING: earlier})
    assert (settings[SETTING], is_open) == expected


def test_an_unknown_rule_is_rejected():
    with pytest.raises(InvalidConfig, match="must be one of source, stored, fail"):
        parse({VALUES: "last"})
