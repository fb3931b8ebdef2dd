"""The verdicts table, empty batches and type expectations."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import GateFailed
from lakelog.api.binding.access import get_context
from tests.conftest import Clock
from tests.quality.folders import make_metric_rule, rows, stock, write
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake, Topic

COLUMNS = [
    "run",
    "uuid",
    "topic",
    "door",
    "version",
    "rule",
    "type",
    "severity",
    "outcome",
    "observed",
    "description",
    "checked",
    "failing",
    "keys",
    "suite",
    "at",
    "details",
]
RULES = [
    rows("positive", "_tombstone OR value > 0"),
    rows("usual", "_tombstone OR value < 100", "warning"),
    make_metric_rule("few", "records", max_value=3),
    stock("expect_column_max_to_be_between", "warning", column="value", max_value=1000),
]


def create_gated_topic(lake: Lake, folder: Path, *append: dict[str, Any], **config: Any) -> Topic:
    return lake.create_topic(
        "t",
        key="STRING",
        value="INT",
        settings={"quality.suites": write(folder / "suites", "t", append=[*append]), **config},
    )


def make_records(**values: int) -> list[dict[str, Any]]:
    return [{"key": key, "value": value} for key, value in values.items()]


@pytest.mark.long
def test_table_has_summary_row_and_one_row_per_rule(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    topic = create_gated_topic(lake, tmp_path, *RULES, **{"quality.on.failure": "quarantine"})
    appended = topic.append(make_records(a=1, b=-2, c=200, d=4))
    table = lake.spark.read.format("delta").load(f"{lake.root}/_lakelog/verdicts")
    assert table.columns == COLUMNS
    by_rule = {row["rule"]: row.asDict() for row in table.collect()}
    assert len(by_rule) == table.count()
    most = "column_max_to_be_between(value)"
    assert {
        rule: (row["type"], row["severity"], row["outcome"], row["observed"], row["checked"], row["failing"])
        for rule, row in by_rule.items()
    } == {
        None: (None, None, "quarantined", None, 4, None),
        "header_names": ("expect_rows_to_satisfy", "warning", "passed", "", 4, 0),
        "timestamp_plausible": ("expect_rows_to_satisfy", "warning", "passed", "", 4, 0),
        "positive": ("expect_rows_to_satisfy", "critical", "quarantined", "1 of 4 break it", 4, 1),
        "usual": ("expect_rows_to_satisfy", "warning", "failed", "1 of 4 break it", 4, 1),
        "few": ("expect_figure_to_be_between", "critical", "passed", "records is 3", None, None),
        most: ("expect_column_max_to_be_between", "warning", "passed", "200", None, None),
    }
    for row in by_rule.values():
        assert (row["run"], row["uuid"], row["topic"], row["door"]) == (
            appended.run,
            get_context(topic).log.uuid,
            "t",
            "append",
        )
        assert (row["version"], row["at"].timestamp()) == (appended.version, clock.now / 1000)
    details = json.loads(by_rule[None]["details"])
    assert (details["records"], details["quarantined"]) == (4, 1)
    assert {row["description"] for rule, row in by_rule.items() if rule in ("positive", "usual")} == {
        "positive",
        "usual",
    }


@pytest.mark.long
def test_suite_digest_depends_on_file_content(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    """Moving the files keeps the digest. Editing the topic's suite or the default suite changes it."""
    topic, digests = create_gated_topic(lake, tmp_path, RULES[0]), list[str]()

    def digest() -> str:
        clock.tick(1)
        run = topic.append(make_records(a=1)).run
        verdict = topic.verdicts(limit=1)[0]
        assert verdict.run == run
        return verdict.suite

    digests.append(digest())
    write(tmp_path / "suites", "t", append=[RULES[0]])
    assert digest() == digests[0]
    topic.configure({"quality.suites": write(tmp_path / "moved", "t", append=[RULES[0]])})
    assert digest() == digests[0]
    write(tmp_path / "moved", "t", append=[{**RULES[0], "description": "another sentence"}])
    digests.append(digest())
    write(tmp_path / "moved", "t", append=[RULES[0]])
    assert digest() == digests[0]
    write(tmp_path / "moved", "default", append=[rows("common", "true")])
    digests.append(digest())
    assert len(set(digests)) == 3 and all(len(digest) == 64 for digest in digests)


@pytest.mark.long
def test_empty_batch_passes_row_rules_but_has_no_maximum(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    """Only the verdict is written. As in Great Expectations, an aggregate over no values fails."""
    topic = create_gated_topic(
        lake, tmp_path, RULES[0], stock("expect_column_values_to_not_be_null", column="value", mostly=0.9)
    )
    topic.append(make_records(a=1))
    before = read_versions(lake.root, "t")
    clock.tick(1)
    appended = topic.append([])
    assert (appended.records, appended.offsets, appended.quarantined, appended.warnings) == (0, {}, 0, {})
    verdict = topic.verdicts(limit=1)[0]
    assert (verdict.run, verdict.outcome, verdict.records) == (appended.run, "passed", 0)
    assert {finding.rule: (finding.outcome, finding.checked) for finding in verdict.findings}["positive"] == (
        "passed",
        0,
    )
    write(tmp_path / "suites", "t", append=[stock("expect_column_max_to_be_between", column="value", max_value=9)])
    advice = ", counting 1 delete; set quality.deletes=exempt to exempt deletes"
    for batch, note in (([], ""), ([{"key": "a", "tombstone": True}], advice)):
        with pytest.raises(GateFailed) as error:
            topic.append(batch)
        assert (error.value.name, error.value.details["rules"]) == ("GATE_FAILED", ["column_max_to_be_between(value)"])
        assert f"column_max_to_be_between(value) (there are no values to check{note}) failed" in str(error.value)
    assert read_versions(lake.root, "t") == before


@pytest.mark.long
def test_type_expectation_applies_to_entire_batch(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    """Types belong to the topic, so a failure rejects the batch and quarantines nothing."""
    of_type = "expect_column_values_to_be_of_type"
    topic = create_gated_topic(
        lake, tmp_path, stock(of_type, column="value", type_="IntegerType"), **{"quality.on.failure": "quarantine"}
    )
    assert topic.append(make_records(a=1)).records == 1
    name = "column_values_to_be_of_type(value)"
    assert {finding.rule: (finding.outcome, finding.observed) for finding in topic.verdicts()[0].findings}[name] == (
        "passed",
        "IntegerType",
    )
    before = read_versions(lake.root, "t")
    for kind in ("StringType", "LongType"):
        write(tmp_path / "suites", "t", append=[stock(of_type, column="value", type_=kind)])
        clock.tick(1)
        with pytest.raises(GateFailed) as error:
            topic.append(make_records(a=1))
        assert (error.value.name, error.value.exit_code, error.value.details["rules"]) == ("GATE_FAILED", 3, [name])
        assert "so no record can be quarantined" in str(error.value)
    assert (read_versions(lake.root, "t"), topic.quarantined().count()) == (before, 0)
