"""Store in a header when each change happened at its source, for a topic that keeps its history.

That is the time in the source's flag of a delete, that of its commit, or else the date in its file's name. The record's
timestamp stays as it is, because ordering and compaction depend on it. `checks.sync` dates the records of a dump.
"""

from __future__ import annotations

import datetime
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.checks.check import Attempt
from lakelog.ingest.files.file_order import RANK_PREFIX
from lakelog.ingest.files.name_dates import read_dump_time
from lakelog.ingest.identity import expand_glob, normalize_path
from lakelog.ingest.request import CHANGED_AT, Request
from lakelog.latest.soft_deletes import follows_source
from lakelog.model import derived
from lakelog.model.derived import records_times
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column

    from lakelog.ingest.values.native_records import Record


def is_wanted(attempt: Attempt) -> bool:
    """Return whether the records of an append are dated here."""
    return records_times(attempt.log.config) and attempt.options.dump is None


def date_request(attempt: Attempt, request: Request) -> Request:
    """Add the header to each record whose time is known. A record's own timestamp goes before its file's date."""
    texts = [derived.format_time(derived.read_flagged()["micros"])] if follows_source(attempt.log) else []
    if CHANGED_AT in request.rows.columns:
        texts.append(derived.format_time(F.col(CHANGED_AT)))
    times = _list_file_times(attempt)
    if any(times.values()):
        texts.append(F.when(F.col("timestamp").isNull() | F.lit(_ignores_timestamps(attempt)), _look_up_time(times)))
    if not texts:
        return request
    headers = derived.add_header(F.col("headers"), derived.CHANGE_TIME, F.coalesce(*texts))
    return replace(request, rows=request.rows.withColumn("headers", headers))


def date_records(attempt: Attempt, records: Iterable[Record], counts: Iterable[int]) -> None:
    """Do what `date_request` does to staged records, in place. ``counts`` has the number of records of each file."""
    token = attempt.source_token
    if token is None or not any(token.times.values()) or not is_wanted(attempt):
        return
    times = [part.time for part, count in zip(token.parts, counts, strict=True) for _ in range(count)]
    ignores_timestamps = _ignores_timestamps(attempt)
    for record in records:
        if (time := times[record.number]) and (ignores_timestamps or not record.stamped):
            # An append that is repeated after a conflict has the same records.
            others = [header for header in record.headers or () if header["key"] != derived.CHANGE_TIME]
            record.headers = [*others, {"key": derived.CHANGE_TIME, "value": time.isoformat().encode()}]


def _ignores_timestamps(attempt: Attempt) -> bool:
    return attempt.log.config.text("message.timestamp.type") != "CreateTime"


def _list_file_times(attempt: Attempt) -> dict[str, datetime.datetime | None]:
    token = attempt.source_token
    if token is not None:
        return token.times
    paths = [normalize_path(path) for pattern in attempt.input.paths for path in expand_glob(pattern)]
    return {path: read_dump_time([path]) for path in paths}


def _look_up_time(times: Mapping[str, datetime.datetime | None]) -> Column:
    """Select the time of each row's file. Spark spells the start of a path in its own way, so the end identifies it."""
    texts = {path: time and time.isoformat() for path, time in times.items()}
    if len(distinct := set(texts.values())) == 1:
        return F.lit(distinct.pop())
    depth = _count_distinguishing_parts(list(texts))
    by_end = {_cut_end(path, depth): text for path, text in texts.items()}
    lookup = F.from_json(F.lit(json.dumps(by_end)), "map<string,string>")
    end = F.substring_index(F.regexp_replace("src", RANK_PREFIX, ""), "/", -depth)
    # A file's name is URL-encoded, apart from its plus signs. That of a table's version is not.
    decoded = F.try_url_decode(F.replace(end, F.lit("+"), F.lit("%2B")))
    return F.coalesce(F.try_element_at(lookup, decoded), F.try_element_at(lookup, end))


def _count_distinguishing_parts(paths: Sequence[str]) -> int:
    depth = 1
    while len({_cut_end(path, depth) for path in paths}) < len(paths):
        depth += 1
    return depth


def _cut_end(path: str, parts: int) -> str:
    return "/".join(path.split("/")[-parts:])
