"""Merge properties: each key has the rule's winner, merges are idempotent, and their scheduling is irrelevant.

The examples vary the key type, the table layout and the write path.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from hypothesis import given

from lakelog.latest import upsert
from tests.oracle import Model, Record
from tests.properties import topics
from tests.strategies import (
    LAYOUTS,
    RULE_CASES,
    Layout,
    RuleCase,
    Schedule,
    histories,
    layouts,
    limit_examples,
    schedules,
)
from tests.table_sizes import set_table_size
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake, Topic

HISTORIES, BESIDE = 200, 20
COUNTED = ("late", "ignored_deletes", "invalid_versions")


def _append_and_merge(
    topic: Topic, model: Model, kind: RuleCase, shape: Layout, logs: list[list[Record]], cut: Schedule
) -> None:
    pieces = [cut.pieces(history, partition) for partition, history in enumerate(logs)]
    for index in range(cut.batches):
        batch = {partition: piece[index] for partition, piece in enumerate(pieces) if piece[index]}
        if batch:
            topic.append(topics.build_batch(batch, kind, shape))
            model.append(batch)
        if cut.merges[index]:
            topic.merge(max_records=cut.max_records)
    while topic.merge(max_records=cut.max_records and cut.max_records * 40).remaining:
        pass


def _merge_in_pieces(lake: Lake, kind: RuleCase, shape: Layout, logs: list[list[Record]], cut: Schedule) -> Model:
    """Append and merge the histories in pieces. The reference model is unaware of batches and merges."""
    topic, model = topics.create_topic(lake, kind, partitions=len(logs), shape=shape), Model(kind.rule)
    _append_and_merge(topic, model, kind, shape, logs, cut)
    _assert_matches_model(lake, topic, shape, model)
    return model


def _merge_at_once(lake: Lake, kind: RuleCase, shape: Layout, logs: list[list[Record]], model: Model) -> None:
    topic = topics.create_topic(lake, kind, partitions=len(logs), shape=shape)
    if any(logs):
        topic.append(topics.build_batch(dict(enumerate(logs)), kind, shape))
    topic.merge()
    _assert_matches_model(lake, topic, shape, model)


def _assert_matches_model(lake: Lake, topic: Topic, shape: Layout, model: Model) -> None:
    topics.assert_same(topic, model, topics.read_silver(topic, shape=shape), topics.compute_expected(model))
    counts = topic.status().counts
    assert {name: counts[name] for name in COUNTED} == model.counts(), (
        "the counts of losing records do not depend on scheduling either"
    )
    before = read_versions(lake.root, topic.name)
    again = topic.merge()
    assert (again.records, again.version) == (0, None)
    assert read_versions(lake.root, topic.name) == before, "a merge without new records writes nothing"


def _force_write_path(patch: pytest.MonkeyPatch, shape: Layout) -> None:
    """Force the shape's write path, regardless of how much of the table a merge changes."""
    set_table_size(patch, shape.size)
    patch.setattr(upsert, "OVERWRITE_THRESHOLD", 0 if shape.overwrites else 10)


@pytest.mark.parametrize(
    ("kind", "shape"),
    [
        pytest.param(*case, marks=[pytest.mark.long] if index else [])
        for index, case in enumerate(zip(RULE_CASES, LAYOUTS, strict=True))
    ],
    ids=str,
)
def test_latest_table_has_each_keys_winner(
    kind: RuleCase, shape: Layout, lake: Lake, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The result is independent of when the jobs ran and how the records were batched."""
    _force_write_path(monkeypatch, shape)

    @limit_examples(1)
    @given(histories(kind, count=HISTORIES, beside=BESIDE), schedules(most=3))
    def law(logs: list[list[Record]], cut: Schedule) -> None:
        _merge_in_pieces(lake, kind, shape, logs, cut)

    law()


@pytest.mark.parametrize(
    ("tries", "kind"),
    [
        *[pytest.param(1, kind, marks=pytest.mark.long, id=f"{kind}-1") for kind in RULE_CASES[::2]],
        *[pytest.param(3, kind, marks=pytest.mark.soak, id=f"{kind}-3") for kind in RULE_CASES],
    ],
)
def test_latest_table_has_each_keys_winner_extended(tries: int, kind: RuleCase, lake: Lake) -> None:
    """Rare ties, batch boundaries and shapes need many examples. A failure prints its seed."""

    @limit_examples(tries, derandomize=False)
    @given(histories(kind, count=300, longest=14, beside=30), schedules(most=5), layouts())
    def law(logs: list[list[Record]], cut: Schedule, shape: Layout) -> None:
        with pytest.MonkeyPatch.context() as patch:
            _force_write_path(patch, shape)
            _merge_at_once(lake, kind, shape, logs, _merge_in_pieces(lake, kind, shape, logs, cut))

    law()


@pytest.mark.long
def test_redelivered_batch_changes_no_value(lake: Lake) -> None:
    """Without a token, a redelivery adds new records. On equal versions the later copy wins."""
    kind = next(kind for kind in RULE_CASES if kind.name == "header")

    @limit_examples(1)
    @given(histories(kind, count=60, beside=BESIDE))
    def law(logs: list[list[Record]]) -> None:
        topic, model = topics.create_topic(lake, kind, partitions=len(logs)), Model(kind.rule)
        for _again in range(2):
            model.append(dict(enumerate(logs)))
            topic.append(topics.build_batch(dict(enumerate(logs)), kind))
            topic.merge()
        topics.assert_same(topic, model, topics.read_silver(topic), topics.compute_expected(model))

    law()


def test_reference_model_follows_the_rules() -> None:
    """A versioned record beats a later unversioned one, and a barrier beats both."""
    versioned, plain = Record(b"a", b"1", 0, (("seq", (5).to_bytes(8, "big")),)), Record(b"a", b"2", 0)
    delete = Record(b"a", None, 0)
    kinds = {kind.name: kind.rule for kind in RULE_CASES}
    for name, winner in (("offset", 2), ("header", 0), ("header-barriers", 2), ("timestamp", 2)):
        model = Model(kinds[name])
        model.append({0: [versioned, plain, delete]})
        assert model.latest()[0, b"a"][0] == winner, name
    model = Model(kinds["header-barriers"])
    model.append({0: [versioned, delete, plain]})
    assert model.latest()[0, b"a"][0] == 2
