"""What `lakelog init` proposes for columns as exports name them."""

import pytest

from lakelog.model.delete_signs import find_markers
from lakelog.model.proposals import list_key_rivals, list_order_candidates, propose_key


@pytest.mark.parametrize(
    ("columns", "expected"),
    [
        ({"customer_id": [1, 2, 3], "order_id": [7, 7, 8]}, ["order_id"]),
        ({"event_id": [1, 2, 3], "OrderID": [7, 7, 8]}, ["OrderID"]),
        ({"store_id": [1, 1, 1], "sku": [7, 7, 8]}, ["sku"]),
        ({"id": [1, None, 3], "code": [1, 2, 3]}, []),
        ({"_airbyte_raw_id": [1, 2, 3], "sku": [7, 7, 8]}, ["sku"]),
        ({"METADATA$ROW_ID": [1, 2, 3]}, []),
        ({"sku": [1, 2, 3], "ORDERID": [7, 7, 8]}, ["ORDERID"]),
        ({"paid": [1, 2, 3], "valid": [1, 2, 3]}, []),
    ],
)
def test_key(columns, expected):
    rows = [dict(zip(columns, values, strict=True)) for values in zip(*columns.values(), strict=True)]
    assert propose_key("orders", dict.fromkeys(columns, "bigint"), rows) == expected


@pytest.mark.parametrize(
    ("key", "columns", "expected"),
    [
        ("id", {"id": [1, 1, 2], "customer_id": [5, 6, 7]}, []),
        ("id", {"id": [1, 2, 3], "order_id": [7, 7, 8]}, ["order_id"]),
        ("id", {"id": [1, 1, 2, 2], "line_no": [1, 2, 1, 2]}, ["id,line_no"]),
        ("customer_id", {"customer_id": [1, 2], "invoice_no": [7, 8]}, ["invoice_no"]),
        ("sku", {"store_id": [1, 1, 2], "sku": [7, 8, 9]}, ["store_id,sku"]),
        ("country_code", {"email": [1, 2, 3], "country_code": [7, 7, 8]}, ["email"]),
        ("sku", {"sku": [1, 2, 3], "supplier_id": [7, 7, 8]}, []),
    ],
)
def test_rivals_of_a_key(key, columns, expected):
    rows = [dict(zip(columns, values, strict=True)) for values in zip(*columns.values(), strict=True)]
    assert list_key_rivals("orders", key, dict.fromkeys(columns, "bigint"), rows) == expected


@pytest.mark.parametrize(
    ("types", "expected"),
    [
        ({"created_at": "timestamp", "updated_by": "bigint", "updated_at": "timestamp"}, ["updated_at"]),
        ({"LastModifiedDate": "timestamp"}, ["LastModifiedDate"]),
        ({"LASTMODIFIEDDATE": "timestamp", "SYSTEMMODSTAMP": "timestamp"}, ["SYSTEMMODSTAMP"]),
        ({"password_changed_at": "timestamp", "modifiedon": "timestamp"}, ["modifiedon"]),
        ({"price_changed": "date", "stock_updated": "date"}, ["price_changed", "stock_updated"]),
        ({"_airbyte_extracted_at": "timestamp"}, ["_airbyte_extracted_at"]),
        ({"updated_at": "bigint"}, ["updated_at"]),
        ({"ts": "timestamp", "row_version": "int"}, ["row_version"]),
        ({"birth_date": "date", "created_at": "timestamp", "version": "string"}, []),
    ],
)
def test_order(types, expected):
    assert list_order_candidates(types, ["id"]) == expected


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
        ("ISDELETED", "boolean", ["false"], "ISDELETED"),
        ("IsDelete", "void", [None], "IsDelete"),
        ("deleted_at", "string", ["NULL", "2026-03-01"], "deleted_at != 'NULL'"),
        ("deleted_at", "string", ["", "0000-00-00 00:00:00"], "deleted_at NOT IN ('', '0000-00-00 00:00:00')"),
        ("deleted_at", "bigint", [0, 0], "deleted_at != '0'"),
        ("deleted", "bigint", [0, 1772359200], "deleted != '0'"),
        ("__$operation", "bigint", [2], "`__$operation` = '1'"),
        ("METADATA$ACTION", "string", ["INSERT"], "`METADATA$ACTION` = 'DELETE'"),
        ("kz", "string", ["I", "U", "D"], "kz = 'D'"),
        ("can_delete", "boolean", ["true"], None),
        ("not_deleted", "boolean", ["true"], None),
        ("items_removed", "bigint", [0, 1, 4], None),
        ("action", "string", ["click", "view"], None),
        ("grade", "string", ["A", "D"], None),
    ],
)
def test_deletes(name, type_name, values, expected):
    markers = find_markers({name: type_name}, [{name: value} for value in values])
    assert [(marker.condition, marker.doubt) for marker in markers] == ([(expected, "")] if expected else [])


@pytest.mark.parametrize(
    ("name", "type_name", "values", "doubt"),
    [
        ("deleted_at", "date", ["2100-01-01", "2100-01-01"], "would delete every row"),
        ("deleted_at", "string", ["never", "2026-03-01"], "'never'"),
        ("deleted", "string", ["X", None], "'X'"),
        ("photo_deleted", "boolean", ["true", "false"], "something else than the row"),
        ("action", "string", ["view", "delete"], "no known operation"),
    ],
)
def test_a_delete_condition_that_the_sample_does_not_support(name, type_name, values, doubt):
    (marker,) = find_markers({name: type_name}, [{name: value} for value in values])
    assert doubt in marker.doubt
