"""Read a list of keys from a collection, a DataFrame or a file."""

from __future__ import annotations

import csv
import io
import json
import os
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest, NotFound
from lakelog.ingest.columns import fold_name, is_struct, list_names
from lakelog.ingest.identity import normalize_path
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.model.json_values import to_json_value
from lakelog.model.key_text import parse_key_text
from lakelog.model.names import quote_identifier
from lakelog.storage import frames, input_access, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import DataType

DELIMITERS = ",;\t|"


def list_keys(spark: SparkSession, keys: Any, key_type: DataType, *, topic: str, limit: int) -> list[Any]:
    """Return up to ``limit`` keys as Python or JSON values. A key with one field may be given as that field's value.

    Raises:
        InvalidRequest: ``keys`` is no list, or a table lacks a key column.
        NotFound: The file does not exist.
    """
    if isinstance(keys, (str, os.PathLike)):
        path = normalize_path(os.fspath(keys))
        if path.endswith(".parquet"):
            with tables.translate_errors(path), tables.translate_input_errors():
                return _collect_keys(spark.read.parquet(path), key_type, limit)
        return parse_key_list(_read_text(path), key_type, topic=topic, path=path)[:limit]
    if hasattr(keys, "sparkSession"):
        with tables.translate_input_errors():
            return _collect_keys(keys, key_type, limit)
    # Iterating over a pandas DataFrame would give its column names.
    if isinstance(keys, (bytes, bytearray, Mapping)) or not isinstance(keys, Iterable) or hasattr(keys, "columns"):
        raise InvalidRequest(f"keys is a {type(keys).__name__}. Pass a list, a Spark DataFrame or the path of a file.")
    listed = [key.asDict(recursive=True) if hasattr(key, "asDict") else key for key in islice(keys, limit)]
    names = list_names("key", key_type)
    if is_struct(key_type) and len(names) == 1:
        return [key if key is None or isinstance(key, Mapping) else {names[0]: key} for key in listed]
    return listed


def parse_key_list(text: str, key_type: DataType, *, topic: str, path: str) -> list[Any]:
    """Parse CSV whose header names the key columns, or else one key on each line. Blank lines are skipped."""
    columns = flatten_type("key", key_type)
    lines = [line.strip() for line in io.StringIO(text, newline=None) if line.strip()]
    for delimiter in DELIMITERS if lines else "":
        header = next(csv.reader(lines[:1], delimiter=delimiter))
        indexes = _find_columns(header, key_type)
        if indexes is None:
            continue
        reader = csv.reader(io.StringIO(text, newline=""), delimiter=delimiter, skipinitialspace=True)
        keys = []
        for row in islice((row for row in reader if "".join(row).strip()), 1, None):
            if len(row) != len(header) or not any(row[index] for index in indexes):
                problem = "no key" if len(row) == len(header) else f"{len(row)} fields instead of {len(header)}"
                raise InvalidRequest(f"{path}, line {reader.line_num}: has {problem}.", fix="Correct the line.")
            cells = [
                parse_key_text(row[index], data_type, topic) if row[index] else None
                for index, data_type in zip(indexes, columns.values(), strict=True)
            ]
            keys.append(_build_key(cells, key_type))
        return keys
    if lines and path.lower().endswith((".csv", ".tsv")):
        raise _build_columns_error(f"The header of {path}", key_type)
    return [parse_key_text(line, key_type, topic) for line in lines]


def _read_text(path: str) -> str:
    if not input_access.is_file(path):
        raise NotFound(f"{path}: there is no such file of keys.")
    with tables.translate_errors(path), input_access.open_file(path) as file:
        data: bytes = file.read()
    try:
        return data.decode(json.detect_encoding(data))
    except UnicodeDecodeError as error:
        raise InvalidRequest(f"{path} is not text in UTF-8.", fix="Save the keys as CSV in UTF-8.") from error


def _collect_keys(rows: DataFrame, key_type: DataType, limit: int) -> list[Any]:
    indexes = _find_columns(rows.columns, key_type)
    if indexes is None:
        raise _build_columns_error("The table of keys", key_type)
    chosen = rows.select(*[quote_identifier(rows.columns[index]) for index in indexes]).distinct().limit(limit)
    types = [field.dataType for field in chosen.schema]
    collected = frames.prepare_for_collect(chosen).collect()
    return [_build_key(list(map(to_json_value, row, types)), key_type) for row in collected]


def _find_columns(names: Sequence[str], key_type: DataType) -> list[int] | None:
    """Return the index of each key column among the names, or None if one is missing."""
    folded = [fold_name(name.strip()) for name in names]
    wanted = list(map(fold_name, list_names("key", key_type)))
    return [folded.index(name) for name in wanted] if set(wanted) <= set(folded) else None


def _build_key(cells: Sequence[Any], key_type: DataType) -> Any:
    return dict(zip(list_names("key", key_type), cells, strict=True)) if is_struct(key_type) else cells[0]


def _build_columns_error(subject: str, key_type: DataType) -> InvalidRequest:
    return InvalidRequest(f"{subject} must have the key columns: {', '.join(list_names('key', key_type))}.")
