"""A copy survives an application's ordinary migrations without an operator."""

import os

import pytest

from tests.databases.migrations import Mode, follow_migrations
from tests.databases.servers import MariaDB, MySQL, PostgreSQL

pytestmark = pytest.mark.long

SERVERS = {"postgresql": PostgreSQL, "mariadb": MariaDB, "mysql": MySQL}
MODES = {"whole": Mode(), "cursor": Mode("--cursor updated_at", catch_up='compare_every = "0 minutes"')}


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("kind", SERVERS)
def test_published_tables_equal_the_database_after_each_step(kind, mode, cli, here):
    with SERVERS[kind]() as server:
        follow_migrations(server, MODES[mode], cli, seed=f"{kind} {mode} {os.environ.get('LAKELOG_TEST_SEED', 0)}")
