"""What a setup proposes for ``after``, decided without Spark."""

import pytest

from lakelog.model.names import TableRef
from lakelog.setup.lookups import ReadTables, add_after, parse_names, settle_after
from lakelog.setup.topic_setup import Dialog

PLAN = """
+- SubqueryAlias orders
   +- Relation spark_catalog.shop.people_published[id#1,name#2] parquet
+- Relation `my-catalog`.Geo.towns[zip#3] parquet
+- Relation [id#4] parquet
+- FileScan parquet [id#4] Location: PreparedDeltaFileIndex(1 paths)[file:/my lake/parts/published], Par
"""


class Notes(Dialog):
    def __init__(self, answer=None):
        self.answer = answer
        self.texts = []

    def inform(self, text):
        self.texts.append(text)

    warn = confirm_deletion = inform

    def offer(self, text):
        return self.answer


@pytest.mark.parametrize(
    ("table", "is_read"),
    [
        (TableRef(name=("shop", "people_published")), True),
        (TableRef(name=("my-catalog", "geo", "Towns")), True),
        (TableRef(name=("test", "people_published")), False),
        (TableRef(name=("orders",)), False),
        (TableRef(path="/my lake/parts/published/"), True),
        (TableRef(path="/my lake/parts"), False),
    ],
)
def test_tables_of_a_plan(table, is_read):
    assert ReadTables.parse(PLAN).includes(table) is is_read


@pytest.mark.parametrize(
    ("changes", "answer", "after", "note"),
    [
        ({}, None, ["people"], "Using after='people'"),
        ({}, True, ["people"], ""),
        ({}, False, [], ""),
        ({"earlier": []}, None, [], ""),
        ({"earlier": ["people"]}, None, ["people"], ""),
        ({"earlier": ["towns"]}, None, ["towns", "people"], "Using after='towns,people'"),
        ({"is_repeated": True}, True, None, "add after='people' to"),
        ({"declared": {"people": ["x"], "x": ["orders"]}}, None, None, "people runs after x runs after orders"),
    ],
)
def test_proposal(changes, answer, after, note):
    dialog = Notes(answer)
    facts = {"earlier": None, "declared": {}, "is_repeated": False, **changes}
    assert settle_after("orders", ["people"], dialog, **facts) == after
    assert [note in text for text in dialog.texts] == ([True] if note else [])


def test_names_go_before_the_sources():
    assert [parse_names(given) for given in (None, ["none"], ["a, b", "a"])] == [None, [], ["a", "b"]]
    assert list(add_after({"key": "id INT", "sources": []}, ["a"])) == ["key", "after", "sources"]
