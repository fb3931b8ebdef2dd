"""Every kind of source keeps the same promises. Select one with ``-k``, as in ``-m "" -k kafka``.

The stories are written once, in `incidents.contract`, and use the incident test's feeds. ``EXEMPT`` has a reason for
each promise that cannot apply to a source.
"""

import contextlib
from pathlib import Path

import pytest

from lakelog import Lake
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.properties.incidents.contract import (
    DATABASE,
    EVENTS,
    EXEMPT,
    FOLDER,
    KAFKA,
    PROMISES,
    ROWS,
    SOURCES,
    Contract,
)
from tests.properties.incidents.feeds import DatabaseTable, DeltaEvents, DeltaRows, Folder, KafkaTopic
from tests.properties.incidents.operators import Notebook, Terminal
from tests.properties.incidents.sources import ORDERED
from tests.sources.databases.servers import PASSWORD, PostgreSQL
from tests.sources.kafka.broker import running

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
DELTA_FEEDS = {EVENTS: DeltaEvents, ROWS: DeltaRows}
# With this ending, the source and the lake are in a catalog, and a notebook uses them over Spark Connect.
CONNECT = "-connect"
SETUPS = (*SOURCES, *(source + CONNECT for source in DELTA_FEEDS))


@pytest.fixture
def contract(setup, spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DB_PASSWORD", PASSWORD)
    source = setup.removesuffix(CONNECT)
    operator = Terminal(cli)
    with contextlib.ExitStack() as stack:
        if setup.endswith(CONNECT):
            schema = stack.enter_context(create_schema(spark))
            client = stack.enter_context(connect_to(spark))
            operator = Notebook(Lake(client, schema), f"{schema}.orders_published")
            feed = DELTA_FEEDS[source](client, f"{schema}.bronze")
        elif source in DELTA_FEEDS:
            feed = DELTA_FEEDS[source](spark, tmp_path / "bronze")
        elif source == KAFKA:
            feed = KafkaTopic(stack.enter_context(running(tmp_path / "broker")))
        elif source == DATABASE:
            feed = DatabaseTable(stack.enter_context(PostgreSQL()))
        else:
            feed = Folder(tmp_path / "in", ORDERED)
        yield Contract(source, feed, operator)


def mark_servers(setups):
    return [pytest.param(name, marks=pytest.mark.integration) if name in (KAFKA, DATABASE) else name for name in setups]


@pytest.mark.long
@pytest.mark.parametrize("setup", mark_servers([EVENTS, FOLDER, KAFKA]))
def test_replacement_keeps_the_expired_part_of_a_load(contract):
    contract.play_replacement()


@pytest.mark.long
@pytest.mark.parametrize("setup", mark_servers(SETUPS))
def test_loading_gives_the_same_table(contract):
    contract.play_loading()


@pytest.mark.long
@pytest.mark.parametrize("setup", mark_servers(setup for setup in SETUPS if ("Retention", setup) not in EXEMPT))
def test_expired_input_is_not_lost(contract):
    contract.play_recovery()


def test_manual_has_the_same_cells():
    page = Path(__file__).parents[2].joinpath("docs/reference/limits.md").read_text()
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in page.splitlines() if line.startswith("| ")]
    table = {row[0]: row[1:] for row in rows if len(row) == 1 + len(SOURCES)}
    exempt = {
        (promise, source): cell.removeprefix("No: ")
        for promise in PROMISES
        for source, cell in zip(SOURCES, table[promise], strict=True)
        if cell.startswith("No")
    }
    assert exempt == EXEMPT
