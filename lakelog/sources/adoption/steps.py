"""Prepare the first load of an adopted topic's sources.

Events that the old job has applied must not change an adopted row, and all others must load. For each source, the
steps are: keep the columns that the source lacks, find the job's position, append the deletes and versions of the
applied events, and record the position in the ledger. After an interruption, all steps are repeated.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.api.operations.appending.append import append_prepared, read_current_rows
from lakelog.api.operations.appending.checklist import COPIED_ROW_CHECKS
from lakelog.api.operations.topics.configuration import configure_topic
from lakelog.checks import adopted_keys
from lakelog.checks.column_defaults import read_defaults
from lakelog.errors import Damaged, GateFailed, InvalidRequest, NotFound, Refused
from lakelog.ingest.inputs.mapping import translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.latest.erasure import erased_keys
from lakelog.log.append import AppendOptions
from lakelog.metadata.adoption import Takeover
from lakelog.metadata.ignored_columns import IgnoredColumns
from lakelog.metadata.tail import read_log_end
from lakelog.model.acceptance import Binding
from lakelog.model.config import INSERT_ONLY_COLUMNS, KEPT_COLUMNS
from lakelog.model.hazards import Hazard, apply_policy
from lakelog.model.hints import (
    configure_hint,
    locate_source_option,
    name_invocation,
    name_option,
    spell_option,
    spell_source_option,
)
from lakelog.model.input_settings import DIFFERS_FROM_TABLE
from lakelog.model.names import format_json_key
from lakelog.model.results.previews import ColumnDifferences
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint, format_count
from lakelog.model.warning import warn
from lakelog.publishing.adoption import is_on_trial
from lakelog.sources.adoption import applied_events
from lakelog.sources.adoption.code_changes import record_code
from lakelog.sources.adoption.events import SourceEvents
from lakelog.sources.adoption.position import UnknownPosition, find_position
from lakelog.sources.protocol import Source
from lakelog.sources.replay import Position, Replay
from lakelog.sources.volatile import propose_columns, store_columns
from lakelog.storage import own_session, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from lakelog.api.binding.context import TopicContext

POSITION_UNKNOWN = "POSITION_UNKNOWN"
NOTHING_LOADED = "Nothing was loaded, and the table is unchanged."


@own_session.open_scope()
def take_over(
    topic: TopicContext, sources: Sequence[Source], *, as_options: bool = False, is_accepted: bool = False
) -> list[str]:
    """Move the sources of an adopted topic to the old job's position, unless that is done. Return warnings.

    A restore can take a position out of the ledger again, so the sources are checked once in each epoch.

    Args:
        as_options: Ask for a position as an option of ``adopt``, and not as a setting of the source.
        is_accepted: Only warn if the applied input gives other rows than the table has. A trial always does.

    Raises:
        Refused: A source states no position, and the rows do not tell it (POSITION_UNKNOWN).
        GateFailed: The applied input gives other rows (SOURCE_DIFFERS). In a run, that is a hazard instead.

    Cost: the first call reads each source up to four times, and joins its keys with the latest table.
    """
    record_code(topic, sources)
    state = Takeover.parse(topic.properties)
    if state is None or (not state.unsampled and state.has_positions(read_log_end(topic.log).epoch)):
        return []
    with own_session.run_operation(topic.log.spark):
        epoch = topic.prepare_write().epoch
        state = Takeover.parse(topic.properties) or state
        identities = state.sources or [source.identity for source in sources]
        unsampled = set(state.unsampled if state.sources else identities)
        is_accepted = is_accepted or is_on_trial(topic.log, topic.properties)
        notes: list[str] = []
        differences = list(state.differences)
        for source in (source for source in sources if source.identity in identities):
            replay = source.open_replay(topic)
            if replay is None:
                unsampled.discard(source.identity)
                continue
            steps = _Steps(topic, source, replay, as_options=as_options, is_accepted=is_accepted)
            with translate_mapping_errors(source.mapping), tables.translate_errors(topic.name):
                with tables.translate_input_errors():
                    lacking = steps.find_lacking_columns() if source.identity in unsampled else []
                steps.keep_columns(lacking or [], required=state.required)
                if not state.has_positions(epoch) and replay.has_events and not replay.is_started:
                    steps.ignore_volatile_columns(sources)
                    steps.skip_applied_events()
                elif not replay.has_events and (as_options or not state.sources):
                    steps.ignore_volatile_columns(sources)
                    steps.check_mapping(replay.end)
            if lacking is not None:
                unsampled.discard(source.identity)
            notes += steps.notes
            differences += steps.differences
        after = replace(state, epoch=epoch, sources=identities, unsampled=sorted(unsampled))
        after = replace(after, differences=list(dict.fromkeys(differences)))
        if after != state:
            after.store(topic.log)
            topic.refresh()
        # An earlier attempt may have set the columns, and then stopped to ask for the position.
        kept = topic.config.names(KEPT_COLUMNS)
        if kept and (not state.sources or after.unsampled != state.unsampled):
            notes.append(_describe_kept_columns(kept))
        return notes


def _describe_kept_columns(names: Sequence[str]) -> str:
    return (
        f"The source lacks {', '.join(names)}, so existing rows keep their values ({KEPT_COLUMNS}), and new rows get"
        f" the table's default or NULL. {_advise_filling(names[0])} A kept time of the last update no longer shows"
        " which rows change."
    )


def _advise_filling(name: str) -> str:
    return (
        f"To fill such a column, compute it in the source's select, as in '*, current_timestamp() AS {name}'. If only"
        f" an insert is to set it, also list it in {INSERT_ONLY_COLUMNS}."
    )


class _Steps:
    """The steps for one source. ``notes`` collects their warnings, and ``differences`` those of `check_mapping`."""

    def __init__(
        self, topic: TopicContext, source: Source, replay: Replay, *, as_options: bool, is_accepted: bool
    ) -> None:
        self.topic = topic
        self.context = topic
        self.source = source
        self.replay = replay
        self.as_options = as_options
        self.events = SourceEvents(self.context, source, replay)
        self.is_accepted = is_accepted
        self.notes: list[str] = []
        self.differences: list[str] = []

    def _read_rows(self) -> DataFrame:
        return read_current_rows(self.context, self.context.log, self.context.prepare_write())

    def find_lacking_columns(self) -> list[str] | None:
        """See `SourceEvents.find_lacking_columns`."""
        return self.events.find_lacking_columns(self._read_rows())

    def keep_columns(self, names: Sequence[str], *, required: Sequence[str]) -> None:
        """Add columns to ``keep.columns``. Raise `InvalidRequest` if the table would then reject every new key."""
        if missing := [name for name in names if name in required]:
            raise InvalidRequest(
                f"{self.topic.name}: {self.source} lacks {', '.join(missing)}, which is NOT NULL in the adopted table,"
                " so no new key could be published.",
                effect=NOTHING_LOADED,
                fix=f"{_advise_filling(missing[0])} If no key is ever new, list it in {KEPT_COLUMNS}.",
                columns=missing,
            )
        if not names:
            return
        kept = ",".join([*self.topic.config.names(KEPT_COLUMNS), *names])
        if not self.is_accepted and (filled := self._select_filled(names)):
            self._stop_at_unfilled(filled, kept)
        configure_topic(self.topic, {KEPT_COLUMNS: kept})

    def _select_filled(self, names: Sequence[str]) -> list[str]:
        """Select the columns without a default in which every row has a value, so that the old job must set them."""
        defaults = read_defaults(self.context.log, names)
        live = self._read_rows().filter("NOT tombstone")
        (flags,) = live.agg(*[F.every(F.col("value")[name].isNotNull()) for name in names]).collect()
        return [name for name, is_filled in zip(names, flags, strict=True) if is_filled and name not in defaults]

    def _stop_at_unfilled(self, names: Sequence[str], kept: str) -> None:
        problem = (
            f"{self.source} lacks {', '.join(names)}, for which every row of the adopted table has a value. New rows"
            " would have NULL there."
        )
        if self.as_options:
            raise GateFailed(
                f"{self.topic.name}: {problem}",
                effect=NOTHING_LOADED,
                fix=f"{_advise_filling(names[0])} If NULL is right, add {spell_option('accept_differences')} to"
                f" {name_invocation()}.",
                name="SOURCE_DIFFERS",
                columns=list(names),
            )
        declaration = configure_hint(self.topic.name, KEPT_COLUMNS, kept)
        hazard = Hazard(
            problem,
            kind=DIFFERS_FROM_TABLE,
            fix=f"{_advise_filling(names[0])} If NULL is right, run {declaration}.",
            binding=Binding(f"{self.context.uuid} {self.source.identity} {kept}"),
            always_stops=True,
            columns=names,
        )
        apply_policy(self.context.log, {hazard: 0})

    def ignore_volatile_columns(self, sources: Sequence[Source]) -> None:
        """Put the columns that would differ from every adopted row on the topic's list, unless that is done."""
        ignored = IgnoredColumns.parse(self.context.properties)
        if not ignored.is_proposed:
            replays = {self.source.identity: self.replay}
            store_columns(self.topic, propose_columns(self.topic, sources, ignored, replays))

    def skip_applied_events(self) -> None:
        """Find the position, learn from the events before it, and record it."""
        try:
            position = self.replay.stated or find_position(self.events, self._read_rows())
        except UnknownPosition as error:
            raise self._ask_for_position(str(error)) from error.__cause__
        if self.replay.stated is None and position != self.replay.end:
            self._note_uncertain(position)
        # A trial needs this too, because its comparison only tests the input that arrives later.
        # Without versions, a search has only ended because each key's last event equals its row.
        has_versions = applied_events.has_versions(self.context.log, self.events.volatile)
        if has_versions or self.replay.stated is not None:
            self.check_mapping(position)
        if has_versions:
            if (applied := self._read_applied(position)) is not None:
                self._append_baseline(applied)
            elif applied_events.list_source_only_columns(self.context.log):
                self._note_unversioned(self._read_rows().filter("NOT tombstone AND version IS NULL").count())
        self.replay.skip_to(position)

    def check_mapping(self, position: Position) -> None:
        """Stop if the applied events, or the newest dump, do not give the rows that the old job has made of them."""
        found = self._compare_columns(position)
        difference = None if found is None else self._describe_difference(found)
        if found is None or difference is None:
            return
        subject = f"the result of {self.source.transform}" if self.source.transform else str(self.source)
        opening = f"For the input that the old job has applied, {subject} {difference} Unless"
        if not self.replay.has_events:
            opening = f"For the newest dump, {subject} {difference} Unless the old job has yet to apply that dump,"
        problem = (
            f"{opening} those rows were edited, or a lookup table has changed, the function or an option differs from"
            " the job, and each run would write rows that the job would not."
        )
        if not self.is_accepted:
            self._stop(problem, found)
        self.differences.append(problem)
        self.notes.append(problem)
        if self.as_options:
            # A script may never show the notes.
            warn(problem, subject=self.topic.name)

    def _describe_difference(self, found: ColumnDifferences) -> str | None:
        if not found.found and not self.replay.has_events and self._read_rows().filter("NOT tombstone").isEmpty():
            return None
        has_function = self.source.transform or self.source.mapping.computed
        if not self.replay.has_events and not (has_function and self.as_options):
            # Differences in only some rows are the changes of a dump that has arrived since the old job stopped.
            columns = {name: count for name, count in found.columns.items() if 2 * count > found.compared}
            return replace(found, columns=columns).describe()
        # With versions, the baseline reports the keys that the table lacks.
        has_baseline = self.replay.has_events and applied_events.has_versions(self.context.log, self.events.volatile)
        if found.describe() is None and not has_baseline and found.found < found.keys:
            return f"has {format_count(found.keys - found.found, 'key')} that the table lacks."
        return found.describe()

    def _stop(self, problem: str, found: ColumnDifferences) -> None:
        if self.as_options:
            raise GateFailed(
                f"{self.topic.name}: {problem}",
                effect=NOTHING_LOADED,
                fix=f"Correct the cause, and repeat {name_invocation()}. If lakelog's rows are the right ones, add"
                f" {spell_option('accept_differences')}.",
                name="SOURCE_DIFFERS",
                columns=found.columns,
            )
        binding = Binding(f"{self.context.uuid} {self.source.identity}")
        hazard = Hazard(problem, kind=DIFFERS_FROM_TABLE, binding=binding, always_stops=True)
        apply_policy(self.context.log, {hazard: 0})

    def _read_applied(self, position: Position) -> DataFrame | None:
        try:
            with tables.translate_errors(str(self.source)):
                return self.events.read(position)
        except (NotFound, Damaged):
            self.notes.append(
                f"The applied events of {self.source} can no longer be read, so a late event can insert a key that was"
                " deleted before the adoption."
            )
            return None

    def _append_baseline(self, applied: DataFrame) -> None:
        context = self.context
        end = context.prepare_write()
        log = context.log
        usable = applied.filter("is_valid AND version IS NOT NULL")
        versions, keys = usable.selectExpr("count(DISTINCT version)", "count(DISTINCT key, version)").collect()[0]
        if not versions and not applied.filter("NOT (is_valid AND tombstone)").isEmpty():
            raise InvalidRequest(
                f"{log.name}: no applied event of {self.source} is a valid record with a value for"
                f" {', '.join(log.rule.columns)}.",
                effect=NOTHING_LOADED,
                fix="Correct the source's format or select, so that its columns have the topic's names and types.",
            )
        if (is_erased := erased_keys.select_is_erased(log, end, context.properties)) is not None:
            applied = applied.filter(~F.coalesce(is_erased, F.lit(False)))
        baseline = applied_events.build_baseline(log, applied, read_current_rows(context, log, end))
        if baseline.size:
            # The rows are the table's own, so they pass no quality rule and need no completion.
            options = AppendOptions(as_of=end)
            append_prepared(context, baseline.records, FileOptions(), options, checks=COPIED_ROW_CHECKS)
        if versions < keys:
            adopted_keys.forget_revision_counter(log, events=keys)
        self._note_unversioned(baseline.unversioned)
        if baseline.contradicted:
            # A run stores its warnings, where a key would outlast its erasure.
            example = f" One of them is {format_json_key(baseline.example or '')}." if self.as_options else ""
            self.notes.append(
                f"For {format_count(baseline.contradicted, 'key')}, the table does not reflect the newest event that"
                f" the old job has read from {self.source}. Such a key stays as it is until its next change." + example
            )

    def _note_uncertain(self, position: Position) -> None:
        found = self._spell_position(position)
        self.notes.append(
            f"The table does not show the newest events of {self.source}, so they load, as with `{found}`. It is"
            " uncertain whether the old job has read them. If it has, it skipped them or their rows were edited"
            " afterwards, and loading them changes those rows."
        )

    def _spell_position(self, position: Position) -> str:
        spell = _spell_adopt_option if self.as_options else spell_source_option
        return spell(self.replay.OPTION, self.replay.to_option(position))

    def _note_unversioned(self, count: int) -> None:
        if count:
            self.notes.append(
                f"{self.source} no longer has an event for {format_count(count, 'adopted row')}, whose"
                f" {', '.join(self.context.rule.columns)} is therefore unknown. The next event of such a key replaces"
                " its row, even if that event is late."
            )

    def _ask_for_position(self, reason: str) -> Refused:
        replay = self.replay
        option = replay.OPTION
        request = f"Set {locate_source_option(option)} to"
        if self.as_options:
            request = f"Repeat {name_invocation()}, and give in {name_option(option)}"
        found = self._compare_columns(replay.end)
        finding = ""
        if found is not None and (difference := found.describe()):
            transform = self.source.transform
            finding = f" The result of {transform} {difference}" if transform else f" The source {difference}"
            suspect = "the function" if transform else f"the key and {name_option('select')}"
            request = (
                f"First check {suspect} against the old job, because a mistake there would change those rows. If you"
                f" find none: {request}"
            )
        return Refused(
            f"{self.topic.name}: cannot tell which events of {self.source} the old job has applied to the adopted"
            f" table, because {reason}.{finding}",
            effect=NOTHING_LOADED,
            fix=f"{request} {replay.MEANING}: `{self._spell_position(replay.end)}` if it has applied everything, or"
            f" `{self._spell_position(replay.start)}` if it has applied nothing.",
            name=POSITION_UNKNOWN,
            source=str(self.source),
            option=option,
            value=replay.to_option(replay.end),
            columns=found.columns if found else {},
        )

    def _compare_columns(self, before: Position) -> ColumnDifferences | None:
        try:
            with tables.translate_errors(str(self.source)):
                return self.events.compare_columns(before, self._read_rows())
        except (NotFound, Damaged):
            return None


def _spell_adopt_option(name: str, value: object) -> str:
    text = ",".join(f"{index}={offset}" for index, offset in value.items()) if isinstance(value, dict) else value
    return choose_hint(spell_option(name, value), spell_option(name, text))
