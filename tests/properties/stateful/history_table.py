"""What the history table should have: the model's periods as of the last publish, less the records erased since."""

from __future__ import annotations

from dataclasses import dataclass

from deltalake import DeltaTable

from tests.properties.stateful.episode import Episode, assert_same, to_number
from tests.properties.stateful.model import Record

SETTING = "publish.history.table"


@dataclass(frozen=True)
class PublishedHistory:
    """The last publish.

    Attributes:
        periods: Each record that has started a period, with the one that has ended it.
        incomplete: The keys of which the log had lost records. Only their current values are certain.
    """

    table: str
    periods: list[tuple[Record, Record | None]]
    incomplete: set[int]


def is_attached(episode: Episode) -> bool:
    return bool(episode.config.get(SETTING))


def note_publish(episode: Episode) -> None:
    """Remember what a publish must have written, if the topic has a history table."""
    if not is_attached(episode):
        return
    model = episode.model
    status = episode.reader.status().history
    assert status.state == "current", status
    episode.published_history = PublishedHistory(
        status.table,
        [period for key in episode.keys for period in model.compute_history(model.merged, key)],
        {record.key for record in model.merged if record in model.removed and record not in model.erased},
    )


def compare(episode: Episode) -> None:
    """Compare the table with the last publish. Only an erasure may have changed it since."""
    model, published = episode.model, episode.published_history
    if published is None:
        return

    def get_bound(record):
        return record and (record.offset if model.strategy == "offset" else record.version)

    rows = DeltaTable(published.table).to_pyarrow_table(engine="datafusion").to_pylist()
    assert len({(row["id"], row["_period_id"]) for row in rows}) == len(rows), "two periods of a key share their id"
    periods = [(record, end) for record, end in published.periods if record not in model.erased]
    actual = [
        (row["id"], *model.fill(row).values(), to_number(row["_valid_from"]), to_number(row["_valid_to"]))
        for row in rows
        if row["id"] not in published.incomplete
    ]
    expected = [
        (record.key, *model.fill(record.value).values(), get_bound(record), get_bound(end))
        for record, end in periods
        if record.key not in published.incomplete
    ]
    assert_same("the history table", actual, expected)
    assert_same(
        "the history table's current rows",
        [(row["id"], *model.fill(row).values()) for row in rows if row["_is_current"]],
        [(record.key, *model.fill(record.value).values()) for record, end in periods if end is None],
    )
