"""After each operation, readers of the published table see what a plain Python model predicts, for every source.

Select a source with ``-k``, as in ``-m "" -k "fixed and kafka"``. `test_incident_plans` checks the sequences.
"""

import contextlib

import pytest

from lakelog import Lake
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.properties.incidents import feeds, history_episode, sources
from tests.properties.incidents.episode import Episode
from tests.properties.incidents.history_episode import HistoryEpisode
from tests.properties.incidents.operators import Notebook, Terminal
from tests.properties.incidents.sequences import list_legs, plan_every_operation, plan_fixed, plan_leg
from tests.sources.databases.servers import PASSWORD, PostgreSQL
from tests.sources.kafka.broker import running

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]
DELTA_FEEDS = {
    sources.DELTA_EVENTS: feeds.DeltaEvents,
    sources.DELTA_ROWS: feeds.DeltaRows,
    sources.STAGING: feeds.StagingTable,
    sources.TRANSFORM: feeds.TransformedEvents,
    sources.ADOPTED: feeds.DeltaEvents,
}


def build_case(source, value, name):
    has_server = source in (sources.KAFKA, sources.DATABASE)
    return pytest.param(value, id=name, marks=[pytest.mark.integration] if has_server else [])


SOURCE_CASES = [build_case(source, source, source.name) for source in sources.SOURCES]


@pytest.fixture
def play(spark, cli, tmp_path, monkeypatch):
    """Play a plan in a terminal, with the lake under a path."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DB_PASSWORD", PASSWORD)

    def open_feed(source, stack):
        if source in DELTA_FEEDS:
            return DELTA_FEEDS[source](spark, tmp_path / "bronze")
        if source == sources.KAFKA:
            return feeds.KafkaTopic(stack.enter_context(running(tmp_path / "broker")))
        if source == sources.DATABASE:
            return feeds.DatabaseTable(stack.enter_context(PostgreSQL()))
        return feeds.Folder(tmp_path / "in", source.kind)

    def play_plan(plan, *, has_history=False):
        episode = HistoryEpisode if has_history else Episode
        with contextlib.ExitStack() as stack:
            episode(Terminal(cli), open_feed(plan.source, stack), plan).play()

    return play_plan


@pytest.mark.required
@pytest.mark.parametrize("source", SOURCE_CASES)
def test_fixed_sequence(play, source):
    play(plan_fixed(source), has_history=source in history_episode.SOURCES)


@pytest.mark.soak
@pytest.mark.parametrize("source", SOURCE_CASES)
def test_every_operation(play, source):
    play(plan_every_operation(source))


@pytest.mark.soak
@pytest.mark.parametrize("leg", [build_case(leg.source, leg, f"{leg.number}-{leg.source.name}") for leg in list_legs()])
def test_pairs_of_operations(play, leg):
    play(plan_leg(leg))


@pytest.mark.soak
@pytest.mark.parametrize("source", history_episode.SOURCES, ids=lambda source: source.name)
def test_every_operation_with_a_history_table(play, source):
    play(plan_every_operation(source), has_history=True)


@pytest.mark.soak
@pytest.mark.parametrize(
    "leg",
    [leg for leg in list_legs() if leg.source in history_episode.SOURCES],
    ids=lambda leg: f"{leg.number}-{leg.source.name}",
)
def test_pairs_of_operations_with_a_history_table(play, leg):
    play(plan_leg(leg), has_history=True)


@pytest.mark.parametrize("source", [sources.ARRIVALS, sources.DELTA_EVENTS], ids=lambda source: source.name)
def test_over_spark_connect_in_a_catalog(spark, tmp_path, source):
    """A client cannot list the files of a catalog's tables, so it cannot keep the intact ones in a repair."""
    with create_schema(spark) as schema, connect_to(spark) as client:
        notebook = Notebook(Lake(client, schema), f"{schema}.orders_published")
        if source in DELTA_FEEDS:
            feed = DELTA_FEEDS[source](client, f"{schema}.bronze")
        else:
            feed = feeds.Folder(tmp_path / "in", source.kind)
        Episode(notebook, feed, plan_every_operation(source, without=["repair"])).play()
