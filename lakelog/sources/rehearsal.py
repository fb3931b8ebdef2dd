"""Find out whether a source could load as it is declared, without writing anything."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.api.operations.appending.parsing import parse_input
from lakelog.errors import InvalidRequest
from lakelog.ingest.files.partitions import FileInDirectory
from lakelog.ingest.inputs import fitting
from lakelog.ingest.inputs.mapping import parse_known_columns, translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.inputs.tabular import TabularInput
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.request import RecordSource
from lakelog.ingest.transforms.applying import open_records
from lakelog.ingest.transforms.arguments import BoundFunction
from lakelog.ingest.transforms.importing import load_function
from lakelog.ingest.transforms.volatile import SAMPLE_ROWS
from lakelog.log import ledger
from lakelog.model.config import INFERRED
from lakelog.model.input_settings import ALIASES, parse_aliases
from lakelog.model.topic_defaults import UNKNOWN_COLUMNS
from lakelog.model.topic_log import TopicLog
from lakelog.model.transform import Deliveries
from lakelog.sources.files.deliveries import take_inventory
from lakelog.sources.files.described import describe_files
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.jdbc.source import JdbcSource
from lakelog.sources.kafka.source import KafkaSource
from lakelog.sources.protocol import Source
from lakelog.sources.sampled_input import open_layouts, read_sample
from lakelog.storage import frames, own_session, tables
from lakelog.storage.error_conditions import has_condition
from lakelog.storage.errors import summarize_error

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def check_code(spark: SparkSession, source: Source) -> None:
    """Import a source's transform and parse its expressions, which needs no input.

    Raises:
        InvalidConfig: There is no such module or function, or its parameters do not fit.
        InvalidRequest: The module fails, or an expression is not valid SQL.
    """
    from pyspark.errors import AnalysisException, ParseException

    if source.transform is not None:
        with own_session.leave_scope(), frames.activate_session(spark), load_function(source.transform) as function:
            BoundFunction(source.transform, function)
    for expression in source.mapping.expressions:
        try:
            spark.range(0).selectExpr(expression).schema  # noqa: B018
        except AnalysisException as error:
            # A transform may register a function when it is called.
            is_unknown_function = source.transform is None and has_condition(error, "UNRESOLVED_ROUTINE")
            if isinstance(error, ParseException) or is_unknown_function:
                reason = summarize_error(error).partition(" SQLSTATE")[0]
                raise InvalidRequest(f"{expression} is invalid: {reason}", fix="Correct the expression.") from error


def check_input(log: TopicLog, source: Source) -> bool:
    """Find a source, and pass a sample through its transform and its mapping. Return whether it had a sample.

    Args:
        log: The topic as it is going to be. Without an id, it has no tables yet.

    Raises:
        LakelogError: What a load of the sample would raise before it looks at single rows.
    """
    if isinstance(source, JdbcSource):
        from lakelog.sources.jdbc.reading import JdbcTableReader

        JdbcTableReader(log.spark, source)
        return True
    has_sample = False
    with translate_mapping_errors(source.mapping), tables.translate_errors(str(source)):
        with tables.translate_input_errors():
            if isinstance(source, DirectorySource):
                inputs = _open_newest_file(log, source)
                policy = log.config.text(UNKNOWN_COLUMNS)
            else:
                inputs = _open_sample(log, source)
                policy = "ignore"
            for opened in inputs:
                if isinstance(opened, KafkaRecords):
                    # A load would look up the keys of change events, in tables that may not exist yet.
                    rows = parse_known_columns(opened, source.mapping, log.types)
                else:
                    rows = parse_input(log, opened, source.mapping, policy)[1].rows
                rows.schema  # noqa: B018
                has_sample = True
    return has_sample


def _open_newest_file(log: TopicLog, source: DirectorySource) -> Iterator[TabularInput | RecordSource]:
    """Open the file that the next one most likely resembles. Older ones may have had other columns."""
    entries = ledger.read_entries(log, *source.identities) if log.uuid else {}
    left_out = {name for name, entry in entries.items() if entry.skipped or entry.reverted}
    deliveries = take_inventory(source, source.list_files(), entries).deliveries
    loadable = [item for item in deliveries if item.name not in left_out and not source.excludes(item.name)]
    if not loadable:
        return
    newest = max(loadable, key=lambda delivery: (delivery.modified, delivery.name))
    paths = [FileInDirectory(newest.files[0].path, source.directory)]
    records = source.deliver(log.name, paths, describe_files(log.name, source.directory, [newest]))
    if isinstance(records, Deliveries):
        records = replace(records, max_rows=SAMPLE_ROWS)
    options = FileOptions.of(**source.files, file_order="given", decode=source.decode)
    options = replace(options, mapping=source.mapping, aliases=parse_aliases(log.config.text(ALIASES)))
    opened = open_records(log.spark, records, options, log.types)
    yield fitting.clear_empty_texts(opened, log.types, source.mapping, log.config.names(INFERRED))


def _open_sample(log: TopicLog, source: Source) -> Iterator[TabularInput | RecordSource]:
    if isinstance(source, KafkaSource):
        source.pin(lambda: log.spark)
        # A sampler would guess the format of raw messages.
        if not source.decode:
            return
    sampler = source.create_sampler(log.name, lambda: log.spark)
    try:
        sample = read_sample(sampler, log.types)
    except InvalidRequest:
        return
    yield from open_layouts(sampler, sample, log.types)
