"""The rules that decide a row or hide a value need nothing stored, so they hold however old a topic or its lake is."""

import pytest

from lakelog.model import topic_defaults
from lakelog.model.config import TopicConfig

DEFAULTS = {
    "input.hazards": "fail",
    "soft.delete.values": "source",
    "quarantine.raw": "mapped",
    "max.compaction.lag.ms": 30 * 86_400_000,
    "maintenance.interval.ms": 86_400_000,
}


@pytest.mark.parametrize(("name", "expected"), DEFAULTS.items())
def test_a_topic_without_settings_has_the_safe_value(name, expected):
    config = TopicConfig({})
    read = config.number if isinstance(expected, int) else config.text
    assert read(name) == expected


@pytest.mark.parametrize("command", topic_defaults.BY_COMMAND)
def test_no_command_stores_another_value(command):
    assert not DEFAULTS.keys() & topic_defaults.BY_COMMAND[command].keys()
