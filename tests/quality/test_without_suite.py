"""The quarantine of a topic that has no suites."""

import pytest


@pytest.mark.long
def test_invalid_record_is_quarantined(lake):
    topic = lake.create_topic("stock", key="STRING", value="INT", settings={"quality.on.failure": "quarantine"})
    result = topic.append([{"key": "apple", "value": 1}, {"key": "kiwi", "value": "many"}])
    assert result.records == 1
    assert result.quarantined == 1
