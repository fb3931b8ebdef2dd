"""The append gate: rejection, quarantine, broken rules and recorded verdicts."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import Conflict, ExpectedOffsetMismatch, GateFailed, InvalidConfig, InvalidRecords
from lakelog.api.binding.access import get_context
from lakelog.ingest.staging import spark as staging
from lakelog.metadata import verdicts
from lakelog.quality import quarantine
from tests.conftest import Clock
from tests.quality.folders import make_metric_rule, rows, stock, write
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake, Topic

RULES = [
    rows("status_known", "_tombstone OR status IN ('new', 'shipped')"),
    stock("expect_column_values_to_be_between", column="amount", min_value=0),
    rows("amount_usual", "_tombstone OR amount < 1000", "warning"),
]


def make_record(key: int | None, status: str | None = "new", amount: Any = 1, **kwargs: Any) -> dict[str, Any]:
    return {"key": key, "value": {"status": status, "amount": amount}, **kwargs}


FRESH = "SELECT max(_timestamp) FROM {batch} HAVING max(_timestamp) < '2020-01-01'"
GOOD = [make_record(1), make_record(2, "shipped", 2000), make_record(3)]
MIXED = [
    make_record(1),
    make_record(2, "lost"),
    make_record(3, amount=-1),
    make_record(None),
    make_record(4, "lost", -2),
    make_record(5, amount="x"),
    make_record(6),
]


def create_topic(lake: Lake, folder: Path, *append: dict[str, Any], name: str = "orders", **config: Any) -> Topic:
    suites = write(folder / "suites", name, append=[*append] or RULES)
    return lake.create_topic(
        name,
        key="INT",
        value="status STRING, amount INT",
        settings={"quality.suites": suites, "quality.on.failure": "quarantine", **config},
    )


def read_quarantine(topic: Topic) -> list[tuple[Any, ...]]:
    listed = topic.quarantined().collect()
    return sorted(
        ((row["key"], tuple(row["rules"]), row["reason"].split(":")[0], row["token"]) for row in listed), key=repr
    )


def test_failing_records_are_quarantined(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    """Warnings are only counted, offsets have no gaps, and a repeated token quarantines nothing new."""
    orders = create_topic(lake, tmp_path)
    appended = orders.append(MIXED, token="day-1")
    assert (appended.offsets, appended.records, appended.quarantined) == ({0: (0, 2)}, 2, 5)
    between = "column_values_to_be_between(amount)"
    assert read_quarantine(orders) == sorted(
        [
            (2, ("status_known",), "GATE_FAILED", "day-1"),
            (3, (between,), "GATE_FAILED", "day-1"),
            (None, ("INVALID_RECORD",), "INVALID_RECORD", "day-1"),
            (4, ("status_known", between), "GATE_FAILED", "day-1"),
            (5, ("INVALID_RECORD",), "INVALID_RECORD", "day-1"),
        ],
        key=repr,
    )
    raw = [json.loads(row["raw"]) for row in orders.quarantined().filter("raw IS NOT NULL").collect()]
    assert [row["key"] for row in raw] == [5], "only an unparseable line keeps its raw input"
    before = read_versions(lake.root, "orders")
    again = orders.append(MIXED, token="day-1")
    assert (again.repeated, again.records, again.quarantined) == (True, 2, 5)
    assert read_versions(lake.root, "orders") == before
    assert [row["key"] for row in orders.read().collect()] == [1, 6]

    clock.tick(1)
    warned = orders.append(GOOD)
    assert (warned.quarantined, warned.warnings, warned.offsets) == (0, {"amount_usual": 1}, {0: (2, 5)})
    newest, first = orders.verdicts(door="append")[0], orders.verdicts(door="append")[-1]
    assert (newest.run, newest.outcome, newest.version) == (warned.run, "passed", warned.version)
    outcomes = {
        finding.rule: (finding.outcome, finding.severity, finding.failing, finding.checked)
        for finding in first.findings
    }
    assert (first.outcome, first.quarantined, first.records) == ("quarantined", 5, 7)
    assert outcomes["status_known"] == ("quarantined", "critical", 2, 5)
    assert outcomes[between] == ("quarantined", "critical", 2, 5)
    assert outcomes["lakelog_record"] == ("quarantined", "critical", 2, 7)
    assert outcomes["header_names"] == ("passed", "warning", 0, 5), "the default suite applies too"
    assert orders.status().last_verdict is not None and orders.status().last_verdict["outcome"] == "passed"


@pytest.mark.long
@pytest.mark.required
def test_refuse_mode_and_expected_offsets_reject_entire_batch(lake: Lake, tmp_path: Path) -> None:
    orders = create_topic(lake, tmp_path)
    orders.append(GOOD)
    before = read_versions(lake.root, "orders")
    with pytest.raises(GateFailed) as error:
        orders.append(MIXED[:3], expected_offset={0: 3})
    assert (error.value.name, error.value.exit_code) == ("GATE_FAILED", 3)
    assert error.value.details["records"] == [1, 2]
    assert "A batch with expected offsets is accepted or rejected as a whole" in str(error.value)
    assert [problem["reason"] for problem in error.value.details["problems"]] == [
        "breaks status_known",
        "breaks column_values_to_be_between(amount)",
    ]
    with pytest.raises(GateFailed):
        orders.append([*GOOD, make_record(9, "lost", expected_offset=6)])
    with pytest.raises(ExpectedOffsetMismatch):
        orders.append(GOOD, expected_offset={0: 1})
    with pytest.raises(InvalidRecords):
        orders.append([make_record(None)], expected_offset={0: 3})
    orders.configure({"quality.on.failure": "refuse"})
    before |= {"bronze": before["bronze"] + 1}
    for refused, kind in ((MIXED[:2], GateFailed), (MIXED, InvalidRecords)):
        with pytest.raises(kind):
            orders.append(refused, token="day-2")
    # For files, rule evaluation is deferred to the write until a record fails.
    source = str(tmp_path / "orders.parquet")
    frame = lake.spark.sql(
        "SELECT id AS key, named_struct('status', if(id = 2, 'lost', 'new'), 'amount', 2000) AS value FROM range(4)"
    )
    frame.coalesce(1).selectExpr("CAST(key AS INT) AS key", "value").write.parquet(source)
    with pytest.raises(GateFailed) as error:
        orders.append(source)
    assert [problem["reason"] for problem in error.value.details["problems"]] == ["breaks status_known"]
    assert "set quality.on.failure=quarantine to quarantine failing records" in str(error.value)
    assert (read_versions(lake.root, "orders"), orders.quarantined().count()) == (before, 0)
    appended = orders.append(GOOD, token="day-2")
    assert (appended.offsets, appended.warnings) == ({0: (3, 6)}, {"amount_usual": 1})
    assert [verdict.outcome for verdict in orders.verdicts(door="append")].count("passed") == 2


@pytest.mark.long
@pytest.mark.required
def test_mostly_counts_only_applicable_rows(lake: Lake, tmp_path: Path) -> None:
    """As in Great Expectations, NULL values are skipped and a NULL in a value set matches nothing."""
    orders = create_topic(
        lake,
        tmp_path,
        stock("expect_column_values_to_be_between", column="amount", min_value=0, mostly=0.9),
        stock("expect_column_values_to_not_be_in_set", column="status", value_set=["lost", None]),
    )
    with pytest.raises(GateFailed) as error:
        orders.append(
            [*[make_record(number, amount=None) for number in range(8)], make_record(8), make_record(9, amount=-1)]
        )
    assert "1 of 2 break it" in str(error.value)
    assert (
        orders.append(
            [*[make_record(number) for number in range(9)], make_record(9, amount=-1), make_record(10, "lost")]
        ).quarantined
        == 1
    )
    assert orders.quarantined().select("rules").collect()[0]["rules"] == ["column_values_to_not_be_in_set(status)"]


@pytest.mark.long
@pytest.mark.required
def test_batch_level_rules_reject_batch(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    """Count, uniqueness, query and quarantined-share rules neither append nor quarantine anything."""
    orders = create_topic(
        lake,
        tmp_path,
        *RULES,
        make_metric_rule("few_aside", "quarantined_share", max_value=0.2),
        make_metric_rule("some", "records", min_value=1),
        {
            "type": "expect_groups_to_be_unique",
            "kwargs": {"columns": ["key"], "name": "keys_once"},
            "description": "a key once",
        },
        {
            "type": "expect_query_to_return_no_rows",
            "kwargs": {"name": "fresh", "query": FRESH},
            "description": "not older than 2020",
        },
        stock("expect_table_row_count_to_be_between", max_value=4),
    )
    before = read_versions(lake.root, "orders")
    for batch, rules in (
        (MIXED, ["few_aside"]),
        ([], ["some"]),
        ([make_record(1), make_record(1)], ["keys_once"]),
        ([make_record(1, timestamp=1_000_000_000_000)], ["fresh"]),
        ([make_record(number) for number in range(5)], ["table_row_count_to_be_between"]),
    ):
        with pytest.raises(GateFailed) as error:
            orders.append(batch)
        assert error.value.details["rules"] == rules
        assert "so no record can be quarantined. Correct the batch or the suite" in str(error.value)
    assert read_versions(lake.root, "orders") == before
    clock.tick(1)
    assert (
        orders.append(
            [make_record(1), make_record(2), make_record(3), make_record(4), make_record(5, "lost")]
        ).quarantined
        == 1
    )
    assert {finding.rule: finding.outcome for finding in orders.verdicts(limit=1)[0].findings}["keys_once"] == "passed"


@pytest.mark.long
def test_transient_error_is_not_a_broken_rule(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, clock: Clock
) -> None:
    """For example, the source was briefly unavailable."""
    orders, stage, tries = create_topic(lake, tmp_path), staging.stage_request, []

    def once(*args: Any, **kwargs: Any) -> Any:
        tries.append(kwargs)
        if len(tries) == 1:
            raise RuntimeError("a broker did not answer")
        return stage(*args, **kwargs)

    monkeypatch.setattr(staging, "stage_request", once)
    assert (orders.append(GOOD).records, len(tries)) == (3, 1 + 1 + 5 + 1), (
        "retried without rules, with each of the five, and with all"
    )
    assert [verdict.outcome for verdict in orders.verdicts()] == ["passed"]
    tries.clear()
    assert orders.append([*GOOD, make_record(None)]).quarantined == 1, "a malformed record is still quarantined"


BROKEN = [
    (rows("raises", "CAST(status AS INT) = 1"), "GATE_BROKEN", "CAST_INVALID_INPUT"),
    (rows("column", "statsu = 'new'"), "GATE_BROKEN", "statsu"),
    (rows("number", "amount + 1"), "GATE_BROKEN", "it returns int, not boolean"),
    (rows("text", "amount >"), "GATE_BROKEN", "PARSE_SYNTAX_ERROR"),
    (rows("all", "count(*) > 0"), "GATE_BROKEN", "GROUP_BY"),
    (rows("others", "count(*) OVER (PARTITION BY key) = 1"), "GATE_BROKEN", "depends on other rows"),
    (rows("past", "current_time IS NOT NULL"), "GATE_BROKEN", "or check, use _now"),
    (rows("coin", "rand (7) < 2"), "GATE_BROKEN", "rand is nondeterministic"),
    (
        stock(
            "expect_column_values_to_not_be_null",
            column="amount",
            row_condition="uuid() > ''",
            condition_parser="spark",
        ),
        "GATE_BROKEN",
        "uuid is nondeterministic",
    ),
    (stock("expect_column_values_to_be_unique", column="sku"), "GATE_BROKEN", "no column `sku`"),
    (stock("expect_column_valeus_to_be_unique", column="key"), "INVALID_CONFIG", "expect_column_values_to_be_unique"),
    (stock("expect_column_values_to_be_unique", colunm="key"), "INVALID_CONFIG", "is invalid"),
    (stock("expect_column_values_to_be_increasing", column="key"), "INVALID_CONFIG", "lag() over"),
]


@pytest.mark.long
def test_broken_and_unknown_rules_stop_append(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    """At any severity, only the verdict is written. A missing suites directory is an error too."""
    orders = create_topic(lake, tmp_path)
    before = read_versions(lake.root, "orders")
    for rule, name, message in BROKEN:
        write(tmp_path / "suites", "orders", append=[RULES[0], {**rule, "severity": "warning"}])
        clock.tick(1)
        with pytest.raises((GateFailed, InvalidConfig)) as refused:
            orders.append([*GOOD, make_record(None)])
        assert (refused.value.name, message in str(refused.value)) == (name, True), str(refused.value)
        if name == "GATE_BROKEN":
            assert (refused.value.exit_code, "Correct the suite, then append again" in str(refused.value)) == (3, True)
        else:
            assert f"{tmp_path}/suites/orders/append.json, expectation 2: " in str(refused.value)
    stored_verdicts = orders.verdicts()
    assert ({verdict.outcome for verdict in stored_verdicts}, len(stored_verdicts)) == (
        {"broken"},
        sum(name == "GATE_BROKEN" for _, name, _ in BROKEN),
    )
    shutil.rmtree(tmp_path / "suites")
    with pytest.raises(InvalidConfig, match="there is no such folder"):
        orders.append(GOOD)
    assert read_versions(lake.root, "orders") == before


@pytest.mark.long
@pytest.mark.parametrize("kept", [False, True])
def test_multi_task_batch_has_contiguous_offsets(kept: bool, lake: Lake, tmp_path: Path) -> None:
    """Input order and positions are kept both for files, which are reread, and for a materialized DataFrame."""
    orders = create_topic(lake, tmp_path, rows("not_seventh", "key % 7 <> 3"))
    frame = lake.spark.range(1, 1001, 1, 5).selectExpr(
        "CAST(id AS INT) AS key", "'new' AS status", "CAST(id AS INT) AS amount"
    )
    frame = frame.selectExpr("key", "named_struct('status', status, 'amount', amount) AS value")
    if kept:
        orders.append(frame.filter("rand() >= 0"))
    else:
        frame.write.option("maxRecordsPerFile", 60).parquet(str(tmp_path / "in"))
        orders.append(str(tmp_path / "in"), format="parquet")
    good = [key for key in range(1, 1001) if key % 7 != 3]
    log_keys = [row["key"] for row in orders.read().orderBy("offset").collect()]
    assert (sorted(log_keys), orders.ends()) == (good, {0: len(good)})
    stored_rows = (
        quarantine.read_rows(get_context(orders).log).select("key", "record", "position").orderBy("record").collect()
    )
    assert sorted(row["key"] for row in stored_rows) == [key for key in range(1, 1001) if key % 7 == 3]
    assert len({row["record"] for row in stored_rows}) == len(stored_rows)
    for row in stored_rows:
        # Keys are sorted within a file, so the preceding log record must have the preceding key.
        assert (
            row["position"] == 0
            or not 1 < row["key"] <= 1000
            or log_keys[row["position"] - 1] == row["key"] - 1
            or not kept
        )
        assert row["position"] == row["record"] - sum(other["record"] < row["record"] for other in stored_rows)
    assert orders.verify().problems == []


@pytest.mark.long
def test_bulk_load_is_validated_like_append(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    """The latest verdict describes the successful load. Repeating the load records no new verdict."""
    orders = create_topic(lake, tmp_path)
    for name, records in (("bad", [make_record(1), make_record(2, "lost")]), ("good", GOOD)):
        (tmp_path / f"{name}.ndjson").write_text("\n".join(map(json.dumps, records)), encoding="utf-8")
    with pytest.raises(GateFailed):
        orders.load(str(tmp_path / "bad.ndjson"), identity="bad")
    clock.tick(1)
    loaded = orders.load(str(tmp_path / "good.ndjson"), identity="good", chunk=2)
    newest = orders.verdicts()[0]
    assert (loaded.chunks, loaded.warnings, loaded.run) == (2, {"amount_usual": 1}, newest.run)
    verdict = orders.status().last_verdict
    assert (newest.outcome, newest.version, verdict and verdict["run"]) == ("passed", loaded.version, newest.run)
    again = orders.load(str(tmp_path / "good.ndjson"), identity="good")
    assert (again.found, again.run, len(orders.verdicts())) == (2, None, 2)


@pytest.mark.long
def test_append_succeeds_if_verdict_cannot_be_recorded(
    lake: Lake, tmp_path: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    orders = create_topic(lake, tmp_path)

    def full(*_: object, **__: object) -> None:
        raise Conflict("Nothing was written; try again.")

    monkeypatch.setattr(verdicts, "record", full)
    appended = orders.append(GOOD)
    assert (appended.records, appended.run, appended.warnings) == (3, None, {"amount_usual": 1})
    assert "the batch was written, but its verdict could not be recorded" in caplog.text


@pytest.mark.long
def test_expectation_without_result_details(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    orders = create_topic(lake, tmp_path, stock("expect_column_to_exist", column="key"))
    assert orders.append(GOOD).records == 3
    orders = create_topic(lake, tmp_path, stock("expect_column_to_exist", column="sku"), name="others")
    with pytest.raises(GateFailed) as refused:
        orders.append(GOOD)
    assert (refused.value.name, orders.verdicts()[0].outcome) == ("GATE_FAILED", "failed")
