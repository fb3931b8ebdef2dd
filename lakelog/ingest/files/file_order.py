"""The order of the files in an append.

Records are sorted by ``src``, the URI of their file. To load files in another order, a rank is put in front of it.
"""

from __future__ import annotations

import itertools
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote, urlparse

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.files.tasks import escape_glob, list_input_files
from lakelog.ingest.identity import normalize_path
from lakelog.ingest.options import format_option
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import REORDERED_FILES
from lakelog.model.names import strip_file_scheme
from lakelog.model.spark_functions import F
from lakelog.storage.errors import SOURCE_CHANGED
from lakelog.storage.markers import raise_marker

if TYPE_CHECKING:
    from pyspark.sql import Column, SparkSession

RANK_FORMAT = "%09d "
RANK_PREFIX = r"^\d{9} "
NUMBER = re.compile("0*([0-9]+)")


def format_file_path(source: str) -> str:
    """Format a record's ``src`` for messages: without its rank, and as a plain path if it is a ``file:`` URI."""
    uri = re.sub(RANK_PREFIX, "", source)
    parsed = urlparse(uri)
    return unquote(parsed.path) if parsed.scheme == "file" else uri


def sort_paths(paths: Iterable[str]) -> list[str]:
    """Sort paths or file URIs so that numbers compare by value: day9 before day10."""
    decoded = {path: unquote(path) for path in paths}
    # Names of one length are padded already, and their counters may be hexadecimal.
    is_padded = len(set(map(len, decoded.values()))) == 1
    return sorted(decoded, key=lambda path: ("" if is_padded else _pad_numbers(decoded[path]), path))


def _pad_numbers(name: str) -> str:
    """Put its length before each number, so that numbers compare by value. Other text is unchanged."""
    return NUMBER.sub(lambda match: f"0{len(match[1]):04}{match[1]}", name)


def describe_reordering(paths: Sequence[str]) -> tuple[Hazard, ...]:
    """Return a hazard if sorting by path changes the order in which the files were named."""
    rank = {path: index for index, path in enumerate(sort_paths(map(normalize_path, paths)))}
    for earlier, later in itertools.pairwise(paths):
        if rank[normalize_path(earlier)] > rank[normalize_path(later)]:
            return (
                Hazard(
                    f"Files load in path order, which puts {later} before {earlier} although it was named after it."
                    f" Specify {format_option('file_order', 'given')} to keep your order, or"
                    f" {format_option('file_order', 'path')} to confirm this one.",
                    kind=REORDERED_FILES,
                ),
            )
    return ()


def list_as_given(spark: SparkSession, paths: Sequence[str], found: Iterable[str] = ()) -> list[str]:
    """List the URIs of the files by the position of their path, directory or pattern in ``paths``.

    Spark is asked only about the paths that are not one of the URIs that it has ``found`` already.

    Raises:
        InvalidRequest: A file has two positions.
    """
    uris: dict[str, None] = {}
    by_path = {escape_glob(normalize_path(unquote(uri))): [uri] for uri in found}
    for path in paths:
        for uri in by_path.get(normalize_path(path)) or list_input_files(spark.read.text(path)):
            if uri in uris:
                raise build_repeated_file_error(uri)
            uris[uri] = None
    return list(uris)


def build_repeated_file_error(uri: str) -> InvalidRequest:
    """Build the error for a file whose position in an append is ambiguous."""
    path = format_file_path(uri)
    return InvalidRequest(f"{path}: the file is named more than once. Name each file once.", effect=NOTHING_WRITTEN)


def rank_sources(uris: Sequence[str], src: Column) -> Column:
    """Prefix a column of file URIs with each file's position in ``uris``."""
    rank = look_up_file({uri: RANK_FORMAT % rank for rank, uri in enumerate(uris)}, src, "string")
    return F.concat(F.coalesce(rank, raise_marker(SOURCE_CHANGED, src).cast("string")), src)


def look_up_file(values: Mapping[str, Any], src: Column, sql_type: str) -> Column:
    """Build the column of each row's entry in ``values``, whose keys are file URIs. It is NULL for other files."""
    # Spark writes a URI without a host with one slash or with three.
    by_uri = {strip_file_scheme(uri).replace(":///", ":/", 1): value for uri, value in values.items()}
    lookup = F.from_json(F.lit(json.dumps(by_uri)), f"map<string,{sql_type}>")
    return F.try_element_at(lookup, F.regexp_replace(F.regexp_replace(src, "^file:/+", "/"), r"^(\w+):///", "$1:/"))
