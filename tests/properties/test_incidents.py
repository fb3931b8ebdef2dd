"""After each operation, readers of the published table see what a plain Python model predicts, for every source.

Select a source with ``-k``, as in ``-m "" -k "fixed and kafka"``. `test_incident_plans` checks the sequences.
"""

import pytest

from lakelog import Lake
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.properties.incidents import feeds, sources
from tests.properties.incidents.episode import Episode
from tests.properties.incidents.operators import Notebook
from tests.properties.incidents.options import HISTORY
from tests.properties.incidents.sequences import list_legs, plan_every_operation, plan_fixed, plan_leg

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]
DATED_FOLDERS = (sources.DUMP_FOLDER, sources.FOLDER)


def build_case(source, value, name):
    has_server = source in (sources.KAFKA, sources.DATABASE)
    return pytest.param(value, id=name, marks=[pytest.mark.integration] if has_server else [])


SOURCE_CASES = [build_case(source, source, source.name) for source in sources.SOURCES]


@pytest.mark.required
@pytest.mark.parametrize("source", SOURCE_CASES)
def test_fixed_sequence(play, source):
    play(plan_fixed(source))


@pytest.mark.parametrize("source", SOURCE_CASES)
def test_fixed_sequence_with_the_other_options(play, source):
    play(plan_fixed(source, is_dealt=False))


@pytest.mark.soak
@pytest.mark.parametrize("source", SOURCE_CASES)
def test_every_operation(play, source):
    play(plan_every_operation(source))


@pytest.mark.soak
@pytest.mark.parametrize("leg", [build_case(leg.source, leg, f"{leg.number}-{leg.source.name}") for leg in list_legs()])
def test_pairs_of_operations(play, leg):
    play(plan_leg(leg))


@pytest.mark.soak
@pytest.mark.parametrize("source", DATED_FOLDERS, ids=lambda source: source.name)
def test_every_operation_with_a_history_table(play, source):
    play(plan_every_operation(source, chosen=[HISTORY]))


@pytest.mark.soak
@pytest.mark.parametrize(
    "leg",
    [leg for leg in list_legs() if leg.source in DATED_FOLDERS],
    ids=lambda leg: f"{leg.number}-{leg.source.name}",
)
def test_pairs_of_operations_with_a_history_table(play, leg):
    play(plan_leg(leg, chosen=[HISTORY]))


@pytest.mark.parametrize("source", [sources.ARRIVALS, sources.DELTA_EVENTS], ids=lambda source: source.name)
def test_over_spark_connect_in_a_catalog(spark, tmp_path, source):
    """A client cannot list the files of a catalog's tables, so it cannot keep the intact ones in a repair."""
    with create_schema(spark) as schema, connect_to(spark) as client:
        notebook = Notebook(Lake(client, schema), f"{schema}.orders_published")
        if source in feeds.DELTA_FEEDS:
            feed = feeds.DELTA_FEEDS[source](client, f"{schema}.bronze")
        else:
            feed = feeds.Folder(tmp_path / "in", source.kind)
        Episode(notebook, feed, plan_every_operation(source, without=["repair"])).play()
