"""A kept history under cleaning and erasure."""

import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.errors import IncompleteHistoryWarning


@pytest.mark.long
def test_kept_history_survives_cleaning_but_not_erasure(lake, cli):
    topic = lake.create_topic("t", key="STRING", value="INT", settings={"history.keep": True})
    native = Lake(lake.root, clock=get_context(topic).clock).topic("t")
    native.append([{"key": key, "value": value} for key in ("ann", "bob") for value in (1, 2)])
    cleaned = cli(f"--root {lake.root} clean t --roll")
    assert "not cleaned (cleanup.policy or history.keep)" in cleaned.out, cleaned.err
    assert native.history(fresh=True).count() == 4

    topic.erase("ann")
    for reader in (topic, native):
        with pytest.warns(IncompleteHistoryWarning):
            rows = reader.history(fresh=True, ordered=True).collect()
        assert [(row["key"], row["value"]) for row in rows] == [("bob", 1), ("bob", 2)]
