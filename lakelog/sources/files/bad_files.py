"""Tell a file that is at fault from settings that do not fit it, and say how to get past it."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

from lakelog.errors import (
    ExpectedOffsetMismatch,
    GateFailed,
    InvalidRecords,
    InvalidRequest,
    LakelogError,
    edit_message,
    extend_message,
)
from lakelog.ingest.columns import fold_name, list_names
from lakelog.ingest.files.tasks import get_codec
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.inputs.tabular import flatten_types
from lakelog.ingest.sharing import MustSplit
from lakelog.model.hints import cli_hint, copy_hint, locate_source_option
from lakelog.model.mapping import find_references
from lakelog.model.problems import MISMATCH
from lakelog.model.text import choose_hint, drop_subject, format_count
from lakelog.sources.files import advice
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.deliveries import Delivery
from lakelog.sources.files.file_rows import read_rows
from lakelog.sources.files.listing import File
from lakelog.sources.files.settings import DirectorySettings

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext

# The ledger keeps this for good, so it must not quote the file, whose rows may have to be erased.
SET_ASIDE = "set aside because it cannot be loaded"


def has_quarantine(topic: TopicContext) -> bool:
    """Return whether a topic sets bad input aside instead of stopping."""
    return topic.config.text("quality.on.failure") == "quarantine"


def hash_settings(topic: TopicContext, source: DirectorySettings) -> str:
    """Hash the settings of a source and its topic. A change to any of them may let a file load."""
    stored = sorted(topic.settings.items()), has_quarantine(topic)
    types = [topic.types.key.simpleString(), topic.types.value.simpleString()]
    transform = {} if source.transform is None else source.transform.describe_settings()
    settings = (sorted(source.files.items()), source.mapping.arguments() | transform, types, stored)
    return hashlib.sha256(repr(settings).encode()).hexdigest()[:16]


def is_input_error(error: LakelogError) -> bool:
    """Return whether a file's content made the append fail, in which case other files may still load."""
    return isinstance(error, InvalidRecords) or error.name in (InvalidRequest.name, "GATE_FAILED", "SYNC_UNCONFIRMED")


def may_load_apart(error: LakelogError) -> bool:
    """Return whether some files of a shared append that failed may load in smaller groups."""
    return (
        isinstance(error, (MustSplit, ExpectedOffsetMismatch)) or error.name == "NEEDS_SPARK" or is_input_error(error)
    )


def note_file(error: LakelogError, name: str) -> None:
    """Add the file to an error that its records may have caused, so that a run publishes the files before it."""
    if is_input_error(error) or isinstance(error, (GateFailed, ExpectedOffsetMismatch)):
        error.details = {**error.details, "file": name}


def list_culprits(error: LakelogError) -> list[str]:
    """List the files that an error is about, as far as it knows them."""
    if isinstance(error, MustSplit):
        return error.alone
    return [place["file"] for place in (error.details, *error.details.get("problems", ())[:1]) if "file" in place]


def can_set_aside(
    topic: TopicContext, source: DirectorySettings, delivery: Delivery, contents: Contents, error: LakelogError
) -> bool:
    """Return whether the topic has a quarantine, and the delivery itself is broken.

    A new column or a wrong mapping would fail every later file too, so it stops the source. So does any file of a
    change stream, whose later events build on it.
    """
    if not has_quarantine(topic) or source.is_change_stream or error.details.keys() & {"hazards", "aliases"}:
        return False
    if isinstance(error, InvalidRecords):
        return True
    return isinstance(error, InvalidRequest) and any(
        _is_broken(topic, source, file, contents) for file in delivery.files
    )


def _is_broken(topic: TopicContext, source: DirectorySettings, file: File, contents: Contents) -> bool:
    """Return whether a file cannot be unpacked or parsed, or has none of the columns that the source reads."""
    try:
        found = read_rows(file, FileOptions.of(**source.files), list_names("key", topic.types.key), 1)
    except InvalidRequest:
        return True
    referenced = [path[0] for path in find_references(*source.mapping.expressions)]
    if source.transform is not None:
        # Without stored types, nothing says which columns the function reads.
        referenced += found.names if found.form == "parquet" else source.transform.input_types or found.names
    expected = set(map(fold_name, [*flatten_types(topic.types), *referenced, "key"]))
    is_damaged = get_codec(file.name) is not None and contents.hash_unpacked(file) is None
    return is_damaged or expected.isdisjoint(map(fold_name, found.names))


def explain_stop(
    error: LakelogError, topic: str, source: DirectorySettings, delivery: Delivery, *, waiting: int
) -> None:
    """Make an input error name its file, and say how to skip it. ``waiting`` counts the files that are left."""
    names_file = bool(list_culprits(error))
    error.details = {**error.details, "source": str(source), "file": delivery.name}
    if not names_file:
        edit_message(error, lambda text: drop_subject(text, topic))
        extend_message(error, before=f"{topic}: {source.directory}/{delivery.name}:")
    if isinstance(error, InvalidRecords) and error.problems and error.problems[0].get("kind") == MISMATCH:
        # A value that does not fit the input types of a transform has a line, and its own advice.
        if source.transform is None or "line" not in error.problems[0]:
            extend_message(error, after=_advise_type_change(topic))
    stop = f"The source stops here, with {format_count(waiting, 'new file')}, until that file is corrected."
    exclude = advice.list_exclude(delivery.name)
    # A database's exclude names tables.
    if "exclude" not in error.details and (source.declared or not source.is_change_stream):
        stop += f" To skip it, and any later file of that name, set {locate_source_option('exclude', exclude)}."
    extend_message(error, after=stop)


def _advise_type_change(topic: str) -> str:
    """Say how to load a valid file whose values have outgrown a column's type."""
    return choose_hint(
        "If the file is right, widen the column with configure(), or change its type with lake.copy_topic().",
        f"If the file is right, widen the column with {cli_hint('topic configure', topic, value='COLUMNS')}. For"
        f" another type, use {copy_hint(topic, value='COLUMNS')}, or, if the directory still has all files, repeat"
        " the topic's init command with --replace and --types.",
    )
