"""A replica stops before it would publish wrong rows, the other tables go on, and the printed commands end the stop."""

import os

import pytest

from lakelog.sources.jdbc.dialects import PostgreSQL
from tests.ingest.debezium.streams import write_lines
from tests.printed import run_printed
from tests.sources.databases.replicas import read_rows, run

pytestmark = pytest.mark.long


@pytest.mark.integration
def test_a_dropped_column_and_a_dropped_table(postgres, cli, here, monkeypatch):
    postgres.execute(
        """CREATE TABLE vans (id int PRIMARY KEY, name text, note text); INSERT INTO vans VALUES (1, 'a', 'x');
        CREATE TABLE cars (id int PRIMARY KEY, name text); INSERT INTO cars VALUES (1, 'a')"""
    )
    run(cli, f"replicate {postgres.url} --user cdc --name depot")
    # Like the other databases, this one now hides a column that the user may not read.
    monkeypatch.setattr(PostgreSQL, "LISTS_DENIED_COLUMNS", False)
    postgres.execute("ALTER TABLE vans DROP note; DROP TABLE cars")
    stopped = run(cli, "run --all", 2).err
    assert "has no column note" in stopped and "public.cars no longer exists" in stopped
    assert (read_rows("vans"), read_rows("cars")) == ([(1, "a", "x")], [(1, "a")])

    postgres.execute("INSERT INTO vans VALUES (2, 'b')")
    run_printed(cli, stopped, "--accept dropped_column")
    assert "public.cars no longer exists" in run(cli, "run --all", 2).err
    assert read_rows("vans") == [(1, "a", None), (2, "b", None)]
    run_printed(cli, stopped, "--accept dropped_table")
    run(cli, "run --all")
    assert read_rows("cars") == [(1, "a")]


@pytest.mark.integration
def test_an_accept_ends_at_the_position_of_the_slot(postgres, cli, here):
    def update_late(key):
        # The log leaves unchanged large values out, so this partial update loses to one that has not set the name.
        postgres.execute(f"UPDATE vans SET rev = 5, name = 'late' WHERE id = {key}")

    postgres.execute(
        """CREATE TABLE vans (id int PRIMARY KEY, rev int, name text, notes text);
        ALTER TABLE vans ALTER name SET STORAGE EXTERNAL, ALTER notes SET STORAGE EXTERNAL;
        INSERT INTO vans SELECT id, 1, repeat('x', 9000), repeat('x', 9000) FROM generate_series(1, 2) id"""
    )
    ordering = "--set compaction.strategy=column --set compaction.strategy.column=rev"
    run(cli, f"replicate {postgres.url} --user cdc --name depot --slot lakelog {ordering}")
    postgres.execute("UPDATE vans SET rev = 9")
    run(cli, "run --all")
    update_late(1)
    postgres.execute("INSERT INTO vans VALUES (3, 1, 'before', '')")
    stopped = run(cli, "run --all", 2).err
    assert "For example: id=1." in stopped and "the slot keeps the server's log only for a while" in stopped

    update_late(2)
    postgres.execute("INSERT INTO vans VALUES (4, 1, 'after', '')")
    run_printed(cli, stopped, "--accept")
    stopped = run(cli, "run --all", 2).err
    assert "For example: id=2." in stopped
    assert [row[0] for row in read_rows("vans")] == [1, 2, 3]
    run_printed(cli, stopped, "--accept")
    run(cli, "run --all")
    assert [row[0] for row in read_rows("vans")] == [1, 2, 3, 4]


def test_a_directory_that_loses_a_delete_and_then_a_file(cli, here):
    def insert(key):
        return {"key": {"id": key}, "value": {"id": key, "name": "a", "__op": "c", "__table": "vans"}}

    (here / "in").mkdir()
    (here / "lakelog.toml").write_text('root = "./lake"\n[databases.depot]\ndecode = "debezium"\ndirectory = "./in"\n')
    loaded = write_lines(here / "in", insert(1))
    run(cli, "run --all")
    os.remove(loaded)
    waiting = write_lines(here / "in", {"key": {"id": 1}, "value": None})
    assert "1 tombstone without a key or a table" in run(cli, "run --all", 2).err

    os.remove(waiting)
    write_lines(here / "in", insert(2))
    for _ in range(2):
        stopped = run(cli, "run --all", 2).err
        assert f"changes are missing. For example: {os.path.basename(waiting)}." in stopped
    run_printed(cli, stopped, "--accept")
    run(cli, "run --all")
    assert read_rows("vans") == [(1, "a"), (2, "a")]
