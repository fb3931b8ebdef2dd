"""A copy survives an application's ordinary migrations without an operator."""

import os

import pytest

from tests.sources.databases.migrations import TABLES, USER, Mode, follow_migrations
from tests.sources.databases.servers import MariaDB, MySQL, PostgreSQL

pytestmark = pytest.mark.long

SERVERS = {"postgresql": PostgreSQL, "mariadb": MariaDB, "mysql": MySQL}
MODES = {"whole": Mode(), "cursor": Mode("--cursor updated_at", catch_up='compare_every = "0 minutes"')}


@pytest.mark.integration
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("kind", SERVERS)
def test_published_tables_equal_the_database_after_each_step(kind, mode, cli, here):
    with SERVERS[kind]() as server:
        follow_migrations(server, MODES[mode], cli, seed=f"{kind} {mode} {os.environ.get('LAKELOG_TEST_SEED', 0)}")


@pytest.mark.integration
def test_slot_follows_the_same_migrations(postgres, cli, here):
    def prepare(server):
        server.execute("ALTER TABLE visits REPLICA IDENTITY FULL")
        server.execute(f"ALTER ROLE {USER} REPLICATION; CREATE PUBLICATION lakelog FOR TABLE {', '.join(TABLES)}")

    mode = Mode("--slot lakelog", prepare=prepare)
    follow_migrations(postgres, mode, cli, seed=f"slot {os.environ.get('LAKELOG_TEST_SEED', 0)}")
