"""A suite that describes a dump judges all of it, however little has changed."""

import pytest

from lakelog import GateFailed
from tests.quality.folders import rows, stock
from tests.sources.backlogs import QUARANTINE, SMALL, Inbox

ENOUGH = stock("expect_table_row_count_to_be_between", min_value=3)


@pytest.mark.long
@pytest.mark.required
def test_counts_and_shares_describe_the_whole_dump(lake, tmp_path):
    inbox = Inbox(lake, tmp_path / "orders", [ENOUGH, rows("positive", "qty > 0", mostly=0.6)])
    inbox.source["sync"] = True
    inbox.deliver("d1.parquet", (1, 1), (2, 2), (3, 3))
    inbox.deliver("d2.parquet", (1, 1), (2, 2), (3, 0))
    inbox.deliver("d3.parquet", (1, 5), (2, 5))
    assert inbox.load_past_errors() == ["d3.parquet"]
    assert inbox.publish() == {1: 1, 2: 2, 3: 0}


@pytest.mark.long
def test_aggregates_see_unchanged_rows_but_no_quarantined_ones(lake, tmp_path):
    suite = [
        SMALL,
        stock("expect_column_max_to_be_between", column="qty", max_value=9),
        stock("expect_column_values_to_be_unique", column="qty"),
        stock("expect_query_to_return_no_rows", name="kept", query="SELECT * FROM {batch} WHERE _tombstone"),
    ]
    topic = Inbox(lake, tmp_path / "orders", suite, QUARANTINE).topic

    def sync(*quantities):
        return topic.sync([{"id": key, "qty": qty} for key, qty in enumerate(quantities)])

    sync(1, 2, 3)
    assert sync(1, 2, 5000).appended.quarantined == 1
    with pytest.raises(GateFailed) as raised:
        sync(1, 1)
    assert sorted(raised.value.details["rules"]) == ["column_values_to_be_unique(qty)", "kept"]
