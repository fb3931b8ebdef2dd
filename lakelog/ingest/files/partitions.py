"""Read columns from the ``name=value`` folders of a file's path, as Hive and Spark write them."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.ingest.columns import build_names_sql, fold_name
from lakelog.ingest.files.file_order import look_up_file
from lakelog.ingest.identity import normalize_path
from lakelog.model.records import RECORD_FIELDS
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column

NULL_FOLDER = "__HIVE_DEFAULT_PARTITION__"
# The partition values of each file, by its URI.
Partitions = Mapping[str, Mapping[str, str | None]]


@dataclass(frozen=True)
class FileInDirectory:
    """The path of a file whose folders below ``directory`` may name partitions."""

    path: str
    directory: str

    def __fspath__(self) -> str:
        return self.path


def parse_folders(folders: Sequence[str]) -> dict[str, str | None]:
    """Return the columns that folders such as ``depot=north`` name, with their values."""
    pairs = [map(unquote, folder.split("=", 1)) for folder in folders if "=" in folder]
    return {name: None if value == NULL_FOLDER else value for name, value in pairs}


def find_partitions(uris: Sequence[str], directories: Collection[str], wanted: Collection[str]) -> Partitions:
    """Find the values of the ``wanted`` columns in the folders between each file and the directory that holds it."""
    spellings = {fold_name(name): name for name in wanted}
    bases = {normalize_path(directory).rstrip("/") for directory in directories}
    partitions: dict[str, dict[str, str | None]] = {}
    for uri in uris:
        # A URI is escaped once, and Hive escapes the folder's name before that.
        base, _, _ = normalize_path(unquote(uri)).rpartition("/")
        values: dict[str, str | None] = {}
        while base and base not in bases:
            base, _, folder = base.rpartition("/")
            for name, value in parse_folders([folder]).items():
                if fold_name(name) in spellings:
                    values.setdefault(spellings[fold_name(name)], value)
        if values and base in bases:
            partitions[uri] = values
    return partitions


def build_columns(partitions: Partitions, src: Column) -> dict[str, Column]:
    """Build the partition columns as text. They are NULL for a file outside such a folder."""
    values = look_up_file(partitions, src, "map<string,string>")
    return {name: values[name] for name in dict.fromkeys(name for found in partitions.values() for name in found)}


def add_to_objects(partitions: Partitions, src: Column, text: Column) -> Column:
    """Add the partition columns to the JSON text of flat rows. A field of the row itself takes precedence."""
    members = {
        uri: {fold_name(name): f"{json.dumps(name)}:{json.dumps(value)}," for name, value in values.items()}
        for uri, values in partitions.items()
    }
    fields = F.json_object_keys(text)
    missing = F.map_filter(
        look_up_file(members, src, "map<string,string>"),
        lambda name, _: ~F.array_contains(F.transform(fields, lambda field: F.lower(field)), name),
    )
    is_row = F.size(F.array_except(fields, F.expr(build_names_sql(RECORD_FIELDS)))) > 0
    extended = F.concat(F.lit("{"), F.array_join(F.map_values(missing), ""), F.substr(text, F.instr(text, "{") + 1))
    return F.coalesce(F.when(is_row, extended), text)
