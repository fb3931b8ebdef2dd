"""Describe the rules of sources that change when a topic of format 1 or 2 is upgraded.

To add one, write a function that yields sentences about one source, and list it in `RULES`. It may read the topic's
log, but not the source, and may be called without a Spark session. An upgrade can run without the configuration, so
what it must convert belongs in `maintenance.upgrade.rules`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

from lakelog.api.binding.context import TopicContext
from lakelog.ingest.messages.decoding import Decoding, normalize_decode
from lakelog.ingest.messages.options import READ_LOGICAL_TYPES
from lakelog.maintenance.upgrade.rules import may_have_guessed_arrival
from lakelog.model.changes import POSITION_HEADER
from lakelog.model.input_settings import ALLOWED_HAZARDS, LATE_FILE
from lakelog.sources.configured import Source
from lakelog.sources.files.name_order import ARRIVAL, NAME
from lakelog.sources.files.settings import DirectorySettings
from lakelog.sources.kafka.settings import KafkaSettings
from lakelog.sources.table import guesses
from lakelog.sources.table.settings import TableSettings


def order_files_by_date(context: TopicContext, source: Source) -> Iterator[str]:
    """Describe the order of files of changes, unless their source states one."""
    if not isinstance(source, DirectorySettings) or source.sync or source.is_change_stream or source.stated_order:
        return
    keep = f'To let the last file to arrive win, set file_order = "{ARRIVAL}".'
    if context.rule.strategy != "offset":
        yield f"file_order of {source}: of two rows with the same version, that of the later file now wins. {keep}"
    elif source.file_order is None:
        yield f"file_order of {source}: arrival -> auto. A late file takes its place by the date in its name. {keep}"


def question_arrival(context: TopicContext, source: Source) -> Iterator[str]:
    """Describe the stop of a late file under an order that the user may not have chosen."""
    if not isinstance(source, DirectorySettings) or source.sync or source.is_change_stream:
        return
    if source.stated_order == ARRIVAL and not context.rule.versioned and may_have_guessed_arrival(context.properties):
        yield (
            f"file_order of {source}: init may have written {ARRIVAL} without asking. A late file that would replace"
            f' newer rows now stops, until you set file_order = "{NAME}", or add {LATE_FILE} to {ALLOWED_HAZARDS}.'
        )


def wait_for_marker(_: TopicContext, source: Source) -> Iterator[str]:
    """Describe how a dump in parts is known to be complete."""
    if isinstance(source, DirectorySettings) and source.sync and source.done_file:
        yield (
            f"done_file of {source}: a dump in parts now always waits for {source.done_file}, and then stops. If the"
            ' sender writes no such file, set done_file = "".'
        )


def forget_guess(context: TopicContext, source: Source) -> Iterator[str]:
    """Describe what a removal of rows does, unless the user chose that."""
    if not isinstance(source, TableSettings):
        return
    if source.assumes_events:
        yield (
            f"removed_rows of {source}: ignore -> undecided. If the table's history shows an UPDATE or a MERGE, a"
            " delete stops the load, until you choose delete or ignore."
        )
    elif source.removed_rows is None or guesses.is_guess(source, context.properties):
        otherwise = "the load stops, until you choose delete or ignore"
        if source.marks_deletes:
            otherwise = "the keys stay, unless you choose delete"
        yield (
            f"removed_rows of {source}: delete -> undecided. A removal of rows deletes their keys only if the table's"
            f" history shows an UPDATE or a MERGE. Otherwise {otherwise}."
        )


def decode_logical_types(_: TopicContext, source: Source) -> Iterator[str]:
    """Describe the columns whose schema names a type of Kafka Connect."""
    if isinstance(source, KafkaSettings):
        has_registry = any(name.startswith("schema.registry") for name in source.decode)
        if has_registry and READ_LOGICAL_TYPES not in source.decode:
            yield (
                f"{READ_LOGICAL_TYPES} of {source}: new columns get the decimals and dates that their schema names. A"
                " column that is stored as base64 or as a number stops the load, until you set the option."
            )


def check_messages(context: TopicContext, source: Source) -> Iterator[str]:
    """Describe the rules for messages that used to warn, and now change which records are written."""
    decode = source.decode if isinstance(source, (KafkaSettings, DirectorySettings)) else None
    if not decode:
        return
    settings = normalize_decode(decode, str(source))
    if Decoding(settings).value_format.has_changes and context.rule.header != POSITION_HEADER:
        yield f"order of {source}: a redelivered change is now skipped if its log position is below that of its row."
    if settings.get("snapshot.missing.keys") == "delete":
        yield f"snapshot.missing.keys of {source}: a snapshot without log positions now deletes the keys that it lacks."


def reject_file_name(_: TopicContext, source: Source) -> Iterator[str]:
    """Describe the function that gives a transform no file name."""
    if source.transform is not None:
        yield f'transform of {source}: if its result depends on input_file_name(), which gave "", the load now stops.'


RULES: Sequence[Callable[[TopicContext, Source], Iterable[str]]] = (
    order_files_by_date,
    question_arrival,
    wait_for_marker,
    forget_guess,
    decode_logical_types,
    check_messages,
    reject_file_name,
)


def describe_changes(context: TopicContext, sources: Sequence[Source]) -> list[str]:
    """Apply each of the `RULES` to each source."""
    changes: list[str] = []
    for source in sources:
        for rule in RULES:
            changes += rule(context, source)
    return changes
