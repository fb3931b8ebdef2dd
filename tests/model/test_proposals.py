"""What `lakelog init` proposes for columns as exports name them."""

import pytest

from lakelog.model.proposals import propose_deletes, propose_key, propose_order


@pytest.mark.parametrize(
    ("columns", "expected"),
    [
        ({"customer_id": [1, 2, 3], "order_id": [7, 7, 8]}, ["order_id"]),
        ({"event_id": [1, 2, 3], "OrderID": [7, 7, 8]}, ["OrderID"]),
        ({"store_id": [1, 1, 1], "sku": [7, 7, 8]}, ["sku"]),
        ({"id": [1, None, 3], "code": [1, 2, 3]}, ["code"]),
        ({"paid": [1, 2, 3], "valid": [1, 2, 3]}, []),
    ],
)
def test_key(columns, expected):
    rows = [dict(zip(columns, values, strict=True)) for values in zip(*columns.values(), strict=True)]
    assert propose_key("orders", dict.fromkeys(columns, "bigint"), rows) == expected


@pytest.mark.parametrize(
    ("types", "expected"),
    [
        ({"created_at": "timestamp", "updated_by": "bigint", "updated_at": "timestamp"}, ["updated_at"]),
        ({"LastModifiedDate": "timestamp"}, ["LastModifiedDate"]),
        ({"updated_at": "bigint"}, ["updated_at"]),
        ({"ts": "timestamp", "row_version": "int"}, ["row_version"]),
        ({"birth_date": "date", "created_at": "timestamp", "version": "string"}, []),
    ],
)
def test_order(types, expected):
    assert propose_order(types, ["id"]) == expected


@pytest.mark.parametrize(
    ("name", "type_name", "values", "expected"),
    [
        ("op", "string", ["I", "D", None], "op = 'D'"),
        ("Op", "string", ["d", "D"], "Op IN ('D', 'd')"),
        ("op", "string", ["I", "U"], "op = 'D'"),
        ("_change_type", "string", ["insert"], "_change_type = 'delete'"),
        ("is_deleted", "boolean", ["false"], "is_deleted"),
        ("IsDeleted", "bigint", [0], "IsDeleted = 1"),
        ("deleted", "string", ["N", "Y"], "deleted = 'Y'"),
        ("is_deleted", "string", ["N"], "is_deleted"),
        ("deleted", "void", [None], "deleted"),
        ("DeletedDate", "void", [None], "DeletedDate IS NOT NULL"),
        ("deleted_at", "void", [None], "deleted_at IS NOT NULL"),
        ("cdc-op", "string", ["D"], "`cdc-op` = 'D'"),
        ("action", "string", ["click", "view"], None),
        ("grade", "string", ["A", "D"], None),
    ],
)
def test_deletes(name, type_name, values, expected):
    marker = propose_deletes({name: type_name}, [{name: value} for value in values])
    assert (marker and marker.condition) == expected
