"""``init --replace`` changes what it names in a section, and nothing else."""

from pathlib import Path

import pytest

from lakelog import InvalidRequest
from lakelog.setup.init import Choices
from lakelog.setup.replaced_section import SectionEdit
from lakelog.setup.topic_setup import SetupRequest

HASH = "* EXCEPT (email), sha2(email, 256) AS email"
SOURCE = {"directory": "./in", "select": HASH, "delete_when": "op = 'D'", "pattern": "*.csv"}
SECTION = {
    "key": "order_id BIGINT, line_no BIGINT",
    "value": "email STRING COMMENT 'Hashed, once', price DECIMAL(18,2), zip INT, rev INT",
    "order_by": "rev",
    "after": ["customers"],
    "settings": {"publish.table": True, "inferred.columns": "*,-price"},
    "sources": [SOURCE],
}


def edit(options=(), types=None, settings=(), **choices):
    request = SetupRequest(
        topic="orders",
        source_table={"directory": "./in", **dict(options)},
        folder=Path("/project"),
        choices=Choices(**choices),
        types=types,
        accept=True,
        start_over=True,
        dry_run=False,
        deletion_vectors=False,
        settings=dict(settings),
    )
    return SectionEdit(request, SECTION, dict(SOURCE))


def test_a_command_that_names_nothing_changes_nothing_and_takes_no_sample():
    assert not edit().needs_sample()
    assert edit().apply(None) == SECTION


def test_a_new_key_moves_columns_and_keeps_their_types():
    key = "order_id BIGINT, zip INT"
    value = "line_no BIGINT, email STRING COMMENT 'Hashed, once', price DECIMAL(18,2), rev INT"
    assert edit(key_columns="order_id, ZIP").apply(None) == {**SECTION, "key": key, "value": value}


def test_a_named_type_is_declared_from_then_on():
    section = edit(types="zip STRING, email BINARY").apply(None)
    assert section["value"] == "email BINARY COMMENT 'Hashed, once', price DECIMAL(18,2), zip STRING, rev INT"
    assert section["settings"]["inferred.columns"] == "*,-price,-zip,-email"


def test_none_removes_the_order_and_the_delete_condition():
    section = edit(order_by="none", delete_when="none").apply(None)
    assert ("order_by" in section, section["settings"]["compaction.strategy"]) == (False, "offset")
    assert section["sources"] == [{"directory": "./in", "select": HASH, "pattern": "*.csv"}]


def test_declining_deletes_keeps_the_marked_rows():
    derived = {**SECTION, "value": f"{SECTION['value']}, op STRING"}
    section = edit({"select": "*"}, delete_when="none").apply(derived)
    assert section["settings"]["input.hazards.allowed"] == "ignored_delete"


def test_a_source_that_moves_keeps_its_options():
    assert edit({"directory": "./archive"}).apply(None)["sources"] == [{**SOURCE, "directory": "./archive"}]


def test_a_sample_gets_every_choice_and_changes_only_inferred_types():
    changed = edit({"null": "NA"})
    request = changed.complete_request()
    assert changed.needs_sample()
    assert request.choices == Choices("order_id,line_no", "rev", "op = 'D'", sync=False)
    assert request.source_table["select"] == HASH
    derived = {
        "key": "order_id BIGINT, line_no BIGINT",
        "value": "email STRING, price DOUBLE, zip BIGINT, phone STRING",
        "settings": {"unknown.columns": "add"},
        "sources": [{**request.source_table, "sync": False, "file_order": "name"}],
    }
    value = "email STRING COMMENT 'Hashed, once', price DECIMAL(18,2), zip BIGINT, rev INT"
    assert changed.apply(derived) == {**SECTION, "value": value, "sources": [{**SOURCE, "null": "NA"}]}


def test_a_new_select_decides_the_columns_but_cannot_take_the_key():
    changed = edit({"select": "order_id, line_no, rev, 1 AS one"})
    derived = {"key": SECTION["key"], "value": "rev INT, one INT", "sources": [{}]}
    assert changed.apply(derived)["value"] == "rev INT, one INT"
    with pytest.raises(InvalidRequest, match="key column line_no"):
        changed.apply({**derived, "key": "order_id BIGINT"})
