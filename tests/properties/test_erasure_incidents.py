"""After an erasure and any later steps of an incident, no current row has the person's old values."""

from pathlib import Path

import pytest
from deltalake import DeltaTable

from tests.properties.incidents.episode import Episode
from tests.properties.incidents.feeds import Folder
from tests.properties.incidents.model import DUMPS, ORDERED, UNORDERED
from tests.properties.incidents.operators import Terminal

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")


class ErasingEpisode(Episode):
    """The model forgets an erased key's old changes. Their quantities are unique, and serve as markers."""

    erased = None
    last_revision = None
    markers = frozenset()

    def erase(self):
        """Erase a published key. All deliveries so far must be loaded."""
        self.erased, _ = self.random.choice(self.published)
        self.operator.erase(self.erased)
        self.last_revision = max(
            change.rev for changes in self.deliveries for change in changes if change.id == self.erased
        )
        for number in range(len(self.deliveries)):
            self._forget(number, lambda change: True)
        self.published = [row for row in self.published if row[0] != self.erased]

    def deliver(self):
        super().deliver()
        self._forget(-1, lambda change: self.kind != UNORDERED and change.rev <= self.last_revision)

    def _forget(self, number, is_old):
        old = [change for change in self.deliveries[number] if change.id == self.erased and is_old(change)]
        self.deliveries[number] = [change for change in self.deliveries[number] if change not in old]
        self.markers |= {(change.id, change.qty) for change in old}

    def _compare(self):
        super()._compare()
        for table in Path("lake/orders").iterdir():
            if table.name != "published":
                rows = DeltaTable(table).to_pyarrow_table(columns=["key", "value"]).to_pylist()
                stored = {(row["key"]["id"], row["value"]["qty"]) for row in rows if row["key"] and row["value"]}
                assert not stored & self.markers, table


@pytest.mark.long
@pytest.mark.parametrize(("kind", "seed"), [(ORDERED, 0), (DUMPS, 2)])
def test_steps_after_an_erasure(spark, cli, tmp_path, monkeypatch, kind, seed):
    monkeypatch.chdir(tmp_path)
    episode = ErasingEpisode(Terminal(cli), Folder(tmp_path / "in", kind), kind, seed)
    incidents = episode.random.sample(["load", "revert undo", "restore run", "replace run"], k=4)
    episode.play(["load", "erase", *" ".join(incidents).split()])
