"""Positions are read and written in the form that existing lakes have."""

import json

import pytest

from lakelog.log.source_positions import (
    ChangeStreamOffsets,
    DatabaseRead,
    KafkaOffsets,
    StreamingBatch,
    TableVersion,
    parse_position,
)


@pytest.mark.parametrize(
    ("stored", "position"),
    [
        ({"to": 0}, TableVersion(0)),
        ({"to": 7, "label": "versions 5 to 7"}, TableVersion(7, label="versions 5 to 7")),
        ({"to": {}, "from": {}}, KafkaOffsets(ends={}, starts={}, last={}, caught_up_ms=None)),
        (
            {"to": {"2": 5, "10": 9}, "from": {"10": 1}, "last": {"2": [4, 1000]}, "caught_up_ms": 0},
            KafkaOffsets(ends={10: 9, 2: 5}, starts={10: 1}, last={2: [4, 1000]}, caught_up_ms=0),
        ),
        ({"offsets": [["db", 1, 5]], "label": "db-1 [0, 5)"}, ChangeStreamOffsets({("db", 1): 5}, label="db-1 [0, 5)")),
        ({"number": 0}, StreamingBatch(0)),
    ],
)
def test_stored_form_of_each_kind(stored, position):
    assert parse_position(stored) == position
    assert json.dumps(position.encode()) == json.dumps(stored)


def test_database_read_is_not_taken_for_a_streaming_batch():
    stored = {"number": 3, "layout": "a", "label": "all rows"}
    assert parse_position(stored) == DatabaseRead(stored, label="all rows")
