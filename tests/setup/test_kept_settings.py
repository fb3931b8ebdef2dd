"""Which settings outlast ``init --replace``."""

from dataclasses import replace
from pathlib import Path

import pytest

from lakelog import Lake
from lakelog.api.operations.topics.inheritance import Inheritance
from lakelog.model.targets import TABLE_SETTINGS
from lakelog.setup.init import Choices
from lakelog.setup.kept_settings import keep_settings, record_given
from lakelog.setup.topic_setup import SetupRequest

REQUEST = SetupRequest(
    topic="orders",
    source_table={"directory": "./in"},
    folder=Path("/project"),
    choices=Choices("id"),
    types=None,
    accept=True,
    start_over=True,
    dry_run=False,
    deletion_vectors=False,
)
DERIVED = {"key": "id BIGINT", "value": "price DECIMAL(18,2), name STRING, title STRING, size STRUCT<a: INT, b: INT>"}


@pytest.mark.parametrize(
    ("name", "stored", "declared", "derived", "expected"),
    [
        ("publish.table", "/report", True, True, "/report"),
        ("publish.table", "true", "./report", True, "./report"),
        ("publish.history.table", "/periods", True, None, "/periods"),
        ("publish.history.table", "/periods", "./periods", None, "./periods"),
        ("publish.history.table", "/periods", False, None, False),
        ("publish.history.table", "false", True, None, True),
        ("input.hazards", "warn", "fail", "fail", "warn"),
        ("input.hazards", "fail", "fail", "fail_except_missing", "fail_except_missing"),
        ("input.hazards", "warn", "fail_except_missing", "fail_except_missing", "warn"),
        ("input.hazards", "ignore", "fail_except_missing", None, "ignore"),
        ("input.hazards", "fail_except_missing", "fail", "fail", "fail_except_missing"),
        ("input.hazards", "fail", "fail_except_missing", "fail", "fail_except_missing"),
        ("input.hazards", "fail_except_missing", "warn", "fail_except_missing", "warn"),
        ("input.hazards.allowed", "total_row", None, "padded_key", "total_row,padded_key"),
        ("quality.suites", "/project/suites", "suites", None, "suites"),
        ("quality.suites", "/project/suites", None, None, "/project/suites"),
        ("inferred.columns", "*,-price", "*,-price", "*", "*"),
        ("compaction.strategy", "column", None, None, None),
        ("compaction.strategy", "timestamp", None, None, "timestamp"),
        ("column.aliases", "cost=price,sku=gone", None, None, "cost=price"),
    ],
)
def test_setting(name, stored, declared, derived, expected):
    def declare(value):
        return {"settings": {} if value is None else {name: value}}

    old = Inheritance(settings={name: stored})
    kept = keep_settings(REQUEST, DERIVED | declare(derived), declare(declared), old)
    assert (kept.stored | kept.section["settings"]).get(name) == expected
    given = keep_settings(replace(REQUEST, settings={name: "given"}), DERIVED, declare(declared), old)
    assert given.section["settings"][name] == "given"


@pytest.mark.parametrize("name", TABLE_SETTINGS)
@pytest.mark.parametrize(
    ("stored", "declared", "is_copy", "expected"),
    [
        ("/gold/sales", True, True, "/gold/sales"),
        ("/gold/sales", "/gold/{topic}", True, "/gold/sales"),
        ("/gold/sales", "/gold/{topic}", False, "/gold/{topic}"),
        ("/gold/{topic}", "/marts/{topic}", True, "/marts/{topic}"),
        ("/gold/sales", "/marts/sales", True, "/marts/sales"),
    ],
)
def test_a_table_that_a_copy_has_taken_over_stays(name, stored, declared, is_copy, expected):
    old = Inheritance(settings={name: stored}, is_copy=is_copy)
    derived = DERIVED | {"settings": {"publish.table": True}}
    assert keep_settings(REQUEST, derived, {"settings": {name: declared}}, old).section["settings"][name] == expected
    moved = keep_settings(replace(REQUEST, settings={name: True}), derived, {"settings": {name: declared}}, old)
    assert (moved.section["settings"][name], moved.stored) == (True, {})


@pytest.mark.parametrize(
    ("is_given", "had_gaps", "declared", "expected"),
    [
        (True, False, "fail", "fail"),
        (False, True, "fail", "fail"),
        (False, True, "fail_except_missing", "fail"),
        (False, True, "warn", "warn"),
        (True, True, "fail_except_missing", "fail_except_missing"),
    ],
)
def test_deliberate_rejection_of_hazards_stays(is_given, had_gaps, declared, expected):
    strict = {"input.hazards": "fail"}
    old = Inheritance(settings=strict, properties=record_given(replace(REQUEST, settings=strict if is_given else {})))
    derived = DERIVED | {"settings": {"input.hazards": "fail_except_missing"}}
    kept = keep_settings(REQUEST, derived, {"settings": {"input.hazards": declared}}, old, had_gaps=had_gaps)
    assert kept.section["settings"]["input.hazards"] == expected


@pytest.mark.long
def test_replacement_keeps_the_rejection_that_was_configured_for_json(cli, spark, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    Path("in/1.jsonl").write_text('{"id": 1, "qty": 2}\n')
    init = "init orders ./in --key-columns id --yes"
    for command in (init, "append orders", "topic configure orders --set input.hazards=fail", f"{init} --replace"):
        result = cli(command)
        assert result.code == 0, result.err
    assert Lake("./lake").topic("orders").config.text("input.hazards") == "fail"


def test_columns_keep_their_comments_and_aliases():
    old = Inheritance(partitions=3, settings={"column.aliases": "title=name"}, comments={"price": "net", "gone": "x"})
    section = keep_settings(REQUEST, DERIVED, {}, old).section
    assert section["value"] == "price DECIMAL(18,2) COMMENT 'net', name STRING, size STRUCT<a: INT, b: INT>"
    assert section["partitions"] == 3

    apart = keep_settings(replace(REQUEST, types="name STRING, title STRING"), DERIVED, {}, old)
    assert "title STRING" in apart.section["value"]
    assert apart.stored == apart.section["settings"] == {}
