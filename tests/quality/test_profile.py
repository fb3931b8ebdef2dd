"""Starter suites are valid, reflect the profile, and accept the data they were generated from."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import GateFailed, InvalidConfig, InvalidRequest
from lakelog.quality import profile
from lakelog.quality.profile import Proposal
from lakelog.quality.suite_loader import read_builtin_suite
from lakelog.quality.suites import STAGES, Suite, parse_suite
from tests.conftest import CliResult, Clock
from tests.quality.folders import rows, write

if TYPE_CHECKING:
    from lakelog import Lake

Columns = dict[str, tuple[str, str]]
COLUMNS = {
    "order_id": ("key", "bigint"),
    "sum": ("value", "int"),
    **dict.fromkeys(("status", "blob", "note", "no`te"), ("value", "string")),
}
FOUND = {
    "rows": 100,
    "columns": {
        "order_id": {"nulls": 0, "least": 1.0},
        "status": {"nulls": 0, "short": 3, "long": 7, "distinct": 2, "hex": 100, "texts": ["it's", "new"]},
        "blob": {"nulls": 2, "short": 40, "long": 40, "distinct": 90, "hex": 0},
        "note": {"nulls": 2, "short": 9, "long": 9, "distinct": 90, "hex": 90},
        "no`te": {"nulls": 50, "short": 0, "long": 9, "distinct": 90, "hex": 100},
        "sum": {"nulls": 0, "least": -4.0},
    },
}


def parse_default_suites(**own: list[dict[str, Any]]) -> dict[str, Suite]:
    """Parse the default suites, with optional replacements for the built-in ones."""
    texts = {
        door: json.dumps({"name": door, "expectations": own[door]}) if door in own else read_builtin_suite(door)[1]
        for door in STAGES
    }
    return {door: parse_suite("orders", door, [(f"default/{door}", text)]) for door, text in texts.items()}


def propose(columns: Columns, stats: dict[str, Any], **own: list[dict[str, Any]]) -> Proposal:
    return profile.propose_suites("orders", columns, stats, parse_default_suites(**own))


def parse_proposed(proposal: Proposal) -> dict[str, Suite]:
    """Parse each proposed suite together with the built-in one."""
    return {
        door: parse_suite("orders", door, [read_builtin_suite(door), (door, json.dumps(proposal.documents[door]))])
        for door in STAGES
    }


def list_row_rules(proposal: Proposal, door: str) -> list[str]:
    listed = proposal.documents[door]["expectations"]
    return [expectation["kwargs"]["name"] for expectation in listed if "expression" in expectation["kwargs"]]


def test_proposed_rules_reflect_profile() -> None:
    proposal = propose(COLUMNS, FOUND)
    suites = parse_proposed(proposal)
    assert {
        check.name: check.condition for check in suites["append"].row_checks if check.where.startswith("append,")
    } == {
        "order_id_present": "`order_id` IS NOT NULL",
        "order_id_not_negative": "`order_id` IS NULL OR `order_id` >= 0",
        "status_present": "_tombstone OR `status` IS NOT NULL",
        "status_known": "_tombstone OR `status` IS NULL OR `status` IN ('it\\'s', 'new')",
        "blob_form": "_tombstone OR `blob` IS NULL OR `blob` RLIKE '^[0-9a-f]{40}$'",
        "note_form": "_tombstone OR `note` IS NULL OR length(`note`) = 9",
        "sum_present": "_tombstone OR `sum` IS NOT NULL",
    }
    assert [check.name for check in suites["merge"].checks if not check.condition] == ["few_deletes", "no_drop"]
    assert list_row_rules(proposal, "table") == list_row_rules(proposal, "append")
    assert proposal.left_out == []


def test_empty_table_gets_no_column_rules() -> None:
    proposal = propose(COLUMNS, {"rows": 0, "columns": {}})
    assert [expectation["kwargs"]["name"] for expectation in proposal.documents["append"]["expectations"]] == [
        "key_present",
        "few_quarantined",
    ]
    assert list_row_rules(proposal, "table") == ["key_present"]


def test_wide_table_keeps_highest_priority_rules() -> None:
    """A stage allows 60 row rules, including the two built-in ones."""
    columns: Columns = {f"f{number}": ("value", "int") for number in range(39)} | {"id": ("key", "int")}
    stats = {"rows": 9, "columns": dict.fromkeys(columns, {"nulls": 0, "least": 0.0})}
    proposal = propose(columns, stats)
    for door in ("append", "table"):
        written = list_row_rules(proposal, door)
        assert (len(written), len(parse_proposed(proposal)[door].row_checks)) == (58, 60), door
        assert {f"{name}_present" for name in columns} <= set(written), "not-null rules come first"
        assert "id_not_negative" in written, "key columns come before value columns"
        assert written == sorted(written, key=lambda name: list(columns).index(name.split("_")[0])), (
            "in the order of the columns"
        )
    assert set(proposal.left_out) == {
        f"{name}_{what}" for name in columns for what in ("present", "not_negative")
    } - set(list_row_rules(proposal, "append"))
    assert len(proposal.left_out) == 80 - 58
    # Custom default suites reduce the capacity. A rule with `mostly` counts twice.
    user_rules = [rows("mine", "true"), {**rows("share", "true"), "type": "expect_column_values_to_be_between"}]
    user_rules[1]["kwargs"] = {"column": "f1", "min_value": 0, "mostly": 0.5}
    assert len(list_row_rules(propose(columns, stats, append=user_rules), "append")) == 57
    with pytest.raises(InvalidConfig, match="at most 60"):
        propose(columns, stats, append=[rows(f"rule_{number}", "true") for number in range(61)])


def test_rule_names_avoid_default_names() -> None:
    """A column named ``position`` must not produce a second position_present."""
    columns: Columns = {"position": ("value", "int"), "rows": ("value", "int"), "id": ("key", "int")}
    stats = {"rows": 9, "columns": dict.fromkeys(columns, {"nulls": 0, "least": 0.0})}
    proposal = propose(columns, stats)
    names = [check.name for check in parse_proposed(proposal)["table"].row_checks]
    assert set(names) >= {"position_present", "position_present_2", "position_not_negative", "rows_present"}
    assert list_row_rules(proposal, "append") == list_row_rules(proposal, "table"), (
        "a rule has the same name at every stage"
    )
    user_rules = [rows("id_present", "true"), rows("id_present_2", "true"), rows("few_quarantined", "true")]
    proposal = propose(columns, stats, append=user_rules)
    taken = {"name": "d", "expectations": user_rules}
    names = [
        check.name
        for check in parse_suite(
            "orders", "append", [("d", json.dumps(taken)), ("o", json.dumps(proposal.documents["append"]))]
        ).checks
    ]
    assert names[:3] == ["id_present", "id_present_2", "few_quarantined"]
    assert {"id_present_3", "few_quarantined_2"} <= set(names[3:])


HEX = "0123456789abcdef" * 2


def make_order(number: int) -> dict[str, Any]:
    value = {
        "rows": number,
        "position": number % 3,
        "status": ("new", "shipped")[number % 2],
        "digest": f"{number:032x}",
        "word": f"a\n{number:02}",
    }
    return {"key": number, "value": {**value, "note": None if number % 4 else "x" * (number + 1)}}


@pytest.mark.long
def test_generated_suites_accept_their_source_data(
    lake: Lake, tmp_path: Path, clock: Clock, cli: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch
) -> None:
    """They also reject bad records, and a second run keeps existing files."""
    value = "rows INT, position INT, status STRING, digest STRING, word STRING, note STRING"
    orders = lake.create_topic("orders", key="INT", value=value)
    records = [*map(make_order, range(12)), {"key": 3, "tombstone": True}]
    orders.append(records)
    orders.merge()
    folder = tmp_path / "suites"
    initialized = orders.init_suites(str(folder))
    assert sorted(initialized.files) == sorted(
        str(folder / who / f"{door}.json") for who in ("orders", "default") for door in STAGES
    )
    assert (initialized.kept, initialized.left_out, initialized.profile["rows"]) == ([], [], 11)
    written = json.loads((folder / "orders" / "append.json").read_text(encoding="utf-8"))["expectations"]
    assert {expectation["kwargs"]["name"] for expectation in written} == {
        "key_present",
        "key_not_negative",
        "rows_present",
        "rows_not_negative",
        "position_present_2",
        "position_not_negative",
        "status_present",
        "status_known",
        "digest_present",
        "digest_form",
        "word_present",
        "word_form",
        "note_not_empty",
        "few_quarantined",
    }
    orders.configure({"quality.suites": f"{folder}/"})
    clock.tick(1)
    assert orders.append(records).warnings == {}
    assert orders.merge().run is not None
    assert orders.check().ok
    for change, rule in (
        ({"status": None}, "status_present"),
        ({"status": "lost"}, "status_known"),
        ({"digest": HEX.upper()}, "digest_form"),
        ({"word": "ab"}, "word_form"),
        ({"rows": -1}, "rows_not_negative"),
        ({"note": ""}, "note_not_empty"),
        ({"position": None}, "position_present_2"),
    ):
        bad = make_order(1)
        with pytest.raises(GateFailed) as error:
            orders.append([make_order(2), {**bad, "value": {**bad["value"], **change}}])
        assert (error.value.name, error.value.details["rules"], error.value.details["records"]) == (
            "GATE_FAILED",
            [rule],
            [1],
        )
    (folder / "orders" / "append.json").write_text("mine", encoding="utf-8")
    (folder / "orders" / "merge.json").unlink()
    again = orders.init_suites()
    assert again.files == [str(folder / "orders" / "merge.json")]
    assert sorted([*again.files, *again.kept]) == sorted(initialized.files)
    assert (folder / "orders" / "append.json").read_text(encoding="utf-8") == "mine"
    with pytest.raises(InvalidRequest, match="s3://bucket/suites is not a local folder"):
        orders.init_suites("s3://bucket/suites")

    monkeypatch.setattr("lakelog.project.settings.Settings.open_lake", lambda self: lake)
    answer = cli(["--root", lake.root, "check", "--init", "orders", "--folder", f"file:{tmp_path}/other"])
    assert (answer.code, answer.out.splitlines()[0]) == (0, f"orders: wrote 6 suite files to {tmp_path}/other"), (
        answer.err
    )
    assert (tmp_path / "other" / "orders" / "table.json").is_file() and not Path("file:").exists()
    wide = lake.create_topic("wide", key="INT", value=", ".join(f"f{number} INT" for number in range(40)))
    wide.append([{"key": 1, "value": {f"f{number}": number for number in range(40)}}])
    wide.merge()
    answer = cli(["--root", lake.root, "check", "--init", "wide", "--folder", str(folder)])
    assert (
        "omitted 24 rules over the limit per stage; combine rules with AND: f16_not_negative, f17_not_negative, "
        in answer.out
    )
    wide.configure({"quality.suites": str(folder)})
    assert wide.check().ok


@pytest.mark.long
def test_init_suites_for_topic_named_default(lake: Lake, tmp_path: Path) -> None:
    """Its suites are the default files. An invalid default suite prevents any file from being written."""
    topic = lake.create_topic("default", key="INT", value="position INT")
    topic.append([{"key": 1, "value": {"position": 1}}])
    topic.merge()
    initialized = topic.init_suites(str(tmp_path / "suites"))
    assert len(initialized.files) == 3
    topic.configure({"quality.suites": str(tmp_path / "suites")})
    assert {finding.rule for finding in topic.check().findings} >= {
        "one_row_per_key",
        "position_present",
        "position_present_2",
        "key_present",
    }
    other = lake.create_topic("other", key="INT", value="INT")
    folder = write(tmp_path / "wrong", "default", append=[{"type": "expect", "kwarg": {}}])
    with pytest.raises(InvalidConfig, match=r"default/append\.json, expectation 1: .*unknown field 'kwarg'"):
        other.init_suites(folder)
    assert not (tmp_path / "wrong" / "other").exists()
