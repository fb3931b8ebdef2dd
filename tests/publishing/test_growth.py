"""A topic from ``init`` outgrows the plans for small tables, over Spark Connect and in a catalog."""

from __future__ import annotations

import pytest
from deltalake import DeltaTable

from benchmarks.remote import Orders, serve
from lakelog import Lake
from lakelog.publishing import changes
from tests.publishing.tables import describe, read_feed, summarize
from tests.table_sizes import set_table_size


@pytest.mark.long
@pytest.mark.classic("serves Spark Connect from the JVM")
def test_runs_and_recovery_across_the_switch_to_deletion_vectors(spark, tmp_path, monkeypatch):
    monkeypatch.setenv("LAKELOG_METADATA_READER", "spark")
    with serve(spark) as server:
        orders = Orders(server, tmp_path, keys=50)
        with server.connect(is_stock=False) as client:
            topic = Lake(client, orders.schema).topic("orders")
            published = f"{orders.schema}.orders_published"

            def has_vectors(name):
                return describe(client, name)["properties"]["delta.enableDeletionVectors"] == "true"

            # A file of changes has nearly all keys of so small a table.
            topic.configure({"publish.deletion.vectors": False, "input.hazards.allowed": "unsynced_dump"})
            orders.run(client)
            original = dict(orders.versions)
            assert not has_vectors(topic.silver.sql())

            set_table_size(monkeypatch, "large")
            orders.deliver()
            orders.run(client)
            assert orders.read_versions(client) == orders.versions
            assert has_vectors(topic.silver.sql()) and not has_vectors(published)

            orders.restore(client)
            with monkeypatch.context() as patch:
                patch.setattr(changes, "MAX_FILTERED_CHANGES", 10)
                assert summarize(topic.publish()) == ("incremental", 0, 49, 1)
            assert orders.read_versions(client) == original
            assert has_vectors(topic.silver.sql())

            topic.configure({"publish.deletion.vectors": True})
            bad = topic.append([{"id": key, "customer": "bad", "version": 9} for key in (7, 20, 99)])
            topic.merge()
            assert summarize(topic.publish()) == ("incremental", 1, 2, 0)
            assert has_vectors(published)
            topic.revert(bad, publish=False)
            reverted = topic.publish()
            assert summarize(reverted) == ("incremental", 0, 2, 1)

            topic.maintain(full=True)
            assert len(DeltaTable(describe(client, published)["location"]).file_uris()) == 1
            assert read_feed(topic, reverted.version + 1) == []
            assert orders.read_versions(client) == original
            status = topic.status(storage=True)
            assert status.published.state == "current" and status.storage["published"].live_bytes > 0

            topic.erase({"id": 7})
            del original[7]
            assert orders.read_versions(client) == orders.read_versions(client, "orders") == original
            client.sql(f"DROP SCHEMA {orders.schema} CASCADE")
