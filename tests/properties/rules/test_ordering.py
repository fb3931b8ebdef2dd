"""Each expression of the ordering rule finds the model's winners, with NULLs, ties and deletes without a version."""

import random
from dataclasses import replace

import pytest
from pyspark.sql import functions as F

from lakelog.ingest.inputs.tabular import BLOCK, SRC
from lakelog.ingest.inputs.unordered import assign_blocks
from lakelog.latest import fold, fresh, ordering_sql
from lakelog.model.mapping import RowMapping
from lakelog.model.ordering import is_higher_version
from tests.oracle import Model, Rule
from tests.properties.rules.frames import assert_same_by_key, collect, describe_topic, to_frame, to_records
from tests.strategies import CODES, RULE_CASES, RuleCase, decode_record

KEYS = 200
RECORDS = 900
# The order of the setting counts, and not that of the value's fields.
REVERSED = RuleCase(
    "column-reversed",
    Rule("column", columns=(1, 0)),
    {"compaction.strategy": "column", "compaction.strategy.column": "w, v", "tombstone.unversioned": "lose"},
    value="v BIGINT, w STRING",
)


def draw_model(kind):
    """Draw two partitions that have the same keys."""
    draw = random.Random(kind.name)

    def draw_record():
        return replace(decode_record(draw.randrange(CODES), struct=kind.struct), key=draw.randrange(KEYS))

    return Model(kind.rule, {partition: [draw_record() for _ in range(RECORDS)] for partition in (0, 1)})


def list_outcomes(model):
    """Map each record's place to whether it wins in the end, lost on arrival, and has an invalid version."""
    winners = model.latest()
    outcomes = {}
    for partition, records in model.log.items():
        best = {}
        for offset, record in enumerate(records):
            is_late = record.key in best and not model.beats(offset, record, best[record.key])
            if not is_late:
                best[record.key] = (offset, record)
            wins = winners[partition, record.key][0] == offset
            outcomes[partition, offset] = (wins, is_late, model.rule.invalid(record))
    return outcomes


@pytest.mark.parametrize("kind", [*RULE_CASES, REVERSED], ids=str)
def test_merges_and_fresh_reads_rank_as_the_model_does(spark, kind):
    model = draw_model(kind)
    log = describe_topic(spark, "INT", kind.value, kind.config)
    records = to_records(log, model.log)

    is_late = F.expr("(rank < before) IS TRUE" if log.rule.versioned else "false")
    ranked = fold.add_ranks(log, records)
    rows = collect(ranked.select("partition", "offset", F.expr("rank = best"), is_late, log.rule.invalid_version()))
    assert_same_by_key({row[:2]: row[2:] for row in rows}, list_outcomes(model))

    # The latest table has merged the first half of the log, and a fresh read adds the rest.
    merged = ordering_sql.build_winners_sql(log.rule, f"(SELECT * FROM {{records}} WHERE offset < {RECORDS // 2})")
    tail = f"SELECT {fresh.COLUMNS} FROM {{records}} WHERE offset >= {RECORDS // 2}"
    query = fresh.build_overlay_sql(log.rule, f"SELECT {fresh.COLUMNS} FROM ({merged})", tail, broadcast=True)
    winners = collect(spark.sql(query, records=records).select("partition", "key", "offset"))
    assert sorted(winners) == sorted((*key, offset) for key, (offset, _) in model.latest().items())


def test_a_higher_version_is_found_column_by_column(spark):
    log = describe_topic(spark, "INT", REVERSED.value, REVERSED.config)
    records = draw_model(REVERSED).log[0][:40]
    frame = to_records(log, {0: records})
    pairs = frame.alias("a").crossJoin(frame.alias("b"))
    rows = collect(pairs.select("a.offset", "b.offset", is_higher_version(F.col("a.version"), F.col("b.version"))))
    ranks = [REVERSED.rule.rank(record, 0) for record in records]
    expected = {(a, b): ranks[a] > ranks[b] for a in range(len(ranks)) for b in range(len(ranks))}
    assert_same_by_key({row[:2]: row[2] for row in rows}, expected)


@pytest.mark.parametrize("ordering", [["rev"], []], ids=["ordered", "unordered"])
def test_among_a_tables_events_a_delete_with_a_version_comes_last_and_so_wins_a_tie(spark, ordering):
    draw = random.Random(1)
    rows = [
        (draw.choice("abc"), number, draw.choice([1, None]), draw.choice(["D", "U", None])) for number in range(200)
    ]
    frame = to_frame(spark, f"`{SRC}` STRING, number INT, rev INT, op STRING", rows)
    arranged = assign_blocks(frame, RowMapping.of(delete_when="op = 'D'"), ordering, is_mixed=True)
    expected = [(version, int(bool(ordering and rev) and op == "D"), number) for version, number, rev, op in rows]
    assert collect(arranged.select(SRC, BLOCK, "number")) == sorted(expected)
