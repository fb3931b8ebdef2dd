"""Apply a full dump to a topic."""

from __future__ import annotations

import contextlib
import datetime
import os
import posixpath
import uuid
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.decorator import operation
from lakelog.api.operations.appending import append
from lakelog.api.operations.appending.checklist import STATED_ROW_CHECKS, carry_columns
from lakelog.api.operations.appending.parsing import parse_input
from lakelog.checks import redelivery
from lakelog.checks.known_keys import CurrentRows
from lakelog.checks.sync import OUTCOMES, Difference, compare_dump
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, Refused, join_sentences
from lakelog.ingest.files.name_dates import read_dump_time, split_date
from lakelog.ingest.identity import expand_glob, normalize_path
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions, detect_format, list_paths
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.latest.erasure import erased_keys
from lakelog.latest.lookup import collect_keys
from lakelog.log.append import AppendOptions
from lakelog.log.ledger import SourceToken
from lakelog.log.loads import Appends
from lakelog.log.tokens import SyncToken, Token
from lakelog.metadata.tail import LogEnd
from lakelog.model.acceptance import never_stop
from lakelog.model.derived import records_times
from lakelog.model.equality import build_comparable_sql
from lakelog.model.hazards import Hazard, accept_hint, apply_policy, is_accepted
from lakelog.model.hints import cli_hint, configure_hint
from lakelog.model.input_settings import ALLOWED_HAZARDS, EMPTY_DUMP, MASS_DELETE
from lakelog.model.mapping import RowMapping
from lakelog.model.results import Appended, Synced
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint, format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import TIED_DELETES
from lakelog.model.transform import Deliveries
from lakelog.model.widening import widen_column
from lakelog.recovery.revert.dumps import find_last_dump
from lakelog.storage import frames, tables
from lakelog.storage.joins import hint_shuffle

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

# Returns the part of a dump, and of the topic's current rows, that a sync is to compare.
Narrow = Callable[[Request, CurrentRows], tuple[Request, "DataFrame"]]
# Returns the reason to suspect that an input is incomplete, if any.
DescribeRisk = Callable[[TopicLog, Difference], "str | None"]
MAX_DELETE_RATIO = "sync.max.delete.ratio"
LATE_ROWS = "Rows were skipped because the table has a later version of their keys."
DROPPED_ROWS = (
    "The transform dropped {} of the dump, and the keys that its result lacks were deleted. If a row without a match in"
    " a lookup table should stay, use a left join."
)
FOLDER_DATE = (
    "The history dates this dump by its load, and not by the folder {}, whose date may have another meaning. To use a"
    " date, put it in the file's name."
)


@operation
def sync_dump(
    context: TopicContext,
    source: Any,
    files: FileOptions,
    *,
    mapping: RowMapping,
    confirm: bool = False,
    dry_run: bool = False,
    token: str | Token | None,
    epoch: int | None,
) -> Synced:
    """Append the differences between a dump and the fresh table in one commit."""
    for name, flag in (("confirm", confirm), ("dry_run", dry_run)):
        if not isinstance(flag, bool):
            raise InvalidRequest(f"{name} must be True or False, got {flag!r}.", effect=NOTHING_WRITTEN)
    if files.decode:
        raise InvalidRequest("sync reads rows, not messages.", effect=NOTHING_WRITTEN, fix="Use append with decode.")
    if isinstance(source, Deliveries):
        advice = _advise_on_transformed_file(context)
    elif isinstance(token, SourceToken):
        advice = _advise_on_source_file(context.name, list_paths(source), files, mapping)
    else:
        advice = "If the dump is complete, " + choose_hint(
            "call sync() with confirm=True.", "repeat the command with --confirm."
        )
    comparer = _DumpComparer(context, confirm, dry_run, advice, is_of_source=isinstance(token, SourceToken))
    if dry_run:
        end = context.prepare_operation(dry_run=True)
        opened = append.open_source(context, source, files, mapping)
        # A preview writes nothing, so it lists the hazards beside the counts.
        with translate_mapping_errors(mapping), never_stop():
            policy = context.config.text("unknown.columns")
            log, dump = parse_input(context.log, opened, mapping, policy, fit=True)
            request = comparer(log, dump, end, context.clock())
            warnings = {**request.warnings, **apply_policy(log, dict.fromkeys(request.hazards, 0))}
        return Synced(context.name, None, dry_run, warnings, **comparer.counts)
    token = SyncToken(token) if isinstance(token, str) else token
    paths = tuple(normalize_path(path) for named in list_paths(source) for path in expand_glob(named))
    comparer.dump_time = read_dump_time(paths, token.day if isinstance(token, SourceToken) else None)
    if records_times(context.config) and comparer.dump_time is None and not isinstance(token, SourceToken):
        folders = {posixpath.basename(posixpath.dirname(path)) for path in paths}
        comparer.unused_dates = [folder for folder in sorted(folders) if split_date(folder).date]

    def rewrite(log: TopicLog, dump: Request, end: LogEnd, now: int) -> Request:
        request = comparer(log, dump, end, now)
        if token is None and comparer.difference and comparer.difference.is_only_late:
            return _drop_repeated_rows(log, request, end)
        return request

    agreement_version = None

    def record_agreement() -> None:
        nonlocal agreement_version
        if comparer.end is not None and not comparer.counts["late"]:
            agreement_version = _record_agreement(context, comparer.end, paths)

    result = append.append_records(
        context,
        source,
        files,
        mapping,
        token=token,
        epoch=epoch,
        checks=STATED_ROW_CHECKS,
        rewrite=rewrite,
        dump=paths,
        judge_dump=True,
        on_no_commit=record_agreement,
    )
    if agreement_version is not None:
        result = replace(result, version=agreement_version)
    return Synced(context.name, result, dry_run, result.warnings, **comparer.counts)


def _drop_repeated_rows(log: TopicLog, late: Request, end: LogEnd) -> Request:
    """Empty a request of late rows if the dump just before has appended them all, so that a retry writes nothing."""
    last = find_last_dump(Appends(log, end.version))
    if last is None:
        return late
    value = F.expr(build_comparable_sql("value", log.types.value)).alias("value")
    identity = F.struct("partition", "key", log.rule.version().alias("version"), value).alias("identity")
    with tables.translate_errors(log.name):
        stored = tables.read(log.spark, log.table).filter(F.col("control").isNull() & (F.col("batch") == last.id))
        stored = stored.withColumn(
            "value", widen_column(stored["value"], stored.schema["value"].dataType, log.types.value)
        )
        if late.rows.select(identity).join(hint_shuffle(stored.select(identity)), "identity", "left_anti").isEmpty():
            return replace(late, rows=late.rows.limit(0), is_whole_dump=False)
    return late


def _record_agreement(context: TopicContext, end: LogEnd, paths: tuple[str, ...]) -> int | None:
    """Record that a dump agreed with the loads up to ``end``, so that a revert of one of them keeps its rows.

    Returns:
        The version of that commit. None if the sync only repeats the dump before it.

    Raises:
        Conflict: The log has changed since ``end``, so the dump must be compared again (LOG_MOVED).
    """
    appends = Appends(context.log, end.version)
    last = find_last_dump(appends)
    if not any(row.records for row in appends.rows) or (last is not None and set(paths) <= set(last.files)):
        return None

    def mark_whole(log: TopicLog, request: Request, end: LogEnd, now: int) -> Request:
        return replace(request, is_whole_dump=True)

    options = AppendOptions(token=SyncToken(f"sync-{uuid.uuid4().hex}"), as_of=end, dump=paths)
    return append.append_prepared(
        context, [], FileOptions(), options, checks=STATED_ROW_CHECKS, rewrite=mark_whole
    ).version


def sync_rows(
    context: TopicContext,
    rows: DataFrame,
    mapping: RowMapping,
    *,
    token: Token | None = None,
    epoch: int | None = None,
    confirm: bool = False,
    advice: str = "",
    narrow: Narrow | None = None,
    skip_if_equal: bool = False,
    describe_risk: DescribeRisk | None = None,
) -> tuple[Appended | None, Difference | None]:
    """Sync the rows of a source. Return the append, if there was one, and the differences, unless it was a repeat.

    Args:
        rows: One row per key.
        confirm: Turn off the guard against mass deletes.
        advice: What to do if the guard against mass deletes stops the sync.
        narrow: Restricts the comparison to some keys, such as `restrict_to_listed_keys`. The guard is then off.
        skip_if_equal: Do not commit the token if nothing differs.
        describe_risk: Replaces the guard's rule for a dump.
    """
    is_confirmed = confirm or narrow is not None
    comparer = _DumpComparer(context, is_confirmed, False, advice, narrow=narrow, describe_risk=describe_risk)
    comparer.is_of_source = isinstance(token, SourceToken)

    def rewrite(log: TopicLog, dump: Request, end: LogEnd, now: int) -> Request:
        request = comparer(log, dump, end, now)
        if skip_if_equal and not any(comparer.counts[name] for name in ("inserted", "updated", "deleted")):
            raise _NoDifferences
        return request

    with contextlib.suppress(_NoDifferences):
        result = append.append_records(
            context,
            rows,
            FileOptions(),
            mapping,
            token=token,
            epoch=epoch,
            checks=STATED_ROW_CHECKS,
            rewrite=rewrite,
            dump=(),
        )
        return result, None if result.repeated else comparer.difference
    return None, comparer.difference


def restrict_to_listed_keys(dump: Request, current: CurrentRows) -> tuple[Request, DataFrame]:
    """Compare only the keys that the input has, so that the others are not deleted."""
    rows = frames.checkpoint_lazily(dump.rows)
    return replace(dump, rows=rows), frames.checkpoint_lazily(current.look_up(collect_keys(current.log, rows)))


class _NoDifferences(Exception):  # control flow, not an error
    """Ends an append before it writes."""


@dataclass
class _DumpComparer:
    """Replaces a dump by its differences on each attempt of an append, and keeps the last ones for the result."""

    context: TopicContext
    confirm: bool
    dry_run: bool
    advice: str
    difference: Difference | None = None
    narrow: Narrow | None = None
    describe_risk: DescribeRisk | None = None
    end: LogEnd | None = None
    dump_time: datetime.datetime | None = None
    unused_dates: Sequence[str] = ()
    is_of_source: bool = False

    @property
    def counts(self) -> dict[str, int]:
        return dict.fromkeys(OUTCOMES, 0) if self.difference is None else self.difference.counts

    def _require_accepted(self, log: TopicLog, risk: str, difference: Difference) -> None:
        """Stop at a mass delete under any policy, unless the user has accepted or allowed it."""
        is_empty = self.counts["deleted"] == sum(self.counts.values())
        hazard = Hazard(risk, kind=EMPTY_DUMP if is_empty else MASS_DELETE)
        if hazard.kind in log.config.names(ALLOWED_HAZARDS):
            return
        with tables.translate_errors(log.name):
            hazard.examples = find_affected(difference.deletes).examples
        if is_accepted(log, hazard):
            return
        ids = [hazard.build_id()]
        # A direct sync has ``confirm`` instead.
        once = f"To let the source load only this dump, run {accept_hint(log.name, ids)}." if self.is_of_source else ""
        raise Refused(
            f"{log.name}: {hazard.describe()}",
            effect=NOTHING_WRITTEN,
            fix=join_sentences(self.advice, once),
            name="SYNC_UNCONFIRMED",
            counts=self.counts,
            accept=ids,
            examples=list(hazard.examples),
        )

    def __call__(self, log: TopicLog, dump: Request, end: LogEnd, now: int) -> Request:
        with tables.translate_errors(log.name), tables.translate_input_errors():
            dump = carry_columns(self.context, log, dump, end, now)
            stored = CurrentRows(self.context.log, log, end)
            dump, current = (dump, stored.read_all()) if self.narrow is None else self.narrow(dump, stored)
            is_erased = erased_keys.select_is_erased(log, end, self.context.properties)
            self.difference = compare_dump(
                log, dump, current, now, is_erased, is_whole=self.narrow is None, dump_time=self.dump_time
            )
            self.end = end
        request = self.difference.request
        skipped = {LATE_ROWS: self.counts["late"], erased_keys.LEFT_OUT: self.counts["erased"]}
        warnings = {**request.warnings, **{text: count for text, count in skipped.items() if count}}
        warnings |= {FOLDER_DATE.format(folder): 0 for folder in self.unused_dates}
        if dump.dropped_rows and self.counts["deleted"]:
            warnings[DROPPED_ROWS.format(format_count(dump.dropped_rows, "row"))] = self.counts["deleted"]
        if not self.confirm and (risk := (self.describe_risk or _describe_risk)(log, self.difference)):
            if not self.dry_run:
                self._require_accepted(log, risk, self.difference)
            else:
                warnings[f"This sync needs confirmation: {risk} {self.advice}"] = 0
        if self.difference.tied and not self.dry_run and TIED_DELETES not in self.context.properties:
            redelivery.enable_check(log, TIED_DELETES)
            self.context.refresh()
        return replace(request, warnings=warnings)


def _advise_on_source_file(topic: str, paths: list[str], files: FileOptions, mapping: RowMapping) -> str:
    """Explain how to get a directory source past a dump. The command must read the file as the source does."""
    options = {
        "format": files.form,
        "record_path": files.record_path,
        **asdict(files.csv),
        **asdict(files.formats),
        **mapping.arguments(),
    }
    options["columns"] = files.csv.columns and ",".join(files.csv.columns)
    if len(set(map(os.path.dirname, paths))) > 1:
        # Folders such as depot=north become columns only below a directory that is named.
        options["format"] = detect_format(paths, files.form)
        paths = [os.path.dirname(os.path.commonprefix(paths))]
    given = {name: value for name, value in options.items() if value is not False}
    command = cli_hint("sync", topic, *paths, **given, confirm=True)
    return "If the dump is complete, " + choose_hint(
        "pass it to sync() with confirm=True and the source's options.", f"run {command}."
    )


def _advise_on_transformed_file(context: TopicContext) -> str:
    """Explain how to let the source itself load a dump, because a direct sync would skip its transform."""
    return (
        "Check that the transform keeps the dump's rows. If the deletes are right, allow them for one run with"
        f" {configure_hint(context.name, MAX_DELETE_RATIO, '1')}. An empty result also needs {EMPTY_DUMP} in"
        f" {ALLOWED_HAZARDS}."
    )


def _describe_risk(log: TopicLog, difference: Difference) -> str | None:
    deleted = difference.counts["deleted"]
    limit = log.config.share(MAX_DELETE_RATIO)
    effect = f"would delete {deleted:,} of {format_count(difference.live, 'row')}"
    if deleted and deleted == sum(difference.counts.values()):
        return None if EMPTY_DUMP in log.config.names(ALLOWED_HAZARDS) else f"the dump is empty and {effect}."
    if deleted and deleted / difference.live > limit:
        return f"the dump {effect}, more than {MAX_DELETE_RATIO}={limit:g}."
    return None
