"""What the steps of a *shared* append have in common. It loads several deliveries of a source in one commit.

Sharing only saves work: the result must be that of one append for each file. A step that cannot guarantee this raises
`MustSplit` before anything is written, and the source appends smaller groups. So it does after any error in the input.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.errors import NOTHING_WRITTEN, LakelogError
from lakelog.ingest.files.file_order import RANK_PREFIX, format_file_path
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.ingest.limits import drop_if_too_deep
from lakelog.model.mapping import RowMapping, find_references
from lakelog.model.records import list_nested_types
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import DataFrame
    from pyspark.sql.types import DataType

URI_START = re.compile(r"^[A-Za-z][\w+.-]*:(//[^/]*)?(?=/)")


class MustSplit(LakelogError):
    """These files cannot share an append. ``alone`` are those known to need their own. A user never sees this error."""

    def __init__(self, reason: str, alone: Iterable[str] = ()) -> None:
        super().__init__(f"The files cannot share an append, because {reason}.", effect=NOTHING_WRITTEN)
        self.alone = list(alone)


class FileIndex:
    """Finds the files of an append, however Spark or an error spells them."""

    def __init__(self, paths: Iterable[str]) -> None:
        self._paths = {_strip_location(path): path for path in paths}

    def find(self, name: str) -> str | None:
        """Return the path that another path, a URI or a record's ``src`` refers to."""
        name = re.sub(RANK_PREFIX, "", name)
        spellings = [unquote(name), name] if URI_START.match(name) else [name]
        return next(filter(None, (self._paths.get(_strip_location(spelling)) for spelling in spellings)), None)


def _strip_location(path: str) -> str:
    return os.path.abspath(URI_START.sub("", path))


def find_first_file(rows: DataFrame) -> list[str]:
    """Return the first file that has any of a request's rows, or an empty list. Cost: one Spark job."""
    (source,) = rows.agg(F.min("src")).collect()[0]
    return [format_file_path(source)] if source else []


def find_renaming_file(lines: DataFrame, mapping: RowMapping) -> list[str]:
    """Return the first JSON file that has a new field in place of one that the mapping reads. Cost: one Spark job.

    Alone, that file gets an error or a warning. One that only lacks a field shares the append, since many are optional.
    """
    names = F.explode(F.json_object_keys(drop_if_too_deep("text"))).alias("name")
    rows = lines.select("src", names).groupBy("src").agg(F.collect_set(F.lower("name"))).collect()
    files = {source: set(fields) for source, fields in sorted(rows)}
    read = {path[0].lower() for path in find_references(*mapping.expressions)}
    companions: dict[str, set[str]] = {}
    for fields in files.values():
        for name in fields & read:
            companions.setdefault(name, set(read)).update(fields)
    for source, fields in files.items():
        if any(fields - usual for usual in companions.values()):
            return [format_file_path(source)]
    return []


def find_widening_file(rows: DataFrame, old: DataType, new: DataType) -> list[str]:
    """Return the first file with a value that needs the ``new`` type. A change within a nested column finds none."""
    if new.typeName() != "struct":
        return []
    old_types = flatten_type("value", old)
    is_wider = F.lit(False)
    for name, data_type in flatten_type("value", new).items():
        cell = F.col("value")[name]
        if name not in old_types:
            is_wider |= cell.isNotNull()
        elif data_type != old_types[name] and len(list_nested_types(data_type)) == 1:
            is_wider |= ~cell.try_cast(old_types[name]).try_cast(data_type).eqNullSafe(cell)
    return find_first_file(rows.filter(is_wider))
