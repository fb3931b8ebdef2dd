"""Make an append read each of its files once, and in one version, however Spark divides them among tasks."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import PurePosixPath
from typing import TYPE_CHECKING
from urllib.parse import unquote

from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.files.tasks import FileState, escape_glob, list_input_files, read_states
from lakelog.ingest.identity import build_changed_error, normalize_path

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def to_paths(uris: Iterable[str]) -> list[str]:
    """Convert file URIs to the paths that Spark's readers accept."""
    return [escape_glob(unquote(uri)) for uri in uris]


def name_each_file_once(spark: SparkSession, paths: Sequence[str]) -> list[str]:
    """Return paths without repetitions. If directories or patterns overlap with other paths, return their files."""
    distinct = {PurePosixPath(normalize_path(path)): path for path in paths}
    has_patterns = any(not set("*?[{").isdisjoint(re.sub(r"\\.", "", path)) for path in paths)
    is_nested = any(parent in distinct for path in distinct for parent in path.parents)
    if len(distinct) > 1 and (has_patterns or is_nested):
        uris = [uri for path in distinct.values() for uri in list_input_files(spark.read.text(path))]
        if len(set(uris)) < len(uris):
            return to_paths(sorted(set(uris)))
    return list(distinct.values())


def require_unchanged(spark: SparkSession, paths: Sequence[str], before: Mapping[str, FileState]) -> None:
    """Reject a file that has changed. Each task opens it again, and reads up to the length that it had at first."""
    after = read_states(spark, paths, list(before))
    if changed := sorted(format_file_path(uri) for uri in before if after.get(uri) != before[uri]):
        raise build_changed_error(changed[0])
