"""Find out from a directory's CSV files whether they need ``escapes``, ``quote`` or ``null``."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from lakelog.errors import InvalidRequest
from lakelog.ingest.files import csv
from lakelog.ingest.files.detection import NUMERIC, CsvLayout, CsvSettings, detect_csv_layout
from lakelog.ingest.files.dialects import BACKSLASH, DOUBLE, ESCAPED_NULL, NONE
from lakelog.ingest.files.tasks import SampledStream
from lakelog.ingest.inputs.opening import FileOptions, build_csv_settings, detect_format
from lakelog.model.hints import spell_option
from lakelog.model.proposals import is_time_name
from lakelog.sources.files.file_rows import open_unpacked
from lakelog.sources.files.listing import File
from lakelog.sources.sample import Proposal

# The first file and this many of the last are examined. A load stops at a sign that is further on.
LAST_FILES = 3
MAX_RECORDS = 5000


@dataclass
class _Trial:
    """The start of a file under one set of options."""

    layout: CsvLayout | None = None
    rows: list[Sequence[str | None]] = field(default_factory=list)
    doubts: set[str] = field(default_factory=set)
    is_valid: bool = False

    def list_texts(self) -> list[str]:
        """List the values that are not NULL or empty."""
        return [text for row in self.rows for text in row if text]

    def count_quoted_rows(self) -> int:
        """Count the rows with a value that starts and ends with a quote."""
        return sum(any(text and len(text) > 1 and text[0] == text[-1] == '"' for text in row) for row in self.rows)


def propose_text_option(
    files: Sequence[File], options: FileOptions, keys: Sequence[str], settled: Collection[str]
) -> Proposal | None:
    """Return the next option that some CSV file needs, other than the ``settled`` ones."""
    settings = build_csv_settings(options, keys, keys)
    for file in dict.fromkeys([*files[-LAST_FILES:], files[0]]):
        try:
            if detect_format([file.path], options.form) != "csv":
                continue
        except InvalidRequest:
            continue
        trial = _try(file, settings)
        if trial.layout is None:
            continue
        for name, propose in (("escapes", _propose_escapes), ("quote", _propose_quote), ("null", _propose_null)):
            if name not in settled and (proposal := propose(file, trial, settings)):
                return proposal
    return None


def _try(file: File, settings: CsvSettings) -> _Trial:
    """Read the first records of a file. Sampling reports one that is unreadable."""
    trial = _Trial()
    with contextlib.suppress(InvalidRequest, OSError, ValueError), open_unpacked(file) as data:
        stream = SampledStream(data)
        layout = trial.layout = detect_csv_layout(stream.sample, stream.complete, file.path, settings)
        if layout is None:
            return trial
        settings = settings._replace(text_fields=tuple(range(len(layout.names))))
        records = itertools.islice(csv.parse_records(stream, layout, settings), MAX_RECORDS)
        problems = 0
        for batch in csv.build_batches(file.path, records, layout, settings):
            problems += len(batch) - batch["problem"].null_count
            trial.doubts |= {doubt.partition(" ")[2] for doubt in batch["doubt"].drop_null().to_pylist()}
            trial.rows += zip(*(batch[f"c{index}"].to_pylist() for index in settings.text_fields), strict=True)
        trial.is_valid = not problems
    return trial


def _propose_escapes(file: File, trial: _Trial, settings: CsvSettings) -> Proposal | None:
    layout = trial.layout
    if layout is None or layout.escapes is not None or layout.has_backslashes:
        return None
    unquoted = settings._replace(quote=NONE)
    if not trial.is_valid and settings.quote is None and (plain := _try(file, unquoted)).is_valid:
        trial = plain
    if trial.is_valid and csv.ESCAPES not in trial.doubts:
        return None
    if not any(_try(file, tried._replace(escapes=BACKSLASH)).is_valid for tried in (settings, unquoted)):
        return None
    texts = trial.list_texts()
    has_nulls = ESCAPED_NULL in texts or f"\\{ESCAPED_NULL}" in texts
    has_doubled = layout.delimiter == "\t" and any("\\\\" in text for text in texts)
    return Proposal(
        "escapes",
        BACKSLASH,
        reason=f"{file.name} seems to have backslash escapes, such as \\\\ for a backslash or \\n for a line break.",
        alternative=f"If its backslashes are text, add {spell_option('escapes', NONE)}.",
        declined=NONE,
        is_proven=not trial.is_valid or has_nulls or has_doubled,
    )


def _propose_quote(file: File, trial: _Trial, settings: CsvSettings) -> Proposal | None:
    """Propose that quotes are text. Between commas, an odd quote is more often damage, which sampling reports."""
    layout = trial.layout
    if layout is None or layout.quote is not None or layout.delimiter not in "\t|":
        return None
    if trial.is_valid and settings.escapes != BACKSLASH:
        return None
    plain = _try(file, settings._replace(quote=NONE))
    if not plain.is_valid or 2 * plain.count_quoted_rows() > len(plain.rows):
        return None
    return Proposal(
        "quote",
        NONE,
        reason=f"{file.name} seems to quote no fields, so its quotes are text.",
        alternative=f"If quotes enclose fields, add {spell_option('quote', DOUBLE)}.",
        declined=DOUBLE,
        is_proven=settings.escapes == BACKSLASH or not plain.count_quoted_rows(),
    )


def _propose_null(file: File, trial: _Trial, settings: CsvSettings) -> Proposal | None:
    """Propose a text for NULL. The word NULL may be a name, if the file has empty fields and it is only among text."""
    found = sorted(trial.doubts - {csv.ESCAPES}, key=lambda text: ESCAPED_NULL not in text)
    if not found or trial.layout is None:
        return None
    text = found[0]
    is_proven = ESCAPED_NULL in text or not any(None in row for row in trial.rows)
    for name, column in zip(trial.layout.names, zip(*trial.rows, strict=True), strict=True):
        others = [value for value in column if value and value != text]
        is_typed = is_time_name(name) or all(map(NUMERIC.fullmatch, others))
        is_proven |= text in column and is_typed
    return Proposal(
        "null",
        text,
        reason=f"{file.name} seems to write a missing value as {text}.",
        alternative=f"If that is text, add {spell_option('null', '')}.",
        declined="",
        is_proven=is_proven,
    )
