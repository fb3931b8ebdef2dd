"""What a backfill and its undo do alike to the topic that is to replace the live one."""

from __future__ import annotations

import contextlib
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.merge import merge_all
from lakelog.api.operations.publishing import require_audit
from lakelog.api.operations.topics.side_topics import Switch
from lakelog.backfill import shared_keys
from lakelog.backfill.differences import compare_rows
from lakelog.backfill.handover import Handover, Pending
from lakelog.backfill.load_order import FEW_STEPS, LoadOrder
from lakelog.backfill.lost_input import LostInput, format_names
from lakelog.backfill.mapping_changes import MappingChanges
from lakelog.backfill.switch import change_properties, open_context
from lakelog.errors import (
    NOTHING_WRITTEN,
    InvalidRequest,
    LakelogError,
    Refused,
    edit_message,
    extend_message,
    join_sentences,
)
from lakelog.latest.erasure import erased
from lakelog.log import ledger
from lakelog.metadata.tail import LogEnd
from lakelog.model import acceptance
from lakelog.model.declarations import TopicDeclaration
from lakelog.model.hints import command_hint, name_option, spell_options
from lakelog.model.names import TableRef, quote_identifier
from lakelog.model.records import Types
from lakelog.model.results import format_warnings
from lakelog.model.results.backfills import Backfilled, RowDifferences
from lakelog.model.side_topics import name_live_topic
from lakelog.model.text import format_count
from lakelog.model.topic_properties import ACCEPTED
from lakelog.model.warning import warn
from lakelog.publishing import columns, ownership, rows
from lakelog.publishing.attempt import Previewed
from lakelog.publishing.state import find_pending, read_state
from lakelog.sources import checkouts, held
from lakelog.sources.append import append_from
from lakelog.storage import tables
from lakelog.storage.lost_executors import repeat_if_lost

if TYPE_CHECKING:
    from lakelog.sources.protocol import Source

KEEP = "keep"
DROP = "drop"
UNCHANGED = "The live topic and its published tables are unchanged."
INPUT_LOST = "SOURCE_EXPIRED"
ORDER_UNKNOWN = "ORDER_UNKNOWN"


@dataclass(frozen=True)
class BackfillOptions:
    """What the user has asked of a backfill. See `Lake.backfill`."""

    undo: bool = False
    dry_run: bool = False
    lost_rows: str | None = None
    confirm: bool = False

    def __post_init__(self) -> None:
        for name in ("undo", "dry_run", "confirm"):
            if not isinstance(value := getattr(self, name), bool):
                raise InvalidRequest(f"{name} must be True or False, got {value!r}.", effect=NOTHING_WRITTEN)
        if self.lost_rows not in (None, KEEP, DROP):
            raise InvalidRequest(
                f"{name_option('lost_rows')} must be {KEEP} or {DROP}, got {self.lost_rows!r}.", effect=NOTHING_WRITTEN
            )


class Successor(ABC):
    """One attempt to bring a topic up to date with one state of the live topic.

    Attributes:
        live: The live topic, or None if only its published tables are left.
        end: The end of its log that `prepare` has accounted for.
        previewed: What `compare` has found out for the publish, if anything.
        is_retry: The same command has made an attempt already.
    """

    def __init__(
        self,
        lake: LakeContext,
        name: str,
        declared: TopicDeclaration,
        sources: Sequence[Source],
        options: BackfillOptions,
        properties: Mapping[str, str],
    ) -> None:
        self.lake = lake
        self.name = name
        self.declared = declared
        self.options = options
        self.properties = properties
        self.live: TopicContext | None = None
        self.end: LogEnd | None = None
        self.sources = sources
        self.audited: int | None = None
        self.previewed: Previewed | None = None
        self.is_retry = False
        if lake.get_registered_uuid(name) is not None:
            lake.open_registered(name)
            self.live = open_context(lake, name)
            self.sources = checkouts.keep_identities(self.live, sources)

    def require_released(self, live: TopicContext) -> None:
        """Stop if a restore holds input, which the other topic would load without the user's decision."""
        if self.end is not None and self.end.epoch:
            held.require_released(live, self.sources)

    @abstractmethod
    def prepare(self) -> Backfilled:
        """Load, merge and audit the topic, and return what a switch to it would change."""

    @abstractmethod
    def plan_switch(self, switch_id: str) -> Switch:
        """Return the plan of the switch to the prepared topic."""

    def warn(self, text: str) -> None:
        """Issue a warning about the topic."""
        warn(text, subject=self.name)

    def spell_repeat(self, **options: object) -> str:
        """Return this command or call with further options."""
        added = spell_options(**options)
        given = {"undo": self.options.undo or None, "lost_rows": self.options.lost_rows}
        given["confirm"] = self.options.confirm or None
        call = f"the same call with {added}" if added else "the same call"
        return command_hint(call, "backfill", self.name, **{**given, **options})

    def require_confirmed(self, problem: str, *, name: str) -> None:
        """Stop at a doubt that only the user can settle, unless they have."""
        if self.options.confirm:
            self.warn(problem)
            return
        raise Refused(
            f"{self.name}: {problem}",
            effect=UNCHANGED,
            fix=f"Then, or to go ahead regardless, run {self.spell_repeat(confirm=True)}.",
            name=name,
        )

    def require_same_times(self, order: LoadOrder) -> None:
        """Stop if files that are ordered by their times would load in another order than they did."""
        if order.retimed:
            self.require_confirmed(
                f"its files are ordered by modification time, and those of {format_names(order.retimed)} now give"
                " another order than when they were loaded. Restore the files with their times, as cp -p does.",
                name=ORDER_UNKNOWN,
            )

    def require_no_turns(self, new: TopicContext, order: LoadOrder, advice: str, starts: Sequence[int] = ()) -> None:
        """Stop if sources that took turns both change a key. Only the loads from the offsets ``starts`` on count."""
        for first, second in order.list_alternating():
            if count := shared_keys.count_contested(new.log, first.identities, second.identities, starts):
                self.require_confirmed(
                    f"{first} and {second} both change {format_count(count, 'key')}, and a backfill cannot repeat the"
                    f" turns that they took. {advice}",
                    name=ORDER_UNKNOWN,
                )

    def load_in_steps(self, new: TopicContext, order: LoadOrder) -> None:
        """Append what the sources have, in the order in which the live topic got it."""
        loaded = {}
        for source in order.sources if len(order.steps) > 1 else ():
            entries = ledger.read_entries(new.log, *source.identities)
            loaded[source.identity] = {name for name, entry in entries.items() if not entry.reverted}
        early = order.list_early_loads(lambda source, name: name in loaded[source.identity])
        if len(early) > FEW_STEPS:
            self.warn(
                f"Its files did not arrive in the order of their names, so they load in {len(early) + 1:,} steps."
            )
        for sources in early:
            self.load(new, sources)
        self.load(new, self.sources)

    def load(self, new: TopicContext, sources: Sequence[Source]) -> None:
        """Append what some sources have. A hazard that was accepted for the live topic is accepted here too."""
        if self.live is not None:
            accepted = acceptance.add_ids(ACCEPTED.read(new.properties), ACCEPTED.read(self.live.properties))
            if set(accepted) != set(ACCEPTED.read(new.properties)):
                change_properties(new, {ACCEPTED: " ".join(accepted)})
        with self._explain_stop(), self._name_live_topic(new):
            results = append_from(self.lake.open_topic(new.name), sources)
        new.refresh()
        for batch in (batch for taken in results for batch in taken.batches):
            for text in format_warnings(batch.warnings):
                self.warn(self._readdress(text, new))
            if batch.quarantined:
                self.warn(f"{format_count(batch.quarantined, 'record')} went to the new topic's quarantine.")

    def merge(self, new: TopicContext) -> None:
        """Merge all that the topic has."""
        with self._explain_stop():
            merge_all(new)

    def audit(self, new: TopicContext) -> None:
        """Validate the merged rows with the topic's table suite, if it has one."""
        with self._explain_stop():
            self.audited = require_audit(new)

    def _readdress(self, text: str, new: TopicContext) -> str:
        """Name the live topic, which passes on what the user accepts or configures, if there is one."""
        return text if self.live is None else name_live_topic(text, new.name)

    @contextlib.contextmanager
    def _name_live_topic(self, new: TopicContext) -> Iterator[None]:
        try:
            yield
        except LakelogError as error:
            edit_message(error, lambda text: self._readdress(text, new))
            if hazards := error.details.get("hazards"):
                error.details = {**error.details, "hazards": [self._readdress(text, new) for text in hazards]}
            raise

    @contextlib.contextmanager
    def _explain_stop(self) -> Iterator[None]:
        try:
            yield
        except LakelogError as error:
            extend_message(error, after=f"{UNCHANGED} Afterwards, {self.spell_repeat()} continues.")
            raise

    def hand_over_latest(
        self, handover: Handover, new: TopicContext, lost: LostInput, changes: MappingChanges
    ) -> tuple[int, int]:
        """Copy the lost rows that the merged topic lacks, or stop. Return how many were kept and dropped."""
        choice = self.options.lost_rows
        is_same = not changes.reasons
        pending = handover.find_pending(has_same_mapping=is_same, compares_values=is_same or choice == KEEP)
        if choice == DROP or not pending.total:
            return 0, pending.total
        obstacle = None
        if lost.is_mirror:
            obstacle = "A mirror takes only Kafka's records, so they cannot be kept."
        elif pending.problem:
            obstacle = f"Some do not fit the new types, so they cannot be kept: {pending.problem}."
        if obstacle or (changes.reasons and choice != KEEP):
            raise self._build_lost_rows_error(pending, lost, changes, obstacle)
        kept = handover.copy_latest(pending)
        self.merge(new)
        return kept, 0

    def _build_lost_rows_error(
        self, pending: Pending, lost: LostInput, changes: MappingChanges, obstacle: str | None
    ) -> Refused:
        counts = []
        if pending.live:
            counts.append(format_count(pending.live, "row"))
        if pending.deletes:
            counts.append(format_count(pending.deletes, "delete"))
        problem = f"no source can deliver {'' if pending.is_exact else 'up to '}{' and '.join(counts)} again."
        reason = obstacle or f"If they were kept, they would bypass a change: {'; '.join(changes.reasons)}."
        restore = "If you have their input, add it to a source"
        if lost.files:
            restore = f"To load them again, put back {format_names(lost.files)}"
        ways = [f"{restore}, and run {self.spell_repeat()}."]
        if obstacle is None:
            ways.append(f"To keep them as they are, run {self.spell_repeat(lost_rows=KEEP)}.")
        ways.append(f"To drop them, run {self.spell_repeat(lost_rows=DROP)}.")
        return Refused(
            f"{self.name}: {problem} {reason}",
            effect=UNCHANGED,
            fix=join_sentences(*ways),
            name=INPUT_LOST,
            rows=pending.live,
            deletes=pending.deletes,
            files=lost.files,
        )

    def compare(self, new: TopicContext, orphan: TableRef | None = None) -> RowDifferences:
        """Compare the merged topic with the published table or, if there is none, with the live topic's rows."""
        erasures = erased.read_erasures(new.spark, new.root, new.uuid)
        pending = find_pending(new.log, None)
        assert pending is not None
        after = rows.read_live(new.log, pending.cursor.version, erasures)
        keys = _list_key_names(new.types)
        before = after.limit(0) if orphan is None else tables.read(new.spark, orphan)
        state = None
        if self.live is not None:
            log = self.live.log
            keys += _list_key_names(log.types)
            if (table := ownership.find_owned(log)) is None:
                before = rows.read_live(log, None, erased.read_erasures(log.spark, log.root, log.uuid))
            else:
                # The table's own columns stay as they are.
                written = set(map(str.lower, columns.build_schema(columns.select_types(log)).names))
                state = read_state(log, table)
                before = tables.read(new.spark, table)
                before = before.select(*[quote_identifier(name) for name in before.columns if name.lower() in written])
        with tables.translate_errors(self.name):
            found = repeat_if_lost(self.name, lambda is_repeat: compare_rows(before, after, keys))
        if self.live is not None and state is not None and state.cursor is not None:
            if (state.cursor.uuid, self.live.types.key) == (self.live.uuid, new.types.key):
                self.previewed = Previewed(state.version, state.cursor, pending.cursor, erasures, found.hashes)
        return found.differences


def _list_key_names(types: Types) -> list[str]:
    return [name for name, side, _ in columns.list_columns(types) if side == "key"]
