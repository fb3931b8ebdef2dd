"""Read the schema and a sample of a Delta table for the setup of a topic."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, NotFound
from lakelog.ingest.columns import clean_name, fold_name
from lakelog.ingest.inputs.drift import parse_with_drift
from lakelog.ingest.inputs.inference import clean_names
from lakelog.ingest.inputs.mapping import apply_mapping, translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions, open_input
from lakelog.ingest.inputs.tabular import BLOCK, SRC, TabularInput
from lakelog.ingest.messages.kafka import DerivedTopic
from lakelog.ingest.request import Request
from lakelog.ingest.transforms.applying import TransformedInput
from lakelog.ingest.transforms.removed_keys import require_same_keys
from lakelog.model.comments import walk_fields
from lakelog.model.hints import locate_source_option, name_option, replace_hint, spell_option, spell_source_option
from lakelog.model.mapping import RowMapping
from lakelog.model.records import Types, make_nullable
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint
from lakelog.model.transform import Deliveries
from lakelog.model.widening import build_struct
from lakelog.publishing.state import read_table_state
from lakelog.sources.sample import Additions, Chosen, Sample, Sampler, collect_rows
from lakelog.sources.table import removals
from lakelog.sources.table.commits import read_commits
from lakelog.sources.table.deliveries import describe_table, describe_versions, read_by_version
from lakelog.sources.table.old_job import choose_for_adoption
from lakelog.sources.table.removals import spell_choice
from lakelog.sources.table.settings import DELETE, IGNORE, TableSettings
from lakelog.storage import frames, history, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# The types are stated, so the rows serve only to propose the key and the delete condition.
SAMPLE_ROWS = 2000


class TableSampler(Sampler[TableSettings]):
    """Examines a Delta table, which may still be empty."""

    def read(self, keys: Sequence[str], named: Collection[str]) -> Sample:
        """Take the types and comments from the table's schema, and read some rows."""
        from pyspark.sql.types import BinaryType

        self._require_table()
        with tables.translate_errors(self.source.ref):
            table = self._read_table()
            stated = table.schema
            rows = collect_rows(table, SAMPLE_ROWS)
        schema = clean_names(build_struct({field.name: make_nullable(field.dataType) for field in stated}))
        comments = {
            ".".join((clean_name(path[0]), *path[1:])): field.metadata["comment"]
            for path, field in walk_fields(stated)
            if field.metadata.get("comment")
        }
        return Sample(
            schema,
            rows=rows,
            inputs={str(self.source): lambda: self._open(Types(BinaryType(), schema))},
            stated=tuple(schema.names),
            comments=comments,
        )

    def open_inputs(self, sample: Sample) -> Mapping[str, TabularInput]:
        """Open the table as one delivery."""
        return {str(self.source): _open_rows(self._read_table().withColumn(SRC, F.lit(str(self.source))))}

    def open_deliveries(self, sample: Sample, *, is_adopted: bool) -> Mapping[str, Deliveries]:
        """Open the table as one delivery if the first load will. Otherwise each version of its events is one."""
        spark = self.start_spark()
        source = self.source
        if source.has_events and (is_adopted or source.starting_version is not None):
            commits = read_commits(spark, source.ref)
            rows = _open_rows(read_by_version(spark, source, commits, max(commits)))
            describe = describe_versions(self.topic, source, commits, max(commits))
        else:
            (rows,) = self.open_inputs(sample).values()
            describe = describe_table(spark, self.topic, source)
        return {str(source): source.deliver(self.topic, rows, describe)}

    def declare(self, sample: Sample | DerivedTopic, chosen: Chosen) -> Additions:
        """Declare what a removed row means, if there is evidence. Cost: a scan of the table's key columns."""
        given = self.source.removed_rows
        if self.source.transform is not None and "removed_rows" not in chosen.source_table:
            note = (
                f"With a transform, removing rows from {self.source} deletes no key. If it should, and the function"
                f" leaves the key unchanged, set {_locate_choice(DELETE)}."
            )
            # Without a stored value, a run stops once the table shows that it has current rows.
            stored = {} if chosen.adopted_table is None else {"removed_rows": IGNORE}
            return Additions(source=stored, notes=[note])
        if given == IGNORE:
            return Additions()
        signs = {removals.REPEATED} if self._repeats(chosen.keys) else set()
        if removals.has_updates(read_commits(self.start_spark(), self.source.ref).values()):
            signs.add(removals.UPDATED)
        has_events = removals.weigh_signs(self.source, signs) == IGNORE
        if given is not None:
            doubt = (
                f"{self.source} looks like a table of events, but with {spell_source_option('removed_rows', DELETE)},"
                f" trimming it deletes keys. To keep them, set {_locate_choice(IGNORE)}."
            )
            return Additions(warnings=[doubt] if has_events else [])
        # Trimming can remove the repeated keys, so that sign is stored. A run can see the others for itself.
        if has_events and (removals.REPEATED in signs or chosen.adopted_table is not None):
            sign = "repeated keys" if removals.REPEATED in signs else "a way to mark deletes"
            choice = removals.Choice(
                IGNORE,
                f"{self.source} has {sign}, so it is a table of events: removing rows from it deletes no key"
                f" ({spell_source_option('removed_rows', IGNORE)}).",
            )
        elif chosen.adopted_table is not None:
            choice = choose_for_adoption(
                self.start_spark(),
                self.source,
                chosen.adopted_table,
                keys=chosen.keys,
                read_keys=lambda version: self._read_keys(chosen.keys, version),
            )
        else:
            return Additions(notes=[] if removals.weigh_signs(self.source, signs) else [_describe_open(self.source)])
        other = _locate_choice(DELETE if choice.value == IGNORE else IGNORE)
        return Additions(
            source={"removed_rows": choice.value}, notes=[f"{choice.reason} If that is wrong, set {other}."]
        )

    def rehearse(self, sample: Sample | DerivedTopic, section: Mapping[str, Any]) -> Sequence[str]:
        """Check that the table's columns convert to the topic's types. Reads no row."""
        types = Types(*(frames.parse_type(self.start_spark(), section[side], what=side) for side in ("key", "value")))
        with tables.translate_input_errors():
            assert isinstance(sample, Sample)
            opened = self._open(types) if self.source.transform is None else sample.inputs[str(self.source)]()
            if isinstance(opened, TransformedInput) and self.source.removed_rows == DELETE:
                require_same_keys(opened.transform, opened.sample(), opened.rows, self.source.mapping, types)
            if self.source.mapping.transforms:
                opened = apply_mapping(opened, self.source.mapping, types, raw=False, ignore_unknown=True)
            parse_with_drift(opened, types, "ignore", raw=False)
        if not (sample.rows or self.source.marks_deletes or self.source.has_events):
            return [
                f"{self.source} has no rows yet, so it does not show whether it holds events or how it marks deletes."
                f" For events, {replace_hint()}, {name_option('delete_when')} and {spell_choice(IGNORE)}."
            ]
        return ()

    def _require_table(self) -> None:
        if read_table_state(self.start_spark(), self.source.ref) is None:
            kinds = (
                "not a Delta table" if self.source.ref.path else "neither a Delta table in the catalog nor a directory"
            )
            raise NotFound(
                f"{self.source} is {kinds}.",
                effect=NOTHING_WRITTEN,
                fix="Name a Delta table as SCHEMA.TABLE or by its path. A view cannot be followed.",
            )

    def _read_table(self) -> DataFrame:
        return tables.read(self.start_spark(), self.source.ref)

    def _open(self, types: Types) -> TabularInput:
        opened = open_input(self.start_spark(), self._read_table(), FileOptions(mapping=self.source.mapping), types)
        assert isinstance(opened, TabularInput)
        return opened

    def _repeats(self, keys: Sequence[str]) -> bool:
        """Return whether several of the rows that the source loads have the same key."""
        with tables.translate_errors(self.source.ref), translate_mapping_errors(self.source.mapping):
            rows = self._read_keys(keys)
            return not rows.groupBy(rows.columns).count().filter("`count` > 1").isEmpty()

    def _read_keys(self, keys: Sequence[str], version: int | None = None) -> DataFrame:
        """Return the key columns of the rows that the source loads. A version that lacks one has no keys."""
        # With a transform, the mapping is written for the function's result.
        mapping = self.source.mapping if self.source.transform is None else RowMapping()
        rows = history.read_pinned(self.start_spark(), self.source.ref, version)
        with translate_mapping_errors(mapping):
            if mapping.where:
                rows = rows.filter(f"CAST(({mapping.where}\n) AS BOOLEAN)")
            # A selected column replaces the table's column of the same name, so the columns go by position.
            rows = rows.selectExpr("*", *(item for item in mapping.select if not item.startswith("*")))
            places = {fold_name(name): f"c{index}" for index, name in enumerate(rows.columns)}
            rows = rows.toDF(*(f"c{index}" for index in range(len(rows.columns))))
            columns = [f"{places.get(fold_name(name), 'NULL')} AS key{index}" for index, name in enumerate(keys)]
            return rows.selectExpr(*columns).dropna()


def _open_rows(rows: DataFrame) -> TabularInput:
    return TabularInput(Request(rows.withColumn(BLOCK, F.lit(0).cast("bigint"))), flat=True)


def _describe_open(source: TableSettings) -> str:
    return (
        f"Nothing shows whether {source} holds events or current rows, so a run may stop when rows leave it. If a"
        f" removed row is a delete, set {_locate_choice(DELETE)}. Otherwise set it to {IGNORE}."
    )


def _locate_choice(value: str) -> str:
    """Say where to set ``removed_rows``. In Python, the call may be `Lake.init` or `Lake.adopt`."""
    return choose_hint(
        f"{spell_option('removed_rows', value)} in the call", locate_source_option("removed_rows", value)
    )
