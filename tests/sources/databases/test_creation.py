"""The topics of a database's new tables are created concurrently, and registered in one commit."""

import threading

import pytest

from lakelog import Lake
from lakelog.api.operations.topics import lifecycle
from lakelog.errors import NotReady
from tests.sources.databases.replicas import assert_equal, run


@pytest.mark.integration
@pytest.mark.long
def test_a_failure_leaves_the_other_new_topics_listed(postgres, spark, cli, here, monkeypatch):
    """The first topic is created last. The third fails until the next run, after its tables were created."""
    for table in "abc":
        postgres.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, n int); INSERT INTO {table} VALUES (1, 2)")
    (here / "lakelog.toml").write_text(f'root = "./lake"\n[databases.shop]\njdbc = "{postgres.url}"\nuser = "cdc"\n')
    create_topic = lifecycle.create_topic
    last_has_started = threading.Event()

    def create_out_of_order(context, name, *, unregistered, **options):
        if name == "c":
            last_has_started.set()
            create_topic(context, name, unregistered={}, **options)
            raise NotReady("The disk is full.")
        assert name != "a" or last_has_started.wait(120)
        return create_topic(context, name, unregistered=unregistered, **options)

    with monkeypatch.context() as patch:
        patch.setattr(lifecycle, "create_topic", create_out_of_order)
        failed = run(cli, "run --all --parallel 2", NotReady.exit_code)

    assert [line[0] for line in failed.out.splitlines() if "created for" in line] == ["a", "b"]
    assert Lake(spark, "./lake").topics() == ["a", "b"]

    assert "c: created for public.c" in run(cli, "run --all --parallel 2").out
    for table in "abc":
        assert_equal(postgres, table, table)
