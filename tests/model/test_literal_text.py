"""What users type stays as they typed it: in SQL expressions, in keys and in records."""

import pytest

from lakelog import InvalidRequest
from lakelog.model.key_text import parse_key_text
from lakelog.model.sql_tokens import escape_variables
from tests.publishing.tables import create_customers, put, read_published

GUID = "{3F2504E0-4F89-11D3-9A0C-0305E82C3301}"
# SQL literals, and their values.
LITERALS = {
    "'ann${x}'": "ann${x}",
    '"${env:HOME}$"': "${env:HOME}$",
    r"'\${x}'": "${x}",
    r"'\\${x}'": "\\${x}",
    r"r'\d${x}${y}'": r"\d${x}${y}",
    "'$${x}'": "$${x}",
}


@pytest.mark.parametrize("literal", LITERALS)
def test_no_variable_is_left_in_a_literal(literal):
    escaped = escape_variables(f"v = {literal}")
    assert "${" not in escaped and escape_variables(escaped) == escaped


def test_other_sql_is_unchanged():
    sql = r"v RLIKE '^a\\d{2}$' AND `$` = '\'{'"
    assert escape_variables(sql) == sql


@pytest.mark.long
@pytest.mark.required
def test_a_variable_in_a_literal_is_text_in_a_mapping_a_query_and_an_erasure(lake):
    customers = create_customers(lake)
    put(customers, k1="ann", k2="ann${x}")
    rows = lake.spark.createDataFrame([(3, "bob"), (4, "bob${x}")], "id BIGINT, email STRING")
    select = "id, concat(email, '${y}') AS email"
    customers.append(rows, select=select, where="email != 'bob${x}'", delete_when="email = 'bob${z}'")
    customers.merge()
    customers.publish()
    customers.erase(where="email = 'ann${x}'")
    assert read_published(customers) == [(1, "ann"), (3, "bob${y}")]
    assert list(lake.sql(f"SELECT {', '.join(LITERALS)}").first()) == list(LITERALS.values())


def test_a_key_in_braces_is_text_unless_it_looks_like_json():
    from pyspark.sql.types import StructType

    key = StructType().add("id", "string")
    assert parse_key_text(GUID, key, "t") == {"id": GUID}
    assert parse_key_text(f'{{"id": "{GUID}"}}', key, "t") == {"id": GUID}
    with pytest.raises(InvalidRequest, match="write it as JSON"):
        parse_key_text("{id: a}", key, "t")


def test_a_flat_record_may_have_nan_where_a_nested_one_may():
    from pyspark.sql.types import DoubleType, LongType, StructType

    from lakelog.ingest.values.serialization import serialize_record

    types = {"key": StructType().add("id", LongType()), "value": StructType().add("x", DoubleType())}
    assert serialize_record({"id": 1, "x": float("nan")}, types) == '{"id": 1, "x": "NaN"}'
    with pytest.raises(ValueError, match="only FLOAT and DOUBLE"):
        serialize_record({"id": float("nan")}, types)


@pytest.mark.long
def test_nan_in_a_flat_record_is_published(lake):
    topic = create_customers(lake, value="x DOUBLE")
    topic.append([{"id": 1, "x": float("nan")}])
    type(lake)(lake.root).topic("customers").append([{"id": 2, "x": float("-inf")}])
    topic.merge()
    topic.publish()
    assert str(read_published(topic)) == "[(1, nan), (2, -inf)]"
