"""A backfill and a rebuild obey the declared rule of every property. No Spark."""

from types import SimpleNamespace

import pytest

from lakelog.backfill import staging, switch
from lakelog.latest.erasure import erased_keys
from lakelog.metadata.adoption import Takeover
from lakelog.model.topic_properties import DROP, KEEP, PROPERTIES, SETTLED, TAKEOVER, Operation
from lakelog.publishing import ownership
from lakelog.sources.jdbc import rebuild


@pytest.fixture
def topic(monkeypatch):
    """An adopted topic without erasures, whose log has every property."""
    stored = {**{name: f"value of {name}" for name in PROPERTIES}, TAKEOVER: '{"table_version": 7, "required": ["a"]}'}
    stored[SETTLED] = '{"directory": {}}'
    monkeypatch.setattr(erased_keys, "count_erased", lambda *_: 0)
    for module in (ownership, rebuild):
        monkeypatch.setattr(module, "build_succession", lambda *_: {})
    return SimpleNamespace(
        name="orders",
        uuid="id",
        log=SimpleNamespace(uuid="id"),
        properties=stored,
        config=SimpleNamespace(text=str),
        refresh=lambda: None,
    )


def pass_on_in_backfill(topic):
    at_switch = {
        name: topic.properties[name]
        for name in switch.NAME_PROPERTIES
        if PROPERTIES[name].rules[Operation.REPLACE] is KEEP
    }
    return staging.inherit_properties(topic, [], is_readable=True) | at_switch


@pytest.mark.parametrize(
    ("operation", "pass_on"),
    [
        (Operation.REPLACE, pass_on_in_backfill),
        (Operation.REBUILD, lambda topic: rebuild._build_plan(topic, {})["properties"]),
    ],
)
def test_the_new_log_has_what_is_kept_and_nothing_that_is_dropped(topic, operation, pass_on):
    passed = pass_on(topic)
    kept = [name for name, declared in PROPERTIES.items() if declared.rules[operation] is KEEP]
    assert {name: passed.get(name) for name in kept} == {name: topic.properties[name] for name in kept}
    assert [name for name, declared in PROPERTIES.items() if declared.rules[operation] is DROP and name in passed] == []


def test_a_backfilled_topic_is_still_an_adoption(topic):
    takeover = Takeover.parse(pass_on_in_backfill(topic))
    assert takeover is not None
    assert (takeover.table_version, takeover.required, takeover.is_reloaded) == (7, ["a"], True)
