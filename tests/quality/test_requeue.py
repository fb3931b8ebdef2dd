"""Quarantined records are requeued or dropped exactly once."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from lakelog import GateFailed, InvalidRequest, Refused
from lakelog.api.binding.access import get_context
from lakelog.api.operations.quarantine import append_requeued
from lakelog.log.append import AppendOptions
from lakelog.quality import quarantine, requeue
from tests.conftest import Clock
from tests.interleaving import run_before_first_call
from tests.quality.folders import rows, write

if TYPE_CHECKING:
    from lakelog import Lake, Topic

RULES = [
    rows("status_known", "_tombstone OR status IN ('new', 'shipped')"),
    rows("amount_positive", "_tombstone OR amount > 0"),
]


def make_record(key: int | None, status: str = "new", amount: int = 1) -> dict[str, Any]:
    return {"key": key, "value": {"status": status, "amount": amount}}


def create_topic(lake: Lake, folder: Path) -> Topic:
    suites = write(folder / "suites", "orders", append=RULES)
    config = {"quality.suites": suites, "quality.on.failure": "quarantine"}
    return lake.create_topic("orders", key="INT", value="status STRING, amount INT", settings=config)


@pytest.mark.long
def test_requeue_applies_fix_and_protects_newer_records(lake: Lake, tmp_path: Path, clock: Clock) -> None:
    orders = create_topic(lake, tmp_path)
    first = [
        make_record(1),
        make_record(1, "NEW", 2),
        make_record(2, "SHIPPED", 3),
        make_record(2, "new", 4),
        make_record(None, amount=5),
        make_record(3, amount=-6),
    ]
    assert orders.append(first).quarantined == 4
    orders.merge()
    with pytest.raises(InvalidRequest, match="Did you mean status"):
        orders.requeue(rule="status_known", fix={"statsu": "lower(status)"})
    with pytest.raises(GateFailed, match="The records remain in quarantine. Requeue them with a fix"):
        orders.requeue(rule="status_known", overwrite=True)
    assert [row["value"]["status"] for row in orders.quarantined(key=2, source="append").collect()] == ["SHIPPED"]
    assert orders.quarantined(key=9).count() + orders.quarantined(token="none").count() == 0
    with pytest.raises(Refused) as error:
        orders.requeue(rule="status_known", fix={"status": "lower(status)"})
    assert (error.value.name, error.value.details["keys"]) == ("WOULD_OVERWRITE", ["2"]), "key 1 has no newer record"
    assert (orders.ends(), orders.quarantined().count()) == ({0: 2}, 4)

    requeued = orders.requeue(key=1, fix={"status": "lower(status)"})
    assert (requeued.records, requeued.offsets) == (1, {0: (2, 3)})
    asked = orders.requeue(key=2, fix={"status": "lower(status)"}, overwrite=True)
    assert (asked.offsets, asked.overwritten) == ({0: (3, 4)}, ["2"])
    with pytest.raises(InvalidRequest, match="2 corrected records for 1 selected record"):
        orders.requeue(key=3, corrected=[make_record(3), make_record(3)])
    with pytest.raises(InvalidRequest, match="1 of the corrected records expect an offset"):
        orders.requeue(key=3, corrected=[{**make_record(3), "expected_offset": 99}])
    assert orders.requeue(rule="INVALID_RECORD", corrected=[make_record(4, amount=5)]).records == 1
    assert orders.drop("ordered by nobody", rule="amount_positive").records == 1
    orders.merge()
    assert {row["key"]: row["amount"] for row in orders.latest().collect()} == {1: 2, 2: 3, 4: 5}
    left = orders.quarantined(closed=True).orderBy("offset", "closed_at").collect()
    assert sorted((row["outcome"], row["note"]) for row in left) == [
        ("dropped", "ordered by nobody"),
        ("requeued", "corrected"),
        ("requeued", "status = lower(status)"),
        ("requeued", "status = lower(status)"),
    ]
    assert {(row["key"], row["value"], row["raw"]) for row in left} == {(None, None, None)}
    assert orders.quarantined().count() == 0
    assert orders.requeue().records == 0


@pytest.mark.long
def test_interrupted_requeue_never_appends_twice(lake: Lake, tmp_path: Path) -> None:
    """Before the append, recovery releases the records and fences the requeue. After it, recovery closes them."""
    orders = create_topic(lake, tmp_path)
    orders.append([make_record(1, amount=-1), make_record(2, amount=-2), make_record(3)])
    log = get_context(orders).log
    assert quarantine.claim(log, quarantine.read_rows(log), "requeue-slow") == 2
    requeued = orders.requeue(key=1, fix={"amount": "abs(amount)"})
    assert (requeued.records, requeued.offsets) == (1, {0: (1, 2)})
    late = append_requeued(
        get_context(orders), [make_record(1, amount=1), make_record(2, amount=2)], AppendOptions(token="requeue-slow")
    )
    assert (late.repeated, late.records) == (True, 0), "the token was used by an empty batch"

    assert quarantine.claim(log, quarantine.read_rows(log), "requeue-cut-off") == 1
    append_requeued(get_context(orders), [make_record(2, amount=2)], AppendOptions(token="requeue-cut-off"))
    again = orders.requeue(fix={"amount": "abs(amount)"})
    assert (again.records, again.offsets, orders.quarantined().count()) == (1, {}, 0)
    assert sorted((row["key"], row["value"]["amount"]) for row in orders.read().collect()) == [(1, 1), (2, 2), (3, 1)]
    assert (
        requeue.resolve_claims(
            log,
            lambda: quarantine.read_rows(log),
            partial(append_requeued, get_context(orders)),
            now=get_context(orders).clock,
        )
        == 0
    )


@pytest.mark.soak
def test_restore_after_interrupted_requeue_keeps_one_copy(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The requeue dies before closing its claim, and the restore removes its token from the log."""
    orders = create_topic(lake, tmp_path)
    orders.append([make_record(1, amount=-1), make_record(3)])
    orders.merge()
    orders.snapshot("s")

    def killed(*_: Any, **__: Any) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(quarantine, "close", killed)
        orders.requeue(fix={"amount": "abs(amount)"})
    assert orders.ends() == {0: 2}
    orders.restore("s")
    assert [(row["reason"], row["value"]["amount"]) for row in orders.quarantined().collect()] == [("RESTORED", 1)]
    assert [row["outcome"] for row in orders.quarantined(closed=True).collect()] == ["requeued"]
    assert orders.requeue().records == 1
    assert [(row["key"], row["offset"]) for row in orders.read().collect()] == [(3, 0), (1, 1)]


@pytest.mark.long
def test_drop_skips_claimed_records(lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    orders = create_topic(lake, tmp_path)
    orders.append([make_record(1, amount=-1), make_record(2, amount=-2), make_record(3)])
    log = get_context(orders).log

    def requeues() -> None:
        assert quarantine.claim(log, quarantine.read_rows(log).filter("key = 1"), "requeue-beside") == 1
        append_requeued(get_context(orders), [make_record(1, amount=1)], AppendOptions(token="requeue-beside"))

    run_before_first_call(monkeypatch, quarantine, "close", requeues)
    assert orders.drop("never in the log").records == 1
    assert (orders.requeue().records, orders.quarantined().count()) == (1, 0), (
        "the requeue was interrupted before closing its claim"
    )
    assert sorted(row["outcome"] for row in orders.quarantined(closed=True).collect()) == ["dropped", "requeued"]
    assert [(row["key"], row["offset"]) for row in orders.read().collect()] == [(3, 0), (1, 1)]


@pytest.mark.soak
def test_overwrite_check_is_per_partition(lake: Lake, tmp_path: Path) -> None:
    suites = write(tmp_path / "suites", "orders", append=RULES)
    config = {"quality.suites": suites, "quality.on.failure": "quarantine"}
    orders = lake.create_topic("orders", key="INT", value="status STRING, amount INT", partitions=2, settings=config)
    orders.append([{**make_record(key), "partition": key % 2} for key in range(1, 6)])
    batch = [(0, 1, 1), (1, 2, -1), (0, 1, -1), (1, 2, 1), (0, 3, -1), (1, 4, 1), (1, 4, -1)]
    orders.append(
        [{**make_record(10 * key, amount=amount), "partition": partition} for partition, key, amount in batch]
    )
    assert orders.requeue(dry_run=True).overwritten == ["20"]
    for dry_run in (True, False):
        with pytest.raises(InvalidRequest, match="the records could not be corrected: .*CAST_INVALID_INPUT"):
            orders.requeue(fix={"key": "CAST(status AS INT)"}, dry_run=dry_run)
    orders.append([{**make_record(10), "partition": 0}])
    orders.merge()
    with pytest.raises(Refused) as error:
        orders.requeue(fix={"amount": "abs(amount)"})
    assert error.value.details["keys"] == ["10", "20"]
    assert orders.requeue(key=30, fix={"amount": "3"}).offsets == {0: (4, 5)}

    # A fix maps records from several partitions to one key. They keep their batch order.
    words = [f"{number:03b}".translate({48: "a", 49: "A"}) for number in range(1, 8)]
    folder = write(tmp_path / "suites", "words", append=[rows("lower", "key = lower(key)")])
    topic = lake.create_topic(
        "words", key="STRING", value="INT", partitions=4, settings={**config, "quality.suites": folder}
    )
    assert topic.append([{"key": word, "value": number} for number, word in enumerate(words)]).quarantined == 7
    assert len({row["partition"] for row in topic.quarantined().select("partition").collect()}) > 1
    topic.requeue(fix={"key": "lower(key)"})
    assert [row["value"] for row in topic.read().orderBy("offset").collect()] == list(range(7))


@pytest.mark.long
def test_unparseable_record_must_be_fully_replaced(lake: Lake, tmp_path: Path) -> None:
    """Otherwise a string in a numeric field would become a delete, and 1.5 would become 1."""
    suites = write(tmp_path / "suites", "stock", append=[rows("positive", "_tombstone OR value > 0")])
    config = {"quality.suites": suites, "quality.on.failure": "quarantine"}
    topic = lake.create_topic("stock", key="STRING", value="INT", settings=config)
    topic.append([{"key": "kiwi", "value": 7}, {"key": "fig", "value": 9}, {"key": "nut", "value": 1}])
    (tmp_path / "delivery.ndjson").write_text(
        '{"key":"kiwi","value":"many"}\n{"key":"fig","value":1.5}\nno json\n{"key":"nut","value":3,"timestamp":1e18}\n'
    )
    assert topic.append(tmp_path / "delivery.ndjson").quarantined == 4
    shown = topic.quarantined().orderBy("record").select("key", "value", "headers", "tombstone").collect()
    assert [tuple(row) for row in shown] == [(key, None, None, None) for key in ("kiwi", "fig", None, "nut")]
    for fix in (None, {"value": "5"}, {"key": "coalesce(key, 'nut')", "_timestamp": "now()"}):
        for dry_run in (True, False):
            with pytest.raises(
                InvalidRequest,
                match=r"3 of the selected records could not be parsed, .* sets every column \(_tombstone, key, value\)",
            ):
                topic.requeue(rule="INVALID_RECORD", fix=fix, dry_run=dry_run)
    with pytest.raises(InvalidRequest, match="1 of the selected records could not be parsed"):
        topic.requeue(rule="INVALID_TIMESTAMP", fix={"value": "3"})
    assert topic.requeue(rule="INVALID_TIMESTAMP", fix={"_timestamp": "timestamp_millis(5)"}).records == 1
    known = {"key": "get_json_object(_raw, '$.key')", "value": "6", "_tombstone": "false"}
    assert topic.requeue(key="kiwi", fix=known).records == 1
    for verb in (topic.requeue, lambda **kwargs: topic.drop("known", **kwargs)):
        with pytest.raises(InvalidRequest, match="Did you mean INVALID_RECORD"):
            verb(rule="INVALID_RECRD")
    assert (
        topic.requeue(rule="INVALID_RECORD", corrected=[{"key": "fig", "value": 2}, {"key": "new", "value": 1}]).records
        == 2
    )
    # A record that was parsed but has no key needs only the key fixed.
    assert topic.append([{"key": None, "value": 8}]).quarantined == 1
    assert [(row["value"], row["tombstone"]) for row in topic.quarantined().collect()] == [(8, False)]
    assert topic.requeue(rule="INVALID_RECORD", fix={"key": "'pear'"}).records == 1
    topic.merge()
    assert {row["key"]: row["value"] for row in topic.latest().collect()} == {
        "kiwi": 6,
        "fig": 2,
        "nut": 3,
        "new": 1,
        "pear": 8,
    }
    assert topic.deleted().count() == 0


@pytest.mark.long
def test_fix_never_rounds_or_truncates(lake: Lake, tmp_path: Path) -> None:
    """Rounding must be explicit in the expression."""
    suites = write(tmp_path / "suites", "prices", append=[rows("positive", "_tombstone OR price > 0")])
    config = {"quality.suites": suites, "quality.on.failure": "quarantine"}
    topic = lake.create_topic(
        "prices", key="STRING", value="price DECIMAL(10,2), n INT, day DATE, rough DOUBLE", settings=config
    )
    assert topic.append([{"key": "empty", "value": {"price": None, "n": None}}]).quarantined == 1
    write(tmp_path / "suites", "prices", append=[rows("any", "true")])
    assert topic.requeue(fix={"n": "n + 1"}).records == 1
    assert [row["tombstone"] for row in topic.read().collect()] == [False], (
        "a fix must not create a tombstone implicitly"
    )
    write(tmp_path / "suites", "prices", append=[rows("positive", "_tombstone OR price > 0")])
    topic.append(
        [{"key": key, "value": {"price": f"-{number}", "n": 3}} for key, number in (("a", "1.25"), ("b", "2.00"))]
    )
    for fix in ("abs(price) * 1.5", "'1.239'", "1.005D", "n / 7"):
        for dry_run in (True, False):
            with pytest.raises(
                InvalidRequest,
                match=r"^fix: price would be [0-9.]+, which does not fit DECIMAL\(10,2\)"
                r" without rounding or truncation",
            ):
                topic.requeue(fix={"price": fix}, dry_run=dry_run)
    for column, fix, message in (
        ("n", "price * 2", "n would be -2.50, which does not fit INT"),
        ("n", "1.5D", "n would be 1.5, which does not fit INT"),
        ("day", "TIMESTAMP '2026-05-06 07:00:00'", "day would be 2026-05-06 07:00:00, which does not fit DATE"),
        ("day", "'2026-05-06 07:00:00'", "day would be 2026-05-06 07:00:00, which does not fit DATE"),
        ("_partition", "0.5", "_partition would be 0.5, which does not fit INT"),
    ):
        with pytest.raises(InvalidRequest, match=message):
            topic.requeue(fix={"price": "abs(price)", column: fix})
    fix = {
        "price": "round(abs(price) * 1.5, 2)",
        "n": "price * 4",
        "day": "'2026-05-06'",
        "rough": "price / 3",
        "_partition": "0D",
    }
    assert topic.requeue(fix=fix).records == 2
    topic.merge()
    actual = {
        row["key"]: (str(row["price"]), row["n"], str(row["day"]))
        for row in topic.latest().filter("price > 0").collect()
    }
    assert actual == {"a": ("1.88", -5, "2026-05-06"), "b": ("3.00", -8, "2026-05-06")}


@pytest.mark.long
def test_fix_supports_special_column_names(lake: Lake, tmp_path: Path) -> None:
    suites = write(tmp_path / "suites", "odd", append=[rows("positive", "_tombstone OR `a.b` > 0")])
    config = {"quality.suites": suites, "quality.on.failure": "quarantine"}
    odd = lake.create_topic("odd", key="STRING", value="`a.b` INT, `c``d` INT, `_RAW` STRING", settings=config)
    assert odd.append([{"key": "k", "value": {"a.b": -5, "c`d": 1, "_RAW": "r"}}]).quarantined == 1
    fix = {"a.b": "abs(`a.b`)", "c`d": "`c``d` + 1", "_RAW": "concat(_raw, '!')"}
    with pytest.raises(InvalidRequest, match="^fix: c`d would be 1.5, which does not fit INT"):
        odd.requeue(fix={**fix, "c`d": "1.5"}, dry_run=True)
    assert odd.requeue(fix=fix).records == 1
    assert [row["value"].asDict() for row in odd.read().collect()] == [{"a.b": 5, "c`d": 2, "_RAW": "r!"}]


@pytest.mark.long
def test_requeue_ignores_mostly_rules(lake: Lake, tmp_path: Path) -> None:
    note = {
        "type": "expect_column_values_to_not_be_null",
        "kwargs": {"column": "note", "mostly": 0.5},
        "description": "note",
    }
    suites = write(
        tmp_path / "suites",
        "t",
        append=[rows("positive", "_tombstone OR amount > 0"), {**note, "severity": "critical"}],
    )
    config = {"quality.suites": suites, "quality.on.failure": "quarantine"}
    orders = lake.create_topic("t", key="INT", value="amount INT, note STRING", settings=config)
    records = [{"key": key, "value": {"amount": 1, "note": "n"}} for key in range(3)] + [
        {"key": 9, "value": {"amount": -5, "note": None}}
    ]
    assert orders.append(records).quarantined == 1
    assert orders.requeue(rule="positive", fix={"amount": "abs(amount)"}).records == 1
    assert (orders.ends(), orders.quarantined().count()) == ({0: 4}, 0)
