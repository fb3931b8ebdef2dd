"""Stop at the first file which shows that a key that ``init`` guessed may not identify a row.

This is the rule by which ``init`` judges its sample: a file has different rows for one key, and neither an ordering
value nor an operation says that one is a change of the other.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.checks.check import Attempt
from lakelog.errors import build_needs_spark_error
from lakelog.ingest.columns import fold_name, list_names
from lakelog.ingest.files.file_order import format_file_path
from lakelog.ingest.staging.examples import find_affected
from lakelog.ingest.staging.row_checks import list_fields
from lakelog.model.delete_signs import OPERATION_NAME
from lakelog.model.equality import make_hashable
from lakelog.model.hazards import Hazard, allow_hint, apply_policy, is_reported
from lakelog.model.hints import spell_option
from lakelog.model.input_settings import GUESSED_KEY
from lakelog.model.mapping import find_references
from lakelog.model.proposals import is_loader_column, split_words
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_properties import GUESSED_KEY_COLUMNS
from lakelog.storage import tables
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from lakelog.ingest.staging.spark import Batch
    from lakelog.ingest.values.native_records import Record


def is_checked(attempt: Attempt) -> bool:
    """Return whether a source's files of whole rows are appended under a guessed key."""
    log = attempt.log
    token = attempt.source_token
    guessed = GUESSED_KEY_COLUMNS.read(attempt.properties)
    if token is None or not guessed or not is_reported(log.config, GUESSED_KEY):
        return False
    if list(map(fold_name, guessed)) != list(map(fold_name, list_names("key", log.types.key))):
        return False
    mapping = attempt.input.mapping
    names = [split_words(path[-1]) for path in find_references(mapping.delete_when)]
    has_operations = bool(mapping.preset) or any(map(OPERATION_NAME.fullmatch, names))
    # A dump rejects any repeated key, and `unordered_rows` checks the result of a transform.
    is_checked_elsewhere = attempt.options.dump is not None or (attempt.parsed and attempt.parsed.is_unordered)
    has_files = all(entry.position is None for entry in token.entries)
    return has_files and not (has_operations or mapping.partial or is_checked_elsewhere)


def check_batch(attempt: Attempt, batch: Batch) -> Mapping[str, int]:
    """Stop if a file has different rows for a key at one version. Cost: one Spark job that groups the keys."""
    log = attempt.log
    if batch.records < 2:
        return {}
    fields = [F.col(field.sql) for field in list_fields(log, "value") if not is_loader_column(field.name)]
    digest = F.xxhash64(F.to_json(F.struct(F.lit(0), *fields))).alias("digest")
    rows = batch.rows.filter("key IS NOT NULL AND NOT tombstone")
    versions = rows.select("src", "key", log.rule.version().alias("version"), digest)
    groups = versions.groupBy("src", "key", "version").agg(F.expr("min(digest) < max(digest) AS differs"))
    repeated = groups.filter("differs")
    with tables.translate_errors(log.name), tables.translate_input_errors(), small_statement(log.spark, batch.records):
        ((source,),) = repeated.agg(F.min("src")).collect()
        if source is None:
            return {}
        affected = find_affected(repeated.filter(F.col("src") == source).select("key"))
    file = format_file_path(source)
    key = ",".join(list_names("key", log.types.key))
    hazard = Hazard(
        f"{file} has different rows for {format_count(affected.count, 'key')}, and nothing orders them. The key {key}"
        " was a guess, so it may not identify a row.",
        kind=GUESSED_KEY,
        fix=f"If it needs another column, repeat init with {spell_option('replace')} and"
        f" {spell_option('key_columns', f'{key},COLUMN')}. If they are changes of one row, and the last one wins, run"
        f" {allow_hint(log, GUESSED_KEY)}.",
        examples=affected.examples,
        file=file,
    )
    return apply_policy(log, {hazard: 0})


def leave_repeats_to_spark(attempt: Attempt, records: Sequence[Record]) -> Mapping[str, int]:
    """Raise NEEDS_SPARK if records in memory have a key twice at one version."""
    columns = attempt.log.rule.columns
    upserts = [record for record in records if record.value is not None and not record.tombstone]
    versions = {
        (make_hashable(record.key), *(make_hashable(record.value[name]) for name in columns)) for record in upserts
    }
    if len(versions) < len(upserts):
        raise build_needs_spark_error("Comparing the rows of a repeated key", attempt.log.root)
    return {}
