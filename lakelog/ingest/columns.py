"""Match the column names of an input to a topic's. Needs no Spark."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING, Any, TypeGuard

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.input_settings import ALIASES, ALL_COLUMNS, EXCEPT
from lakelog.model.names import quote_literal
from lakelog.model.records import FLAT_FIELDS, KAFKA_FIELDS, RECORD_FIELDS, Types

if TYPE_CHECKING:
    from pyspark.sql.types import StructType

# White space, the other characters that Delta does not allow in a name, and the backtick, on which its change data
# feed fails. Valid in Python and in Java.
SEPARATORS = r"[ \t\r\n\xa0,;{}()=`]+"
# `fold_name` in SQL, for a variable called name.
FOLDED_NAME_SQL = f"lower(replace(trim(regexp_replace(name, r'{SEPARATORS}', ' ')), ' ', '_'))"
# How pandas names an unnamed index in Parquet, and after reading it back from CSV.
INDEX = r"^(__index_level_\d+__|Unnamed: 0)$"
# The fields that key/value records have, and flat input has only with an underscore.
RECORD_METADATA = tuple(name.removeprefix("_") for name in FLAT_FIELDS)


def fold_name(name: str) -> str:
    """Return the form in which names are compared: ``Unit Price (EUR)`` becomes ``unit_price_eur``."""
    return re.sub(SEPARATORS, " ", name).strip(" ").replace(" ", "_").lower()


def clean_name(name: str) -> str:
    """Return a name that Delta allows: the same one if possible, and otherwise its `fold_name`."""
    name = name.strip(" ")
    return fold_name(name) if re.search(SEPARATORS, name) else name


def is_index(name: str) -> bool:
    """Return whether a column is an unnamed pandas index."""
    return re.match(INDEX, name) is not None


def match_names(names: Collection[str], known: Collection[str]) -> dict[str, str]:
    """Map each name that is another spelling of a known name to that name. An exact match takes precedence.

    Raises:
        InvalidRequest: Two names are spellings of the same known name.
    """
    spellings = {fold_name(name): name for name in known}
    present = set(names)
    exact = set(known)
    sources: dict[str, str] = {}
    for name in names:
        target = spellings.get(fold_name(name))
        if name in exact or target is None or target in present:
            continue
        if sources.setdefault(target, name) != name:
            raise InvalidRequest(
                f"The columns {sources[target]!r} and {name!r} both match {target}.",
                effect=NOTHING_WRITTEN,
                fix="Rename or drop one of them.",
                columns=[sources[target], name],
            )
    return {name: target for target, name in sources.items()}


def match_aliases(names: Collection[str], aliases: Mapping[str, str]) -> dict[str, str]:
    """Map each name that is an alias, in any spelling, to the column that it stands for.

    Raises:
        InvalidRequest: A column is there under two of its names.
    """
    columns = {fold_name(alias): column for alias, column in aliases.items()}
    renames = {name: columns[fold_name(name)] for name in names if fold_name(name) in columns}
    sources = {fold_name(name): name for name in names}
    for name, column in renames.items():
        if (other := sources.setdefault(fold_name(column), name)) != name:
            raise InvalidRequest(
                f"The input has both {other!r} and {name!r}, which {ALIASES} makes the same column.",
                effect=NOTHING_WRITTEN,
                fix="Remove one of them from the input, or remove the alias.",
                column=name,
            )
    return renames


def is_inferred(name: str, inferred: Collection[str]) -> bool:
    """Return whether the items of ``inferred.columns`` include a column."""
    items = set(map(fold_name, inferred))
    return fold_name(name) in items or (ALL_COLUMNS in items and EXCEPT + fold_name(name) not in items)


def list_awaited(value: Any, inferred: Collection[str]) -> list[str]:
    """List the inferred columns that a value type does not have, because they have had no value yet."""
    known = {ALL_COLUMNS, *map(fold_name, list_names("value", value))}
    names = [name for name in inferred if not (ALL_COLUMNS in inferred and name.startswith(EXCEPT))]
    return [name for name in names if fold_name(name) not in known and is_struct(value)]


def build_match_sql(fields: str, known: Collection[str]) -> str:
    """Build SQL that applies `match_names` to the keys of a map column. It gives NULL if two keys collide."""
    spellings = {fold_name(name): name for name in known}
    exact = build_names_sql(known)
    lookup = f"map_from_arrays({build_names_sql(spellings)}, {build_names_sql(spellings.values())})"
    target = f"coalesce({lookup}[{FOLDED_NAME_SQL}], name)"
    keep = f"array_contains({exact}, name) OR {fields}[{target}] IS NOT NULL"
    renamed = f"transform(map_keys({fields}), name -> if({keep}, name, {target}))"
    rebuilt = f"if(array_distinct(names) = names, map_from_arrays(names, map_values({fields})), NULL)"
    # The nondeterministic term keeps Spark from copying this expression into every use of a field in a filter.
    is_exact = f"size(array_except(map_keys({fields}), {exact})) = 0 AND spark_partition_id() >= 0"
    return f"if({fields} IS NULL OR {is_exact}, {fields}, transform(array({renamed}), names -> {rebuilt})[0])"


def build_names_sql(names: Iterable[str]) -> str:
    """Build a SQL array of strings."""
    literals = ", ".join(map(quote_literal, names))
    return f"array({literals})" if literals else "CAST(array() AS ARRAY<STRING>)"


def is_struct(data_type: Any) -> TypeGuard[StructType]:
    """Return whether a Spark or Delta type is a struct."""
    return bool(data_type.typeName() == "struct")


def list_names(side: str, data_type: Any) -> list[str]:
    """List the flat columns of a key or value: a struct's fields, or else one column named after the side."""
    return list(data_type.names) if is_struct(data_type) else [side]


def list_known_names(types: Types, *, flat: bool) -> list[str]:
    """List the columns that flat input, or input of key/value records, may have."""
    if flat:
        return [*list_names("key", types.key), *list_names("value", types.value), *FLAT_FIELDS]
    return [*RECORD_FIELDS, *KAFKA_FIELDS]


def is_flat(names: Collection[str], structs: Collection[str], types: Types) -> bool:
    """Return whether columns are a topic's flat columns and not record fields. ``structs`` are the struct columns."""
    present = set(map(fold_name, names))
    nested = set(map(fold_name, structs))
    if "key" not in present:
        return True
    if is_struct(types.key):
        return "key" not in nested and present >= set(map(fold_name, list_names("key", types.key)))
    if not is_struct(types.value):
        has_record_fields = "key" in names and not present.isdisjoint(RECORD_METADATA)
        return not has_record_fields and not present.isdisjoint(FLAT_FIELDS)
    return "value" not in nested and not present.isdisjoint(map(fold_name, list_flat_markers(types)))


def list_flat_markers(types: Types) -> list[str]:
    """List the columns that only flat input has, for a topic with a single-type key and a struct value."""
    names = (*list_names("value", types.value), *FLAT_FIELDS)
    return [name for name in names if name == "value" or name not in RECORD_FIELDS]
