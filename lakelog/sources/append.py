"""Append from a topic's sources, in the order listed, and choose the writer of each batch."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.api.operations.appending.append import append_input, append_prepared
from lakelog.api.operations.appending.sync import sync_dump
from lakelog.checks.check import NO_MAPPING
from lakelog.errors import FencedEpoch, InvalidRequest, LakelogError, NotFound, Refused, extend_message
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.log import ledger
from lakelog.log.append import AppendOptions
from lakelog.log.source_positions import TableVersion
from lakelog.metadata.pause import TOPIC_PAUSED, obey_pause, stop_if_paused
from lakelog.metadata.skipped_input import Skipped, read_skipped
from lakelog.model.hints import spell_command
from lakelog.model.mapping import RowMapping
from lakelog.model.results import Appended, Taken
from lakelog.model.retry import retry_on_conflict
from lakelog.model.transform import Deliveries, Returned
from lakelog.model.warning import log_warning
from lakelog.sources import checkouts, loaded_with
from lakelog.sources.held import check_epoch, obey_holds
from lakelog.sources.protocol import ProgressCallback, Source, ignore_progress
from lakelog.sources.transform_report import report_transform
from lakelog.storage import own_session, table_properties

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.log.ledger import SourceToken


@obey_pause()
@own_session.open_scope()
def append_from(
    topic: TopicContext, sources: Sequence[Source], *, on_progress: ProgressCallback = ignore_progress
) -> list[Taken]:
    """Append everything from the sources that is not yet in the log.

    All sources are checked before any record is written. The check may record a Kafka topic's starting offsets.

    Raises:
        InvalidRequest: There are no sources, or a restore holds their input.
        Refused: The topic is paused (TOPIC_PAUSED), or it was adopted and needs a position (POSITION_UNKNOWN).
        LakelogError: A source failed. Earlier batches stay in the log; ``details["sources"]`` lists finished sources.
    """
    from lakelog.api.operations.topics.reloading import finish_if_loaded
    from lakelog.api.operations.waiting_input import record_loaded
    from lakelog.latest.erasure.waiting import count_erasures
    from lakelog.sources.adoption import take_over

    if not sources:
        raise InvalidRequest(
            f"{topic.name} has no sources.",
            fix=f'Name files, or list sources in lakelog.toml: [topics.{topic.name}] sources = ["./in"].',
        )
    if topic.pause is not None:
        topic.refresh()
        stop_if_paused(topic.name, topic.properties)
    context = topic
    sources = prepare_sources(context, sources)
    erasures = count_erasures(context.log)
    unreached = _reach_for_erasures(context, sources)
    results: list[Taken] = []
    with obey_holds(context, sources):
        for note in take_over(topic, sources):
            log_warning("%s: %s", topic.name, note)
        for source in sources[1:]:
            source.check(topic)
        try:
            for source in sources:
                with own_session.run_operation(topic.log.spark):
                    results.append(_append_source(topic, source, on_progress))
                if unreached.get(source.identity) is False:
                    record_loaded(context, source.identity)
        except LakelogError as error:
            error.details = {**error.details, "sources": [result.to_dict() for result in results]}
            raise
    if count_erasures(context.log) != erasures:
        # This load has finished an interrupted erasure, or another process has made one meanwhile.
        _reach_for_erasures(context, sources)
    finish_if_loaded(topic, results)
    return results


def _reach_for_erasures(context: TopicContext, sources: Sequence[Source]) -> dict[str, bool]:
    """Apply `record_waiting`, and name the sources that it concerns."""
    from lakelog.api.operations.waiting_input import record_waiting

    unreached = record_waiting(context, sources)
    for identity in unreached:
        message = "%s: an erasure could not ask %s what waited there, so its keys stay out of all that waits now."
        log_warning(message, context.name, identity)
    return unreached


def prepare_sources(context: TopicContext, sources: Sequence[Source]) -> Sequence[Source]:
    """Return the sources under their names in the ledger, and record from where and how they are about to be read."""
    sources = checkouts.keep_identities(context, sources)

    def record() -> None:
        if changes := checkouts.record_checkout(context, sources) | loaded_with.extend_record(context, sources):
            context.prepare_write()
            table_properties.change(context.spark, context.bronze, changes)
            context.refresh()

    if context.session is not None:
        retry_on_conflict(context.bronze, record)
    return sources


def _append_source(topic: TopicContext, source: Source, on_progress: ProgressCallback) -> Taken:
    """Append from a source, and add to an error what the source can lose or may have lost."""
    try:
        return source.append(topic, on_progress)
    except InvalidRequest as error:
        if "hazards" in error.details:
            extend_message(error, after=source.describe_expiry())
        raise
    except (NotFound, Refused) as error:
        skipped = read_skipped(topic.properties, source.identity)
        is_expired = isinstance(error, NotFound) or error.name == "SOURCE_EXPIRED"
        if skipped and is_expired and source.delta_table and _is_before_skipped(topic, source, skipped):
            reload = spell_command("revert", topic.name, *skipped, reload=True, publish=False)
            extend_message(
                error,
                after=f"The source keeps out the reverted {', '.join(skipped)}, for which it needs the table's history."
                f" If that has expired, run `{reload}` to load the table as it is now, with any reverted rows.",
            )
        raise


def _is_before_skipped(topic: TopicContext, source: Source, skipped: Skipped) -> bool:
    """Return whether a Delta source has yet to read past one of the versions that it skips."""
    entries = ledger.read_entries(topic.log, *source.identities).values()
    consumed = max((TableVersion.of(entry).version for entry in entries), default=-1)
    return any(place["version"] > consumed for place in skipped.values())


def append_unless_paused(
    topic: TopicContext, sources: Sequence[Source], *, on_progress: ProgressCallback = ignore_progress
) -> list[Taken]:
    """Do what `append_from` does, but only warn of a pause, so that a scheduled append does not fail."""
    try:
        return append_from(topic, sources, on_progress=on_progress)
    except Refused as error:
        if error.name != TOPIC_PAUSED:
            raise
        log_warning("%s", error)
        return []


def try_append(
    topic: TopicContext,
    records: Any,
    token: SourceToken | None,
    epoch: int,
    *,
    files: FileOptions | None = None,
    mapping: RowMapping = NO_MAPPING,
    sync: bool = False,
) -> Appended | None:
    """Append records that the ledger did not list in ``epoch``. With ``sync``, they are a full dump.

    A plain Parquet file that needs no mapping is written by lakelog's native writer, and everything else by Spark.

    Returns:
        None if another process appended some of them or the log was restored. The caller must reread the ledger.
    """
    from lakelog.sources.native_files import append_parquet

    check_epoch(topic.name, epoch)
    files = files or FileOptions()
    result = None
    returned: list[Returned] = []
    if isinstance(records, Deliveries):
        topic.require_session("append with a transform")
        records = replace(records, on_result=returned.append)
    elif token is not None and not sync and not mapping and _has_defaults(files):
        result = append_parquet(topic, records, token, epoch)
    try:
        if sync:
            topic.require_session("sync")
            result = sync_dump(topic, records, files, mapping=mapping, token=token, epoch=epoch).appended
        elif result is None:
            result = append_input(topic, records, files, mapping=mapping, token=token, epoch=epoch)
    except FencedEpoch:
        return None
    if result is None or result.repeated:
        return None
    # An append that is attempted again computes the result again.
    return report_transform(topic, records.transform, result, returned[-1]) if returned else result


def _has_defaults(files: FileOptions) -> bool:
    """Return whether the options choose at most the order of the files."""
    return not files.decode and files == FileOptions(order=files.order, decode=files.decode)


def try_record(topic: TopicContext, token: SourceToken, epoch: int) -> Appended | None:
    """Commit ledger entries without records, and so without a quality check. The result is that of `try_append`."""
    from lakelog.api.operations.appending.native_writer import NativeWriter

    check_epoch(topic.name, epoch)
    options = AppendOptions(token=token, epoch=epoch)
    try:
        if topic.session is None:
            result = NativeWriter(topic).append([], options)
        else:
            topic.prepare_write()
            result = append_prepared(topic, [], FileOptions(), options)
    except FencedEpoch:
        return None
    return None if result.repeated else result
