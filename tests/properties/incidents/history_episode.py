"""Play a plan on a topic that also publishes its history, and compare that table with `periods` after each step."""

import itertools
from pathlib import Path

from tests.printed import find_commands, split_command
from tests.properties.incidents.episode import Episode
from tests.properties.incidents.operations import list_leading_loads
from tests.properties.incidents.operators import read_rows
from tests.properties.incidents.periods import Period, compute_periods, order_periods
from tests.properties.incidents.sources import DUMPS, EVENTS, FILES, ORDERED
from tests.recovery.repair.damages import find_data_file

# Readers never have to look elsewhere, not even after a copy.
TABLE = Path("lake/orders/history")


class HistoryEpisode(Episode):
    """Plays one plan in a terminal.

    Attributes:
        is_complete: False if the model cannot tell the earlier periods, such as those that a repair has given up.
        was_complete: The same before the last replacement.
    """

    is_complete = True
    was_complete = True

    @property
    def keeps_deliveries(self):
        """Whether the source has each delivery. Its periods then have bounds that the model knows."""
        return self.plan.source.keeps in (FILES, EVENTS)

    def setup(self, _, after):
        """Let revisions be the bounds, where the source has them for deletes too. Files are dated by their names."""
        has_revisions = self.keeps_deliveries and after.source.kind == ORDERED
        super().setup(None, after, settings={"history.time": "false"} if has_revisions else None)

    def replace(self, _, after):
        """A replacement that loses periods must be refused at first. One that has all its input must not be."""
        model = self.model
        is_known = self.is_complete and self.keeps_deliveries and not model.source.is_adopted
        if is_known and not list_leading_loads(model):
            remaining = [load for load in self.shown if load.numbers - model.gone]
            if set(self._read_periods()) - set(compute_periods(model, remaining)):
                self._expect_refusal()
        has_all_input = is_known and not model.gone and not model.copies
        super().replace(None, after, confirm=None if has_all_input else True)
        self.was_complete = self.is_complete
        self.is_complete = self._knows_reloaded_periods(after)

    def undo_replace(self, _, after):
        """The earlier topic brings its periods back."""
        super().undo_replace(None, after)
        self.is_complete = self.was_complete

    def compact(self, _, after):
        """The cleaner leaves the log alone."""
        records = self.operator.topic.status().records
        self.operator.compact()
        assert self.operator.topic.status().records == records

    def repair(self, table, after):
        if table == "published":
            find_data_file(TABLE.absolute()).unlink()
        if table != "bronze":
            super().repair(table, after)
            return
        before = self._read_periods()
        find_data_file((self.operator.folder / table).absolute()).unlink()
        result = self.operator.cli(f"repair {self.operator.name} --confirm")
        assert self._read_periods() == before, "A repair has changed periods that no confirmation has listed."
        if result.code:
            assert "only the history table" in result.err, result.err
            self._follow(find_commands(result.err, "--confirm")[0])
            assert self._read_periods() != before
        self.is_complete = self.is_complete and not result.code

    def _expect_refusal(self):
        command = self.operator.spell_init(self.feed.location, self.model.source.kind, replace=True)
        result = self.operator.cli(["--yes", *split_command(command)])
        assert result.code == 4, result
        assert "topic copy" in result.err

    def _read_periods(self):
        rows = read_rows(TABLE)
        assert all(row["_is_current"] == (row["_valid_to"] is None) for row in rows)
        assert len({(self.layout.read_key(row), row["_period_id"]) for row in rows}) == len(rows)
        return sorted(map(self._to_period, rows), key=order_periods)

    def _to_period(self, row):
        bounds = map(self.layout.read_revision, (row["_valid_from"], row["_valid_to"]))
        return Period(self.layout.read_key(row), row["qty"], *bounds)

    def _knows_reloaded_periods(self, model):
        """Return whether the model can date what a replacement has read and copied."""
        has_copied = any(not load.numbers for load in model.state.loads)
        is_whole = model.source.kind == DUMPS or bool(list_leading_loads(self.model))
        is_dated = is_whole and model.source.kind in (ORDERED, DUMPS) and not model.is_soft
        return self.keeps_deliveries and (is_dated or not has_copied)

    def _compare(self, model):
        super()._compare(model)
        actual = self._read_periods()
        for period, following in itertools.pairwise(actual):
            assert period.id != following.id or period.start <= period.end <= following.start, actual
        if not self.is_complete:
            live = [row[:2] for row in model.rows if not (model.is_soft and row[2])]
            assert [period[:2] for period in actual if period.end is None] == live
            known = (*model.shown, *model.list_delivered(model.numbers))
            assert {period[:2] for period in actual} <= {change[:2] for change in known if change not in model.erased}
            return
        expected = compute_periods(model, self.shown)
        if not self.keeps_deliveries:
            actual, expected = ([(*period[:2], period.end is None) for period in side] for side in (actual, expected))
        assert actual == expected, f"The history table has {actual}, and the model {expected}."
