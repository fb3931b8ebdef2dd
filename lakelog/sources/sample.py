"""What the setup of a topic learns from a source. Each kind of source has a `Sampler`."""

from __future__ import annotations

import json
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar

from lakelog.ingest.columns import clean_name, fold_name
from lakelog.ingest.inputs.guessing import guess_text_type, guess_type, has_whole_floats, to_columns
from lakelog.ingest.inputs.inference import clean_names
from lakelog.ingest.inputs.json_lines import JsonLines
from lakelog.ingest.inputs.tabular import TabularInput, flatten_type
from lakelog.ingest.messages.kafka import DerivedTopic
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.request import RecordSource
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.transform import Deliveries
from lakelog.model.widening import build_struct

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import StructType

# No proposal reads values of these types, which can be large.
UNSAMPLED_TYPES = ("array", "binary", "map", "variant", "void")


@dataclass(frozen=True)
class Sample:
    """The columns of a source, and some of its rows. A sampler can extend it with what its later steps need.

    Attributes:
        rows: Values by column name. The values of a text file may still be text.
        inputs: What opens each layout, by the name of its first file, so that a mapping can be checked against it.
        key_columns: The key that the source itself has, such as the fields of the messages' keys.
        declared: The columns whose types the user gave.
        stated: The columns whose types come from the source's own schema. No guess changes or questions these types.
        comments: The comments in that schema, by the dotted name of the column or field.
        delimiters: The delimiters of the CSV files.
        infer_schema: Infers the schema under other date and number formats. None if the source takes no formats.
        open_formats: For each column whose format is not settled, the options to choose from.
        written_names: The names of columns as the source writes them, which may have spaces.
        file_lengths: The number of consecutive ``rows`` that each file gave. Empty for other sources.
        find_volatile: Lists the columns that a transform computes from the clock or at random.
    """

    schema: StructType
    rows: Sequence[Mapping[str, Any]]
    inputs: Mapping[str, Callable[[], TabularInput | JsonLines]]
    warnings: tuple[str, ...] = ()
    key_columns: tuple[str, ...] = ()
    declared: tuple[str, ...] = ()
    stated: tuple[str, ...] = ()
    comments: Mapping[str, str] = field(default_factory=dict)
    delimiters: Collection[str] = ()
    infer_schema: Callable[[ValueFormats], StructType] | None = None
    open_formats: Mapping[str, str] = field(default_factory=dict)
    written_names: Sequence[str] = ()
    file_lengths: Sequence[int] = ()
    find_volatile: Callable[[], Sequence[str]] = tuple


@dataclass(frozen=True)
class Proposal:
    """A setting that a source seems to need, and that the user has to accept.

    Attributes:
        alternative: A sentence that says how to do without the setting.
        declined: The value to set if the user declines, so that no load asks again.
        is_proven: The sample shows no rival, so that ``--yes`` can accept it.
    """

    name: str
    value: object
    reason: str
    alternative: str
    declined: object = None
    is_proven: bool = True


@dataclass(frozen=True)
class Chosen:
    """The settled choices for a topic.

    Attributes:
        keys: The key columns, under their names in the topic. For change messages, only what the user has named.
        order: The ordering columns.
        by_arrival: The user has declined an ordering column.
        source_table: The source's table for lakelog.toml so far.
        adopted_table: The table that the topic adopts, which an old job has maintained from this source.
        declines_deletes: The user has declined a delete condition.
        is_key_guessed: Nobody has named the key or confirmed it.
    """

    keys: Sequence[str]
    order: Sequence[str]
    by_arrival: bool
    source_table: Mapping[str, Any]
    adopted_table: TableRef | None = None
    declines_deletes: bool = False
    is_key_guessed: bool = False


@dataclass(frozen=True)
class Additions:
    """What a sample adds to the topic's section of lakelog.toml.

    Attributes:
        source: Settings of the source. They replace the user's settings of the same name.
        settings: Topic settings. The user's own settings win.
        partitions: The number of partitions, if the source dictates it.
        notes: Sentences that tell the user what was chosen.
    """

    source: Mapping[str, Any] = field(default_factory=dict)
    settings: Mapping[str, Any] = field(default_factory=dict)
    partitions: int | None = None
    notes: Sequence[str] = ()
    warnings: Sequence[str] = ()


@dataclass(frozen=True)
class Sampler[SourceT](ABC):
    """Examines a source for the setup of a topic, and writes nothing. The setup calls the methods in their order.

    Each step gets a new sampler, whose source has the settings that are settled by then. Later steps therefore find
    their state in the sample.

    Attributes:
        NEEDS_SPARK: Even a dry run starts Spark to read the sample.
        topic: The name of the topic that is set up.
        start_spark: Returns the session, which it starts on the first call.
    """

    NEEDS_SPARK: ClassVar[bool] = True

    source: SourceT
    topic: str
    start_spark: Callable[[], SparkSession]

    def check_locally(self) -> None:
        """Raise the errors that can be found before Spark starts."""
        return

    def propose_reading(self, keys: Sequence[str], settled: Collection[str]) -> Proposal | None:
        """Return the next setting that `read` seems to need, other than the ``settled`` settings."""
        return None

    @abstractmethod
    def read(self, keys: Sequence[str], named: Collection[str]) -> Sample | DerivedTopic:
        """Sample the rows before the source's mapping, or derive the topic of change messages.

        Args:
            keys: The key columns that the user gave, under their names in the source.
            named: The columns that the user's other options refer to.

        Raises:
            InvalidRequest: The source is empty or unreadable.
        """

    def open_inputs(self, sample: Sample) -> Mapping[str, TabularInput | RecordSource]:
        """Open each sampled layout."""
        return {name: open_input() for name, open_input in sample.inputs.items()}

    def open_deliveries(self, sample: Sample, *, is_adopted: bool) -> Mapping[str, Deliveries]:
        """Open each sampled layout for the source's transform, divided into the deliveries that its loads will have.

        Args:
            is_adopted: The topic continues where another job has stopped.
        """
        source: Any = self.source
        return {name: source.deliver(self.topic, records) for name, records in self.open_inputs(sample).items()}

    def find_dumps(self, sample: Sample, keys: Sequence[str]) -> str | None:
        """Say why each input looks like the whole table, or return None."""
        return None

    def propose_loading(self, keys: Sequence[str]) -> Proposal | None:
        """Return a setting that the runs seem to need, now that the choices are settled."""
        return None

    @abstractmethod
    def declare(self, sample: Sample | DerivedTopic, chosen: Chosen) -> Additions:
        """Return what the result of `read` adds to the section. Raises `InvalidRequest` if a choice does not fit."""

    def rehearse(self, sample: Sample | DerivedTopic, section: Mapping[str, Any]) -> Sequence[str]:
        """Pass the sample through the source as it is about to be declared, and return warnings.

        Args:
            section: The topic's section, with ``key`` and ``value`` as DDL. Its settings include the lake's defaults.

        Raises:
            InvalidRequest: The first run would fail on the sample.
        """
        return ()


def collect_rows(rows: DataFrame, limit: int) -> list[dict[str, Any]]:
    """Collect the first rows of a DataFrame for a `Sample`."""
    sampled = ", ".join(
        f"{quote_identifier(column.name)} AS {quote_identifier(clean_name(column.name))}"
        for column in rows.schema
        if column.dataType.typeName() not in UNSAMPLED_TYPES
    )
    return [json.loads(text) for (text,) in rows.selectExpr(f"to_json(struct({sampled}))").limit(limit).collect()]


def guess_columns(
    form: str, layout: Any, rows: Sequence[Mapping[str, Any]], formats: ValueFormats, keys: Sequence[str]
) -> StructType:
    """Return the columns of rows that share a layout: the columns of the layout, and then any others."""
    from pyspark.sql.pandas.types import from_arrow_schema
    from pyspark.sql.types import LongType, NullType

    own = flatten_type("value", from_arrow_schema(layout)) if form == "parquet" else {}
    types = flatten_type("value", clean_names(build_struct(own or dict.fromkeys(layout or (), NullType()))))
    for name, values in to_columns(rows).items():
        if not (own and name in types):
            if form == "csv":
                types[name] = guess_text_type(name, values, formats, is_key=fold_name(name) in map(fold_name, keys))
            else:
                types[name] = guess_type(name, values, formats)
            if types[name].typeName() == "decimal" and has_whole_floats(name, values):
                types[name] = LongType()
    return clean_names(build_struct(types))
