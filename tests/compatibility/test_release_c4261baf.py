"""A project of release 0.6.0 continues, with its Delta source, its adopted table and its erased key.

See write_release_c4261baf.py for the project's history.
"""

from pathlib import Path

import pytest
from deltalake import DeltaTable

from lakelog import InvalidConfig, Lake
from lakelog.erasure.progress import UNCHECKED
from tests.compatibility.upgrading import open_upgraded
from tests.compatibility.write_release_5fa898eb import NOW, write_changes
from tests.compatibility.write_release_c4261baf import ERASED_KEY, MINUTE_MS, write_events
from tests.tables import unpack_lake

ARCHIVE = Path(__file__).parent.parent / "data" / "release-c4261baf.tar.gz"
# After the archive's last run, and before any maintenance is due.
UPGRADED_AT = NOW + 60 * MINUTE_MS
ORDERS = [(1, "paid"), (4, "new"), (5, "new")]


@pytest.fixture
def folder(tmp_path):
    unpack_lake(ARCHIVE, tmp_path)
    return tmp_path


@pytest.fixture
def lake(spark, folder):
    return open_upgraded(spark, folder / "lake", clock=lambda: UPGRADED_AT)


def list_statuses(rows):
    return sorted((row["id"], row["status"]) for row in rows)


def read_table(path):
    return list_statuses(DeltaTable(path).to_pyarrow_table().to_pylist())


def read_orders(folder):
    return read_table(folder / "lake" / "orders" / "published")


def run_topic(lake, folder, topic):
    """Run a topic, and return the counts of its report."""
    (report,) = lake.run(folder / "lakelog.toml", topic=topic)
    return report.counts


def rename_source(folder):
    """Make the next run of ``orders`` read the whole table again."""
    config = folder / "lakelog.toml"
    config.write_text(config.read_text().replace('name = "events"', 'name = "again"'))


def test_opens_without_spark(folder):
    lake = Lake(str(folder / "lake"), clock=lambda: UPGRADED_AT)
    orders = lake.topic("orders")
    assert list_statuses(orders.latest().collect()) == ORDERS
    assert list_statuses(lake.topic("customers").latest().collect()) == [(1, "active"), (2, "trial")]
    assert [load.position for load in orders.loads()] == ["version 2", "version 1", "version 0"]
    status = orders.status()
    assert status.published.state == "current"
    assert [(erasure.keys, erasure.held) for erasure in status.erasures] == [(1, [UNCHECKED])]


@pytest.mark.long
def test_delta_source_continues_at_its_position(lake, folder):
    write_events(folder, (2, "late", 1, "U"), (6, "new", 1, "I"))
    assert run_topic(lake, folder, "orders")["appended"] == 2
    assert read_orders(folder) == [*ORDERS, (6, "new")]


@pytest.mark.long
def test_adopted_table_is_still_published_to(lake, folder):
    table_id = DeltaTable(folder / "customers").metadata().id
    write_changes(folder, "2.csv", "1,late,1,U", "2,,3,D", "3,trial,3,I")
    # The topic has the absolute path at which the archive was written.
    with pytest.raises(InvalidConfig, match=r"differs from .*publish\.table"):
        run_topic(lake, folder, "customers")
    lake.apply(folder / "lakelog.toml")

    assert run_topic(lake, folder, "customers")["appended"] == 3
    assert read_table(folder / "customers") == [(1, "active"), (3, "trial")]
    assert DeltaTable(folder / "customers").metadata().id == table_id
    assert lake.topic("customers").verify().problems == []


@pytest.mark.long
def test_erased_key_stays_out_after_a_restore(lake, folder):
    """The restored state has the key, and so does a version of the source that the next run reads again."""
    orders = lake.topic("orders")
    restored = orders.restore("published:1", publish=True)
    assert read_orders(folder) == [(1, "new"), (2, "new"), (4, "new")]

    orders.resume(accept=restored.accept)
    counts = run_topic(lake, folder, "orders")
    assert read_orders(folder) == ORDERS
    assert (counts["appended"], counts["erased"]) == (3, 1)
    assert orders.verify().problems == []


@pytest.mark.long
def test_erased_key_stays_out_of_a_reload_and_returns_with_a_new_event(lake, folder):
    rename_source(folder)
    assert run_topic(lake, folder, "orders")["erased"] == 2
    assert read_orders(folder) == ORDERS

    write_events(folder, (ERASED_KEY, "reopened", 3, "I"))
    run_topic(lake, folder, "orders")
    assert read_orders(folder) == sorted([*ORDERS, (ERASED_KEY, "reopened")])


@pytest.mark.long
def test_another_key_can_be_erased(lake, folder):
    remaining = [(1, "paid"), (5, "new")]
    orders = lake.topic("orders")
    orders.erase({"id": 4})
    assert read_orders(folder) == remaining

    # Maintenance takes over the earlier erasure, whose old files are still within their retention.
    orders.maintain()
    earlier, _ = orders.status().erasures
    assert UNCHECKED not in earlier.held

    rename_source(folder)
    assert run_topic(lake, folder, "orders")["erased"] == 3
    assert read_orders(folder) == remaining
    assert orders.verify().problems == []
