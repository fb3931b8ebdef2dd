"""A source's column counts as a field of the key only if the mapping is known to pass it on unchanged."""

import pytest

from lakelog.model.mapping import RowMapping
from lakelog.sources.table.key_scan import _find_input


@pytest.mark.parametrize(
    ("select", "column"),
    [
        (None, "id"),
        ("*, qty * 2 AS net", "id"),
        ("id, payload", "id"),
        ("order_id AS id, qty", "order_id"),
        ("from_json(payload, 'id BIGINT, qty INT') AS value", ""),
        ("*, payload AS value", ""),
        ("cast(payload.id AS int), qty", ""),
        ("(payload.id), qty", ""),
        ("* EXCEPT (id), json_tuple(payload, 'id', 'qty') AS (id, qty)", ""),
    ],
)
def test_only_an_unchanged_column_is_found(select, column):
    assert _find_input(RowMapping.of(select=select), "id") == column
