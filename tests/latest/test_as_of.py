"""Changes that arrive in order never alter what the history says about an earlier time. The docs have the queries."""

from __future__ import annotations

import datetime
import random
import uuid
from typing import NamedTuple

import pytest

from lakelog import Lake
from tests.docs.pages import find_block

pytestmark = pytest.mark.long

PAGE = "docs/guides/history.md"
START = datetime.date(2023, 3, 1)
DAYS = 16
KEYS = 40


class Change(NamedTuple):
    """What happened to a key at the source on a day, and the record that reports it. A delete has no tier."""

    day: int
    key: int
    tier: str | None
    record: dict


def format_day(day):
    return str(START + datetime.timedelta(days=day))


def draw_changes(rng):
    """Draw updates, every kind of delete, and rows that return as they were, in the order in which they happened."""
    changes, live, missing = [], {}, {}
    for day in range(DAYS):
        in_dump = {"_headers": [["lakelog.dump.time", f"{format_day(day)}T00:00:00+00:00"]]}
        on_time = {"_timestamp": format_day(day)}
        for key in rng.sample(range(KEYS), KEYS // 3):
            # A record that tells its own time is loaded much later.
            dated = {"id": key, "changed": format_day(day), "seq": day, "_timestamp": format_day(99)}
            if (row := missing.pop(key, None)) and rng.random() < 0.5:
                live[key] = row
                changes.append(Change(day, key, row["tier"], row | rng.choice([in_dump, on_time])))
                redelivery = Change(day, key, row["tier"], row)
                changes += [redelivery] * rng.randrange(2)
                continue
            if key in live and rng.random() < 0.2:
                live[key] = {**live[key], "tier": rng.choice("ab")}
                partial = {**live[key], **on_time, "_headers": [["lakelog.version", "inherited"]]}
                changes.append(Change(day, key, partial["tier"], partial))
                continue
            if key not in live or rng.random() < 0.5:
                live[key] = {**dated, "tier": rng.choice("ab")}
                changes.append(Change(day, key, live[key]["tier"], live[key]))
                continue
            row = live.pop(key)
            delete = rng.choice([dated, row | in_dump, row | on_time, {"id": key} | on_time])
            if delete is not dated:
                missing[key] = row
            changes += [Change(day, key, None, {**delete, "_tombstone": True})] * rng.choice([1, 1, 2])
    return changes


def compute_states(changes):
    """List the day, key and tier of each row that the source had on each day."""
    states = []
    for day in range(DAYS):
        tiers = {change.key: change.tier for change in changes if change.day <= day}
        states += [(format_day(day), key, tier) for key, tier in tiers.items() if tier]
    return sorted(states)


def build_query(mark, view, type_name):
    """Apply one of the documented filters to every day at once."""
    days = ", ".join(f"('{format_day(day)}')" for day in range(DAYS))
    point = "CAST(asked || ' 00:00:00Z' AS TIMESTAMP)" if type_name == "TIMESTAMP" else "CAST(asked AS DATE)"
    query = find_block(PAGE, mark).text.replace("'2026-01-15'", point).replace("*", "asked, id, tier")
    return query.replace("tiers_history", f"{view}, (VALUES {days}) AS days(asked)")


def create_topic(lake, type_name, order_by, **settings):
    config = {"history.keep": True, "tombstone.unversioned": "win_by_offset", "input.hazards": "ignore", **settings}
    config |= {"compaction.strategy": "column", "compaction.strategy.column": order_by}
    return lake.create_topic("tiers", key="id INT", value=f"tier STRING, changed {type_name}, seq INT", settings=config)


@pytest.mark.parametrize(
    ("type_name", "order_by", "tracked", "in_catalog"),
    [
        ("TIMESTAMP", "changed", "", False),
        ("TIMESTAMP_NTZ", "changed", "tier", False),
        ("DATE", "changed,seq", "", False),
        ("TIMESTAMP", "changed,seq", "tier", True),
    ],
)
def test_later_changes_never_alter_the_past(spark, lake, type_name, order_by, tracked, in_catalog):
    if in_catalog:
        lake = Lake(spark, f"past_{uuid.uuid4().hex[:8]}")
        spark.sql(f"CREATE SCHEMA {lake.root}")
    topic = create_topic(lake, type_name, order_by, **{"history.columns": tracked})
    changes = draw_changes(random.Random(type_name + order_by))
    mark = "as of a time, with two columns" if "," in order_by else "as of a time"
    query = build_query(mark, f"{lake.root}.tiers_history" if in_catalog else "tiers_history", type_name)
    for start, end in ((0, len(changes) // 2), (len(changes) // 2, len(changes))):
        topic.append([change.record for change in changes[start:end]])
        topic.merge()
        for answer in [spark.sql(query)] if in_catalog else [lake.sql(query), lake.sql(query, engine="duckdb")]:
            assert sorted(map(tuple, answer.collect())) == compute_states(changes[:end])


def test_a_deleted_key_is_found_at_its_last_version(lake):
    topic = create_topic(lake, "BIGINT", "changed,seq")
    rows = [{"id": key, "tier": "a", "changed": 220, "seq": 3} for key in range(4)]
    deletes = [{**row, "_tombstone": True} for row in (rows[0], {"id": 1}, rows[2])]
    topic.append([*rows, *deletes, {**rows[2], "tier": "back"}])
    topic.merge()
    for engine, point in (("spark", "named_struct('v0', 220, 'v1', 3)"), ("duckdb", "{'v0': 220, 'v1': 3}")):
        found = lake.sql(find_block(PAGE, "as of a version").text.replace("220", point), engine=engine).collect()
        assert sorted((row.id, row.tier) for row in found) == [(0, "a"), (1, "a"), (2, "back"), (3, "a")]


def test_a_dump_ends_and_starts_periods_at_its_date(spark, cli, tmp_path, monkeypatch):
    def write_dump(name, changed):
        lines = [f"{key},{time}\n" for key, time in changed.items()]
        (tmp_path / name).write_text("id,updated_at\n" + "".join(lines))

    monkeypatch.chdir(tmp_path)
    (tmp_path / "in").mkdir()
    january = "2023-01-01T08:00:00Z"
    write_dump("in/c_31-01-2023.csv", dict.fromkeys((1, 2, 3, 4), january) | {5: "2023-06-01T09:00:00Z"})
    # Only the first name tells that this is the first of June.
    write_dump("in/c_01-06-2023.csv", dict.fromkeys((1, 3, 4), january))
    write_dump("c_20230701_1830.csv", dict.fromkeys((1, 2, 4), january))
    for command in (
        "init c ./in --key-columns id --sync --order-by updated_at --set history.keep=true",
        "run c",
        "sync c c_20230701_1830.csv",
        "merge c",
    ):
        result = cli(command)
        assert result.code == 0, result.err
    query = "SELECT id, _valid_from, _valid_to FROM c_history WHERE id IN (2, 3, 5) ORDER BY id, _offset"
    for engine in ("spark", "duckdb"):
        assert cli(["sql", query, "--format", "csv", "--engine", engine]).out.split()[1:] == [
            f"2,{january},2023-06-01T00:00:00Z",
            "2,2023-07-01T18:30:00Z,",
            f"3,{january},2023-07-01T18:30:00Z",
            "5,2023-06-01T09:00:00Z,2023-06-02T00:00:00Z",
        ]


def test_a_partial_update_applies_from_its_own_time(lake):
    topic = create_topic(lake, "DATE", "changed")
    rows = [{"id": key, "tier": "a", "changed": format_day(0)} for key in (1, 2, 3)]
    # The third row is deleted and inserted again on its first day, so the time of the load says nothing.
    replaced = [{**rows[2], "_tombstone": True}, {**rows[2], "tier": "b"}]
    topic.append([*rows, {"id": 2, "changed": format_day(2), "_tombstone": True}, *replaced])
    topic.append([{"id": key, "tier": "b", "_timestamp": format_day(5)} for key in (1, 2)], partial=True)
    topic.merge()
    happened = [(0, 1, "a"), (0, 2, "a"), (0, 3, "b"), (2, 2, None), (5, 1, "b"), (5, 2, "b")]
    for engine in ("spark", "duckdb"):
        answer = lake.sql(build_query("as of a time", "tiers_history", "DATE"), engine=engine)
        assert sorted(map(tuple, answer.collect())) == compute_states([Change(*change, {}) for change in happened])
