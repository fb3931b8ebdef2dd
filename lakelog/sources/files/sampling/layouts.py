"""Find out from a directory's files how ``init`` has to read them: which belong together, and where the records are."""

from __future__ import annotations

import contextlib
import fnmatch
import glob
import itertools
import json
import re
from collections.abc import Collection, Sequence

from lakelog.errors import InvalidRequest
from lakelog.ingest.columns import fold_name
from lakelog.ingest.files.lines import JsonSplitter, decode_stream
from lakelog.ingest.files.name_dates import MONTH
from lakelog.ingest.files.tasks import SampledStream
from lakelog.ingest.inputs.opening import FileOptions, detect_format
from lakelog.ingest.limits import MAX_RECORD_BYTES
from lakelog.model.proposals import is_key_name
from lakelog.sources.files.deliveries import list_finished
from lakelog.sources.files.file_rows import open_unpacked, read_rows
from lakelog.sources.files.listing import File
from lakelog.sources.files.name_order import WEEKDAY
from lakelog.sources.files.settings import DirectorySettings

# The part of a file name that changes with each delivery: a date, a counter or a random id.
SERIAL = re.compile(r"((?<![a-z])[a-f]*)?\d([\da-f_.:T-]*\d)?([a-f]*(?![a-z]))?", re.IGNORECASE)
# Words that change like a serial. A pattern with Jan in it would leave out February's files.
CALENDAR_WORD = re.compile(rf"{MONTH}|(?<![a-z])(?:{WEEKDAY}|[ap]m)(?![a-z])", re.IGNORECASE)
# Columns that any two tables may share.
AUDIT_COLUMN = re.compile("created|updated|modified|deleted")
# With more kinds of name than this, the names are taken to be random.
MAX_TABLES = 50
COMPARED_ROWS = 100
# How many of a table's last files are tried until one is readable.
TRIED_FILES = 3
# Where APIs put their records.
WRAPPER_NAMES = ("data", "records", "results", "rows")


def find_tables(source: DirectorySettings, keys: Sequence[str]) -> dict[str, list[str]]:
    """Return the pattern and the columns of each table if a directory has several, and otherwise nothing.

    Files are of different tables if their names or folders differ in more than a serial, and each has columns that
    the other lacks, as many as they share apart from those like updated_at.
    """
    files = list_finished(source)
    depth = max((file.name.count("/") for file in files), default=0)
    groupings = [_group_by_name(files), *(_group_by_folder(files, level + 1) for level in range(depth))]
    return next(filter(None, (_compare_groups(groups, source, keys) for groups in groupings)), {})


def _mask_serials(text: str) -> str:
    return "*".join(map(glob.escape, SERIAL.sub("/", CALENDAR_WORD.sub("0", text)).split("/")))


def _group_by_name(files: Sequence[File]) -> dict[str, list[File]]:
    groups: dict[str, list[File]] = {}
    for file in files:
        groups.setdefault(_mask_serials(_get_base_name(file).partition(".")[0]), []).append(file)
    return {_complete_pattern(stem, groups): groups[stem] for stem in groups} if len(groups) <= MAX_TABLES else {}


def _group_by_folder(files: Sequence[File], depth: int) -> dict[str, list[File]]:
    """Group the files in subdirectories by a pattern for their first folders, such as ``*/orders/*``."""
    groups: dict[str, list[File]] = {}
    for file in files:
        if folders := file.name.split("/")[:-1][:depth]:
            groups.setdefault("/".join([*map(_mask_serials, folders), "*"]), []).append(file)
    return groups


def _compare_groups(
    groups: dict[str, list[File]], source: DirectorySettings, keys: Sequence[str]
) -> dict[str, list[str]]:
    """Return the columns of each group if some are different tables, and otherwise nothing."""
    if not 1 < len(groups) <= MAX_TABLES:
        return {}
    tables: dict[str, list[str]] = {}
    for pattern, files in groups.items():
        found = (_read_columns(file, source, keys) for file in reversed(files[-TRIED_FILES:]))
        tables[pattern] = next(filter(None, found), [])
    columns = [set(itertools.filterfalse(AUDIT_COLUMN.search, names)) for names in tables.values()]
    pairs = itertools.combinations(columns, 2)
    differ = any(min(len(one - other), len(other - one)) >= max(len(one & other), 1) for one, other in pairs)
    return tables if differ else {}


def name_table(pattern: str) -> str:
    """Derive a topic's name from a pattern of `find_tables`."""
    return "_".join(re.findall("[a-z]+", pattern.lower())) or "TOPIC"


def _get_base_name(file: File) -> str:
    return file.name.rpartition("/")[2]


def _complete_pattern(stem: str, groups: dict[str, list[File]]) -> str:
    """Allow any extension, and keep ``order_*`` from matching ``order_lines_1.csv``."""
    ending = "" if stem.endswith("*") else ".*"
    others = [_get_base_name(file) for other in groups if other != stem for file in groups[other]]
    if any(fnmatch.fnmatchcase(name, stem + ending) for name in others):
        is_numbered = all(
            fnmatch.fnmatchcase(_get_base_name(file), _require_digits(stem) + ending) for file in groups[stem]
        )
        return (_require_digits(stem) if is_numbered else stem) + ending
    return stem + ending


def _require_digits(stem: str) -> str:
    """Make a serial begin with a digit, or end with one if it starts the name."""
    return "*[0-9]" + stem[1:] if stem.startswith("*") and stem != "*" else stem.replace("*", "[0-9]*")


def _read_columns(file: File, source: DirectorySettings, keys: Sequence[str]) -> list[str]:
    """List the columns of a file's first rows. Sampling reports a file that is unreadable."""
    with contextlib.suppress(InvalidRequest):
        record_path = next(iter(find_record_paths(file, source, ())), None)
        rows = read_rows(file, FileOptions.of(**{"record_path": record_path, **source.files}), keys, COMPARED_ROWS).rows
        return list(dict.fromkeys(fold_name(name) for row in rows for name in row))
    return []


def find_record_paths(file: File, source: DirectorySettings, keys: Collection[str]) -> list[str]:
    """List the arrays of objects in a JSON file's first object, longest first, unless that object is a record."""
    scalars = []
    lengths = {}
    try:
        if detect_format([file.path], source.files.get("format")) != "ndjson":
            return []
        with open_unpacked(file) as data:
            for path, elements in JsonSplitter(decode_stream(SampledStream(data)), MAX_RECORD_BYTES).walk_value():
                if not path:
                    return []
                if elements is None:
                    scalars.append(path)
                elif isinstance(first := json.loads(next(elements, b"null")), dict):
                    if set(map(fold_name, keys)) <= set(map(fold_name, first)):
                        lengths[path] = sum(1 for _ in elements)
    except (InvalidRequest, OSError, ValueError):
        return []
    if not set(map(fold_name, scalars)).isdisjoint(map(fold_name, keys or ["id"])):
        return []
    # An order with its lines has a key of its own. So may a response, such as request_id.
    may_be_record = not keys and any(is_key_name(name) for name in scalars if "." not in name)
    paths = [path for path in lengths if not may_be_record or path.lower() in WRAPPER_NAMES]
    return sorted(paths, key=lambda path: (path.lower() not in WRAPPER_NAMES, -lengths[path]))
