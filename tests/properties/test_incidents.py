"""After each step of an incident, readers of the published table see what a plain Python model predicts."""

import pytest

from lakelog import Lake
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.properties.incidents.episode import Episode
from tests.properties.incidents.feeds import DeltaEvents, Folder, KafkaTopic
from tests.properties.incidents.model import DUMPS, ORDERED, UNORDERED
from tests.properties.incidents.operators import Notebook, Terminal
from tests.sources.kafka.broker import running

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
EVERY_STEP = "load load archive pause load recover revert undo restore run replace run".split()


@pytest.fixture
def terminal(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Terminal(cli)


@pytest.mark.long
def test_bad_dump_before_an_archived_one(terminal, tmp_path):
    episode = Episode(terminal, Folder(tmp_path / "in", DUMPS), DUMPS, seed=0)
    episode.play("load load archive pause recover replace run".split())
    assert episode.state.loaded == {0}


@pytest.mark.long
@pytest.mark.parametrize("seed", range(9))
def test_steps_in_any_order(terminal, tmp_path, seed):
    kind = (ORDERED, UNORDERED, DUMPS)[seed % 3]
    episode = Episode(terminal, Folder(tmp_path / "in", kind), kind, seed)
    episode.play(episode.draw_steps(18))


@pytest.mark.long
def test_over_spark_connect_in_a_catalog(spark, tmp_path):
    with create_schema(spark) as schema, connect_to(spark) as client:
        notebook = Notebook(Lake(client, schema), f"{schema}.orders_published")
        Episode(notebook, Folder(tmp_path / "in", UNORDERED), UNORDERED, seed=1).play(EVERY_STEP)


@pytest.mark.integration
@pytest.mark.long
def test_kafka_source(terminal, tmp_path):
    with running(tmp_path / "broker") as broker:
        Episode(terminal, KafkaTopic(broker), ORDERED, seed=2).play(EVERY_STEP)


@pytest.mark.long
def test_delta_source(spark, tmp_path):
    feed = DeltaEvents(spark, tmp_path / "source")
    lake = Lake(spark, str(tmp_path / "lake"))
    notebook = Notebook(lake, f"delta.`{lake.root}/orders/published`")
    Episode(notebook, feed, UNORDERED, seed=3).play(EVERY_STEP)
