"""Play a plan on a topic that also publishes its history, and compare that table with `periods` after each step."""

from pathlib import Path

from deltalake import DeltaTable

from lakelog.model.hints import spell_cli
from tests.printed import find_commands, split_command
from tests.properties.incidents.episode import Episode
from tests.properties.incidents.operators import KEYWORDS
from tests.properties.incidents.periods import Period, compute_periods, order_periods
from tests.properties.incidents.sources import DUMP_FOLDER, FOLDER
from tests.recovery.repair.damages import find_data_file

# The options of ``init``. Dumps are dated by their names, and the other folder's periods by their revisions.
SOURCES = {
    DUMP_FOLDER: {"history": True},
    FOLDER: {"history": True, "settings": {"history.time": "false"}},
}
# Readers never have to look elsewhere, not even after a copy.
TABLE = Path("lake/orders/history")


class HistoryEpisode(Episode):
    """Plays one plan in a terminal.

    Attributes:
        shown: The loads whose periods have been published.
        is_complete: False if a repair has given up periods. The model cannot tell which, as it knows no files.
    """

    shown = ()
    is_complete = True

    def setup(self, _, after):
        self.feed.options = SOURCES[after.source]
        super().setup(None, after)
        self.feed.options = {}

    def replace(self, _, after):
        """A replacement that loses periods must be refused at first. One that has all its input must not be."""
        model = self.model
        if not model.is_reloading:
            remaining = [load for load in self.shown if load.numbers - model.gone]
            if self.is_complete and set(self._read_periods()) - set(compute_periods(model, remaining)):
                self._expect_refusal()
            has_all_input = self.is_complete and not model.gone and not model.copies
            self.feed.options = {} if has_all_input else {"confirm": True}
        super().replace(None, after)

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
        result = self.operator.cli(f"verify {self.operator.name} --repair --confirm")
        assert self._read_periods() == before, "A repair has changed periods that no confirmation has listed."
        if result.code:
            assert "only the history table" in result.err, result.err
            self._follow(find_commands(result.err, "--confirm")[0])
            assert self._read_periods() != before
        self.is_complete = self.is_complete and not result.code

    def _expect_refusal(self):
        options = KEYWORDS[self.model.source.kind]
        command = spell_cli("init", self.operator.name, self.feed.location, key_columns="id", replace=True, **options)
        result = self.operator.cli(["--yes", *split_command(command)])
        assert result.code == 4, result
        assert "topic copy" in result.err

    def _read_periods(self):
        rows = DeltaTable(TABLE).to_pyarrow_table().to_pylist()
        assert all(row["_is_current"] == (row["_valid_to"] is None) for row in rows)
        assert len({(row["id"], row["_period_id"]) for row in rows}) == len(rows)
        periods = (Period(row["id"], row["qty"], row["_valid_from"], row["_valid_to"]) for row in rows)
        return sorted(periods, key=order_periods)

    def _compare(self, model):
        super()._compare(model)
        # A replaced topic leaves the table alone until it has loaded its source, and then writes all of it.
        if not model.is_reloading:
            self.shown = model.state.loads
            self.is_complete = self.is_complete or self.model.is_reloading
        actual = self._read_periods()
        if self.is_complete:
            expected = compute_periods(model, self.shown)
            assert actual == expected, f"The history table has {actual}, and the model {expected}."
        else:
            assert [period[:2] for period in actual if period.end is None] == model.rows
            known = {change[:2] for change in model.list_delivered(model.numbers) if change not in model.erased}
            assert {period[:2] for period in actual} <= known
