"""Which replicas of a real PostgreSQL server get deletion vectors."""

import polars
import pytest
from deltalake import DeltaTable

from lakelog import Lake
from tests.sources.databases.replicas import LOGIN, run, run_json
from tests.table_sizes import set_table_size

pytestmark = pytest.mark.long

ORDERS = "CREATE TABLE orders (id int PRIMARY KEY, note text); INSERT INTO orders VALUES (1, 'a'), (2, 'b'), (3, 'c')"


@pytest.mark.integration
def test_the_flag_turns_them_on_for_both_tables(postgres, cli, here, monkeypatch):
    postgres.execute(ORDERS)
    command = f"replicate {postgres.url} {LOGIN} --deletion-vectors --set max.staleness.ms=7200000"
    run(cli, command)
    assert "7200000" in run(cli, "topic describe orders --json").out
    set_table_size(monkeypatch, "large")
    postgres.execute("UPDATE orders SET note = 'new' WHERE id = 1; DELETE FROM orders WHERE id = 2")
    run(cli, command)
    for table in ("silver", "published"):
        assert DeltaTable(f"lake/orders/{table}").deletion_vectors().read_all().num_rows == 1
    assert sorted(polars.read_delta("lake/orders/published").rows()) == [(1, "new"), (3, "c")]
    assert "orders: equal" in run(cli, "compare orders --no-load").out


@pytest.mark.integration
def test_existing_and_unpublished_topics_keep_their_protocol(postgres, spark, cli, here):
    postgres.execute(f"{ORDERS}; CREATE TABLE notes (id int PRIMARY KEY, note text)")
    (here / "lakelog.toml").write_text(
        f"""
        root = "./lake"
        [databases.shop]
        jdbc = "{postgres.url}"
        user = "cdc"
        tables."public.notes".settings."publish.table" = false
        """
    )
    run(cli, "apply")
    lake = Lake(spark, str(here / "lake"))
    assert lake.topic("orders").config.flag("deletion.vectors.auto")
    assert not lake.topic("notes").config.flag("deletion.vectors.auto")

    # Earlier releases created topics without the setting.
    lake.topic("orders").configure({"deletion.vectors.auto": None})
    assert [topic["changes"] for topic in run_json(cli, "apply")["topics"]] == [{}, {}]
