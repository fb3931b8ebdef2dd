"""Every property that a topic remembers is declared once, with a rule for each operation that makes a new log."""

import ast
import copy
import json
import pickle
import re
from pathlib import Path

import pytest

import lakelog
from lakelog.errors import Damaged
from lakelog.metadata.adoption import Takeover
from lakelog.model import topic_properties
from lakelog.model.topic_properties import (
    ANCESTORS,
    DROP,
    IDENTITY,
    KEEP,
    PAUSED,
    PROPERTIES,
    REMOVED_ROWS,
    SKIPPED_INPUT,
    TOPIC_PREFIX,
    Operation,
    find_declaration,
    select_kept,
)
from lakelog.recovery.repair.topic_definition import select_reported
from tests.docs.pages import ROOT

PACKAGE = Path(lakelog.__file__).parent
RELEASED = """
    adopted adopted.table ancestors ancestors.erasures ancestors.keys barriers chosen.retention comments copied
    former.columns former.tables gained.columns given.hazards imported init original partitions paused predecessors
    published publisher rebuilds reloading removed.rows. renamed.columns replaced.rows reverted.files roots
    skipped.input stated.options table.reads takeover tied.deletes types uuid
""".split()


def find_spelled_properties(code):
    """Return the lines that spell the name of a topic's property, whole or after a prefix."""
    lines = set()
    for node in ast.walk(ast.parse(code)):
        if isinstance(node, (ast.JoinedStr, ast.BinOp)):
            if re.search(r"""(?<![A-Z_])(PREFIX(\}| \+ f?['"])topic\.|TOPIC_PREFIX)""", ast.unparse(node)):
                lines.add(node.lineno)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and node.value.startswith(TOPIC_PREFIX):
            lines.add(node.lineno)
    return sorted(lines)


def test_no_property_is_used_without_a_declaration():
    sources = {path: path.read_text() for path in PACKAGE.rglob("*.py") if path != Path(topic_properties.__file__)}
    spelled = [
        f"{path}:{line}"
        for path, code in sources.items()
        if re.search(r"""[}'".]topic\.|TOPIC_PREFIX""", code)
        for line in find_spelled_properties(code)
    ]
    assert not spelled, "Declare these properties in lakelog/model/topic_properties.py."


@pytest.mark.parametrize(
    "code",
    [
        'NEW = "lakelog.topic.new"',
        'NEW = f"lakelog.topic.new.{digest}"',
        'NEW = f"{PREFIX}topic.new"',
        'NEW = f"{table_properties.PREFIX}topic.new.{digest}"',
        'NEW = PREFIX + "topic.new"',
        'NEW = TOPIC_PREFIX + "new"',
    ],
)
def test_an_undeclared_property_is_found_in_any_spelling(code):
    assert find_spelled_properties(code) == [1]


def test_the_released_names_stay():
    assert len(RELEASED) == 35
    assert {TOPIC_PREFIX + name for name in RELEASED} <= PROPERTIES.keys()


def test_the_reference_has_the_declared_rules():
    page = (ROOT / "docs/reference/storage-format.md").read_text()
    rows = re.findall(r"^\| `([a-z.]+)\*?` \|.*\|((?: (?:keep|derive|drop) \|){5})$", page, re.MULTILINE)
    documented = {TOPIC_PREFIX + name: re.findall(r"\w+", rules) for name, rules in rows}
    assert documented == {name: [rule.value for rule in item.rules.values()] for name, item in PROPERTIES.items()}


# What a topic loses with each of these is in the stories of tests/setup/test_what_topics_remember.py.
@pytest.mark.parametrize(
    "name",
    "skipped.input reverted.files table.reads ancestors takeover adopted.table removed.rows.".split(),
)
def test_no_operation_drops_reverted_input_erased_keys_or_an_adoption(name):
    assert DROP not in PROPERTIES[TOPIC_PREFIX + name].rules.values()


def test_a_report_has_the_settings_but_no_text_of_a_user():
    stored = dict.fromkeys([*PROPERTIES, "lakelog.retention.ms", "lakelog.part.0.x", "delta.appendOnly"], "")
    reported = select_reported(stored)
    assert {"lakelog.retention.ms", IDENTITY, ANCESTORS} <= reported.keys()
    private = [TOPIC_PREFIX + name for name in ("comments", "init", "paused", "types")]
    assert not {*private, "lakelog.part.0.x", "delta.appendOnly"} & reported.keys()


def test_a_copy_looks_for_the_old_jobs_position_only_if_its_original_would():
    takeover = Takeover(7, ["name"], epoch=2, sources=["table t"])
    assert takeover.renumber(2).has_positions(0)
    assert not takeover.renumber(3).has_positions(0)


def test_a_replacement_never_looks_for_the_old_jobs_position():
    takeover = Takeover(7, ["name"], epoch=0, sources=["table t"], unsampled=["table t"])
    restarted = Takeover.parse(takeover.restart().to_property())
    assert restarted.has_positions(0) and restarted.has_positions(3) and restarted.renumber(3).has_positions(0)
    assert (restarted.required, restarted.unsampled) == (["name"], [])


def test_a_declaration_needs_every_rule():
    with pytest.raises(TypeError, match="repair"):
        topic_properties._declare("new", str, replace=KEEP, copy=KEEP, export=KEEP, rebuild=KEEP)


def test_an_operation_starts_with_only_what_it_keeps():
    stored = {IDENTITY: "a", PAUSED: "{}", REMOVED_ROWS + "0a1b": "guessed delete", "lakelog.retention.ms": "1"}
    assert list(select_kept(Operation.REPLACE, stored)) == [PAUSED, REMOVED_ROWS + "0a1b"]
    assert list(select_kept(Operation.COPY, stored)) == [REMOVED_ROWS + "0a1b"]
    assert find_declaration("lakelog.topic.from.a.later.release") is None


@pytest.mark.parametrize("declared", PROPERTIES.values())
def test_a_rebuild_drops_only_what_its_copies_drop(declared):
    assert declared.rules[Operation.REBUILD] is not DROP or declared.rules[Operation.COPY] is DROP


@pytest.mark.parametrize("declared", PROPERTIES.values())
def test_a_missing_property_reads_as_empty(declared):
    assert not declared.read({})


def test_values_are_parsed():
    assert ANCESTORS.read({"lakelog.topic.ancestors": "a b"}) == ["a", "b"]
    assert SKIPPED_INPUT.read({"lakelog.topic.skipped.input": '{"s": {}}'}) == {"s": {}}


@pytest.mark.parametrize("text", ["{", "[]", "1"])
def test_an_invalid_value_is_named(text):
    with pytest.raises(Damaged, match="orders: the property lakelog.topic.skipped.input has the invalid value"):
        SKIPPED_INPUT.read({SKIPPED_INPUT: text}, "orders")


def test_a_declaration_is_stored_as_its_name():
    assert json.dumps({PAUSED: f"{PAUSED}"}) == '{"lakelog.topic.paused": "lakelog.topic.paused"}'
    for duplicate in (copy.deepcopy(PAUSED), pickle.loads(pickle.dumps(PAUSED))):
        assert (type(duplicate), duplicate) == (str, "lakelog.topic.paused")
