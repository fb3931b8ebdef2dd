"""A replica with soft deletes keeps the rows that have left the database, also when its columns change."""

from pathlib import Path

import pytest

from tests.sources.databases.replicas import read_published, run

pytestmark = [pytest.mark.integration, pytest.mark.long]
FLAGGING_TOPIC = """
root = "./lake"
[topics.t]
key = "id INT"
value = "name STRING"
settings = {"publish.table" = true, "soft.delete.column" = "deleted_at TIMESTAMP", "soft.delete.values" = "source"}
"""


def read_rows(*columns):
    return sorted(tuple(row.values()) for row in read_published("t").select(columns).to_pylist())


@pytest.mark.parametrize("slot", ["--slot lakelog", ""])
def test_deleted_rows_stay_through_a_rebuild(postgres, cli, here, slot):
    postgres.execute("CREATE TABLE t (id int PRIMARY KEY, name text); INSERT INTO t SELECT generate_series(1, 3), 'a'")
    run(cli, f"replicate {postgres.url} --user cdc --name shop {slot} --soft-delete gone")
    postgres.execute("UPDATE t SET name = 'b' WHERE id = 1; DELETE FROM t WHERE id = 1")
    postgres.execute("UPDATE t SET id = 4 WHERE id = 2")
    run(cli, "run --all")
    # Only the log shows an update that a delete has followed.
    flagged = [(1, "b" if slot else "a", True), (2, "a", True)]
    assert read_rows("id", "name", "gone") == [*flagged, (3, "a", False), (4, "a", False)]

    postgres.execute("ALTER TABLE t RENAME name TO title; ALTER TABLE t ADD seats int DEFAULT 5")
    postgres.execute("DELETE FROM t WHERE id = 3; INSERT INTO t VALUES (2, 'back', 1)")
    run(cli, "run --all")
    assert read_rows("id", "title", "gone") == [flagged[0], (2, "back", False), (3, "a", True), (4, "a", False)]
    assert read_rows("id", "seats")[:2] == [(1, None), (2, 1)]
    run(cli, "compare t")
    run(cli, "verify t")


def test_a_table_that_flags_its_own_rows(postgres, cli, here):
    postgres.execute("CREATE TABLE t (id int PRIMARY KEY, name text, deleted_at timestamptz)")
    postgres.execute("INSERT INTO t VALUES (1, 'a', NULL), (2, 'b', '2024-01-01 00:00Z'), (3, 'c', NULL)")
    source = f'jdbc = "{postgres.url}", table = "t", user = "cdc", delete_when = "deleted_at IS NOT NULL"'
    Path("lakelog.toml").write_text(f"{FLAGGING_TOPIC}sources = [{{{source}}}]\n")
    run(cli, "apply")
    run(cli, "run --all")
    postgres.execute("UPDATE t SET name = 'z', deleted_at = '2024-01-04 00:00Z' WHERE id = 1")
    run(cli, "run --all")
    rows = [(key, name, time and time.day) for key, name, time in read_rows("id", "name", "deleted_at")]
    assert rows == [(1, "z", 4), (2, "b", 1), (3, "c", None)]
    run(cli, "compare t")
