"""The sequences of `test_incidents`, for topics with soft deletes. The model also predicts each flagged row."""

import contextlib

import pyarrow as pa
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog.model.hints import spell_cli
from tests.properties.incidents import feeds, sources
from tests.properties.incidents.episode import Episode
from tests.properties.incidents.model import find_last_values, find_winners
from tests.properties.incidents.operators import KEYWORDS, Terminal
from tests.properties.incidents.sequences import EVERY_OPERATION, plan
from tests.properties.test_incidents import DELTA_FEEDS, build_case
from tests.sources.databases.replicas import LOGIN
from tests.sources.databases.servers import PASSWORD, PostgreSQL
from tests.sources.kafka.broker import running

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
FLAG = "gone"
# ``revert:frozenset({1})`` takes out a load that is not the last, so that later deletes may carry its values.
MIDDLE = "revert:frozenset({1})"
SEQUENCES = {
    sources.FOLDER: f"load load compact {MIDDLE} undo erase archive replace",
    sources.ARRIVALS: "load load restore repair:silver copy",
    sources.DUMP_FOLDER: f"load load {MIDDLE} archive replace",
    sources.DELTA_EVENTS: f"load load {MIDDLE} repair:bronze archive replace",
    sources.DELTA_ROWS: "load load replace",
    sources.ADOPTED: "load load repair:published",
    sources.KAFKA: f"load load {MIDDLE} archive replace",
    sources.DATABASE: "load load",
}


class SoftTerminal(Terminal):
    def init(self, location, kind, **options):
        if location.startswith("jdbc:"):
            return self.follow(f"lakelog replicate {location} {LOGIN} --soft-delete {FLAG}")
        return super().init(location, kind, soft_delete=FLAG, **options)

    def adopt(self, location, kind, changes):
        self.published = "production"
        winners = find_winners(kind, changes)
        rows = [
            {"id": key, "qty": row.qty, "rev": winners[key].rev, FLAG: winners[key].op == "D"}
            for key, row in find_last_values(kind, changes).items()
        ]
        write_deltalake(self.published, pa.Table.from_pylist(rows))
        options = {"from_": location, "key_columns": "id", "soft_delete": FLAG, **KEYWORDS[kind]}
        self.follow(spell_cli("adopt", self.name, "./production", **options))

    def read_published(self, column="qty"):
        rows = DeltaTable(self.published).to_pyarrow_table().to_pylist()
        return sorted((row["id"], row[column], row[FLAG]) for row in rows)


def plan_soft(source, names):
    """Plan with the first seed for which the sequence flags a row, and a revert changes what a delete carries."""
    for seed in range(1000):
        with contextlib.suppress(AssertionError):
            planned = plan(source._replace(is_soft=True), names.split(), seed=seed)
            if is_telling(planned):
                return planned
    raise AssertionError(f"No seed suits {names}.")


def is_telling(planned):
    before = planned.start
    for step in planned.steps:
        old, new = ({key: qty for key, qty, is_gone in model.rows if is_gone} for model in (before, step.model))
        if step.name == "revert" and not any(new.get(key, qty) != qty for key, qty in old.items()):
            return False
        if step.name not in ("load", "pause", "run") and not old:
            return False
        before = step.model
    return any(is_gone for _, _, is_gone in before.rows)


@pytest.fixture
def play(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DB_PASSWORD", PASSWORD)

    def play_plan(source, planned):
        with contextlib.ExitStack() as stack:
            if source in DELTA_FEEDS:
                feed = DELTA_FEEDS[source](spark, tmp_path / "bronze")
            elif source == sources.KAFKA:
                feed = feeds.KafkaTopic(stack.enter_context(running(tmp_path / "broker")))
            elif source == sources.DATABASE:
                feed = feeds.DatabaseTable(stack.enter_context(PostgreSQL()))
            else:
                feed = feeds.Folder(tmp_path / "in", source.kind)
            Episode(SoftTerminal(cli), feed, planned).play()

    return play_plan


@pytest.mark.parametrize("source", SEQUENCES, ids=lambda source: source.name)
def test_each_sequence_has_flagged_rows(source):
    assert plan_soft(source, SEQUENCES[source]).steps[-1].model.rows


@pytest.mark.long
@pytest.mark.parametrize("source", [build_case(source, source, source.name) for source in SEQUENCES])
def test_short_sequence(play, source):
    play(source, plan_soft(source, SEQUENCES[source]))


@pytest.mark.soak
@pytest.mark.parametrize("source", [sources.FOLDER, sources.DUMP_FOLDER], ids=lambda source: source.name)
def test_every_operation(play, source):
    play(source, plan(source._replace(is_soft=True), EVERY_OPERATION.split()))
