"""Find the columns that a table has gained during its trial, and what could explain their values.

The trial's runs have left such a column out, so the log says nothing about it. The input does: the topic will write the
column as the old job does only if the job's value is that of an input record of the key, or the column's default.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.comparison.scope import GAINED, Scope
from lakelog.ingest.transforms.volatile import reads_clock
from lakelog.latest.soft_deletes import find_flag
from lakelog.metadata.ignored_columns import CLOCK_DEFAULT
from lakelog.model.records import Types
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import GAINED_COLUMNS
from lakelog.model.widening import add_fields, build_struct
from lakelog.publishing import target
from lakelog.publishing.conversion import fold_name, to_topic_name, to_topic_type
from lakelog.publishing.definition import DEFAULT, Definition

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import StructField


class Gained(NamedTuple):
    """The gained columns of a table, under the names and with the types that they have in a topic.

    Attributes:
        ignored: The reason for each that cannot be compared.
        defaults: The SQL of their defaults.
        records: The result of `Scope.read_input` for the others.
        supplied: Those for which any of these records has a value.
    """

    fields: Sequence[StructField] = ()
    ignored: Mapping[str, str] = {}
    defaults: Mapping[str, str] = {}
    records: DataFrame | None = None
    supplied: Sequence[str] = ()


NONE_GAINED = Gained()


def find_gained_columns(log: TopicLog, properties: Mapping[str, str], definition: Definition, scope: Scope) -> Gained:
    """Examine the table of a trial. Cost: none unless it has such a column, and then a read of the sources."""
    key: Any = log.types.key
    value: Any = log.types.value
    known = set(map(fold_name, [*key.names, *value.names, *definition.computed, log.config.text(target.TIME_SETTING)]))
    known |= {fold_name(flag.name)} if (flag := find_flag(log)) else set()
    # A switch adds the columns to the topic before it compares.
    known -= set(map(fold_name, GAINED_COLUMNS.read(properties)))
    columns = {to_topic_name(item.name): item for item in definition.schema if fold_name(item.name) not in known}
    if not columns:
        return NONE_GAINED
    added = build_struct({name: to_topic_type(item.dataType) for name, item in columns.items()})
    defaults = {name: item.metadata[DEFAULT] for name, item in columns.items() if DEFAULT in item.metadata}
    wider = scope.widen(Types(key, add_fields(value, added))) if scope.widen else scope
    ignored = {name: CLOCK_DEFAULT for name, default in defaults.items() if reads_clock(default)}
    ignored |= {name: reason for name, reason in wider.ignored.items() if name in columns}
    names = [name for name in columns if name not in ignored]
    if not names or (records := wider.read_input(names)) is None:
        return Gained(added.fields, ignored={**dict.fromkeys(names, GAINED), **ignored})
    counts = records.agg(*[F.count(F.col("value")[name]) for name in names]).collect()[0]
    supplied = [name for name, count in zip(names, counts, strict=True) if count]
    return Gained(added.fields, ignored, defaults=defaults, records=records, supplied=supplied)
