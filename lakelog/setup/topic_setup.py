"""The steps that ``lakelog init`` and `Lake.init` share: sample the source and settle the choices."""

from __future__ import annotations

import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.ingest.options import ValueFormats
from lakelog.model import soft_deletes
from lakelog.model.config import ALL_VECTORS, AUTO_VECTORS, HISTORY_COLUMNS
from lakelog.model.hints import name_invocation, name_option, replace_hint, spell_option, spell_options
from lakelog.model.mapping import find_references
from lakelog.model.records import format_ddl
from lakelog.model.toml_tables import flatten_table
from lakelog.model.transform import INPUT_TYPES
from lakelog.model.widening import build_struct
from lakelog.setup import guesses, history_setup, init, source_flag
from lakelog.setup.init import NONE, Choices
from lakelog.setup.map_columns import propose_maps
from lakelog.setup.mapped_sample import map_sample
from lakelog.setup.sample_checks import describe_missing_key
from lakelog.setup.sample_outcome import describe_outcome
from lakelog.setup.transformed_sample import transform_sample
from lakelog.setup.value_formats import select_formats, settle_formats
from lakelog.sources.configured import parse_source
from lakelog.sources.sample import Additions, Chosen, Proposal, Sample, Sampler
from lakelog.storage import frames

if TYPE_CHECKING:
    from pyspark.sql import SparkSession
    from pyspark.sql.types import DataType

    from lakelog.ingest.messages.kafka import DerivedTopic
    from lakelog.publishing.adoption import ExistingTable
    from lakelog.sources.protocol import Source


@dataclass(frozen=True)
class SetupRequest:
    """What the user asked ``init`` for.

    Attributes:
        source_table: The source's settings, from `describe_source`.
        folder: The base of the relative paths in them.
        types: The columns whose types replace the inferred ones, as DDL.
        accept: Accept the proposals for the open choices.
        start_over: Delete the topic if it exists.
        deletion_vectors: Use deletion vectors in the latest and the published table.
        settings: Topic settings, which replace those that ``init`` would choose.
        loses_history: Start over even if a history table loses periods.
        history: Add the settings that keep and publish the history.
        earlier_settings: The settings that the topic has already, if it exists.
        keeps_formats: The topic exists, so no date or number format is added to its source.
        keeps_arrival: It exists without an ordering column, so none is proposed.
        in_catalog: The lake is a catalog schema, where the topic gets views.
        adopted: The table that the topic adopts, whose types replace the sampled types.
        after: The topics to load first, as the user has named them. None leaves that to a proposal.
        infers_flag_type: The flag of deleted rows has no type yet, and takes that of the source's column. None until
            the earlier settings have been read.
    """

    topic: str
    source_table: Mapping[str, Any]
    folder: Path
    choices: Choices
    types: str | None
    accept: bool
    start_over: bool
    dry_run: bool
    deletion_vectors: bool
    settings: Mapping[str, Any] = field(default_factory=dict)
    loses_history: bool = False
    history: bool = False
    earlier_settings: Mapping[str, Any] = field(default_factory=dict)
    keeps_formats: bool = False
    keeps_arrival: bool = False
    in_catalog: bool = False
    adopted: ExistingTable | None = None
    after: Sequence[str] | None = None
    infers_flag_type: bool | None = None

    @property
    def source(self) -> Source:
        """The source. Raises `InvalidConfig` if one of its settings is invalid."""
        sync = {} if self.choices.sync is None else {"sync": self.choices.sync}
        return parse_source({**self.source_table, **sync}, "init", self.folder)

    def override(self, settled: Mapping[str, Any]) -> dict[str, Any]:
        """Return the settings of a source that an earlier setup has settled, with the options that are given now."""
        source = {**settled, **self.source_table}
        if isinstance(settled.get("decode"), Mapping):
            source["decode"] = {**settled["decode"], **source["decode"]}
        if INPUT_TYPES in settled and isinstance(source[INPUT_TYPES], Mapping):
            source[INPUT_TYPES] = {**settled[INPUT_TYPES], **source[INPUT_TYPES]}
        if not source.get("decode"):
            source.pop("decode", None)
        if self.choices.sync is not None:
            source["sync"] = self.choices.sync
        if self.choices.delete_when in (NONE, ""):
            source.pop("delete_when", None)
        elif self.choices.delete_when is not None:
            source["delete_when"] = self.choices.delete_when
        return source


class Dialog(ABC):
    """How ``init`` talks to its user. By default, it asks nothing."""

    @abstractmethod
    def inform(self, text: str) -> None:
        """Show a choice that was made for the user."""

    def report(self, text: str) -> None:
        """Show a fact that needs no attention."""
        logging.getLogger("lakelog").info(text)

    @abstractmethod
    def warn(self, text: str) -> None:
        """Show a doubt about the source."""

    @abstractmethod
    def confirm_deletion(self, text: str) -> None:
        """Announce what will be deleted, and raise an error if the user declines."""

    def ask(
        self, request: SetupRequest, sample: Sample, proposals: Mapping[str, Any], doubts: Mapping[str, guesses.Doubt]
    ) -> Choices | None:
        """Let the user settle the open choices, or return None if nobody can answer."""
        return None

    def offer(self, text: str) -> bool | None:
        """Return whether the user accepts a proposal, or None if nobody can answer."""
        return None

    def choose(self, text: str, choices: Sequence[str], *, default: int | None) -> int | None:
        """Return the index of the user's choice, or None if nobody can answer."""
        return None

    def show_progress(self, text: str) -> AbstractContextManager[object]:
        """Show that a slow step is running."""
        return nullcontext()


def derive_section(
    request: SetupRequest,
    dialog: Dialog,
    start_spark: Callable[[], SparkSession],
    defaults: Mapping[str, Any],
    on_transformed: Callable[[Sample], None] = lambda sample: None,
    on_guessed_key: Callable[[Sequence[str]], None] = lambda columns: None,
) -> dict[str, Any]:
    """Sample the source, and return the topic's section of lakelog.toml without the settings in ``defaults``.

    ``on_transformed`` is called with the result of the source's transform, if it has one. ``on_guessed_key`` is called
    with a key that nobody has confirmed, unless the user has said that the last row of a key wins.

    Raises:
        InvalidRequest: The source cannot be sampled, a choice does not fit it, or a proposal was not accepted.
    """

    def open_sampler(request: SetupRequest) -> Sampler[Any]:
        return request.source.create_sampler(request.topic, start_spark)

    keys = _list_input_keys(request)
    settled = {*request.source_table, *(init.TEXT_OPTIONS if request.keeps_formats else ())}
    while proposal := open_sampler(request).propose_reading(keys, settled):
        request = _propose_option(request, dialog, proposal)
        settled.add(proposal.name)
    source = request.source
    sampler = open_sampler(request)
    with dialog.show_progress(f"reading {source}") if sampler.NEEDS_SPARK else nullcontext():
        sample = sampler.read(keys, _list_named_columns(request))
    if source.transform is not None:
        sample, added, notes = transform_sample(sampler, sample, source.transform, request.adopted)
        for note in notes:
            dialog.inform(note)
        on_transformed(sample)
        request = replace(request, source_table={**request.source_table, **added})

    may_select = request.adopted is None and not source.mapping.select
    if may_select and isinstance(sample, Sample) and (proposal := guesses.propose_select(sample)):
        request = _propose_option(request, dialog, proposal)
        source = request.source

    def shape(sample: Sample | DerivedTopic) -> Sample | DerivedTopic:
        mapped = map_sample(start_spark, sample, source.mapping)
        if request.types:
            mapped = init.declare_types(start_spark(), mapped, request.types)
        if request.adopted is not None and isinstance(mapped, Sample):
            return init.impose_types(mapped, request.adopted.topic_columns, init.split_names(request.choices.order_by))
        return mapped

    unmapped = sample
    sample = shape(unmapped)
    has_guesses = False
    is_key_guessed = False
    needs_spark = sampler.NEEDS_SPARK or not request.dry_run
    if isinstance(sample, Sample) and isinstance(unmapped, Sample):
        formats = settle_formats(sample, request.source_table, dialog, keys=keys, may_add=not request.keeps_formats)
        is_unaccepted = formats.proposed and not (request.accept or request.dry_run)
        if is_unaccepted and not _guess(request, sample, unmapped).proposed:
            # A command that has made every other choice is not stopped.
            formats = settle_formats(sample, request.source_table, dialog, keys=keys, may_add=False)
        if formats.stop is not None and not request.keeps_formats:
            raise formats.stop
        unmapped = formats.apply(unmapped, request.source_table)
        request = replace(request, source_table=formats.source)
        sample = _settle_maps(dialog, cast(Sample, shape(unmapped)))
        choices, accepted = _settle_choices(request, dialog, open_sampler(request), sample, unmapped, formats.proposed)
        has_guesses = bool(accepted)
        is_key_guessed = "key_columns" in accepted
        request = replace(request, choices=choices)
        if proposal := open_sampler(request).propose_loading(init.split_names(choices.key_columns)):
            request = _propose_option(request, dialog, proposal, may_stop=False)
        needs_spark |= init.has_unknown_names(sample, choices.delete_when, request.source_table.get("where"))
    spark = start_spark() if needs_spark else None
    chosen = init.resolve_choices(sample, request.choices, request.source_table)
    adopted_table = request.adopted.table if request.adopted else None
    chosen = replace(chosen, adopted_table=adopted_table, is_key_guessed=is_key_guessed)
    if is_key_guessed and request.choices.order_by != init.NONE:
        on_guessed_key(chosen.keys)

    def declare() -> Additions:
        additions = open_sampler(replace(request, source_table=chosen.source_table)).declare(sample, chosen)
        for note in additions.notes:
            dialog.inform(note)
        return additions

    # A replacement keeps the flag that the command does not repeat.
    kept = {name: value for name, value in request.earlier_settings.items() if name == soft_deletes.SETTING}
    given = {**defaults, **kept, **request.settings}
    section, warnings = init.build_section(spark, sample, chosen, declare, given, in_catalog=request.in_catalog)
    flag = soft_deletes.Flag.parse(given.get(soft_deletes.SETTING, ""))
    if flag is not None and flag.is_read_by(chosen.source_table.get("delete_when")) and request.adopted is None:
        of_flag = _settle_flag(request, flag, chosen, (sample, unmapped), start_spark, defaults)
        request = replace(request, settings={**request.settings, **of_flag})
    if isinstance(sample, Sample) and isinstance(unmapped, Sample):
        markers = guesses.list_markers(request.topic, unmapped, source.mapping)
        value_formats = ValueFormats(**select_formats(request.source_table))
        if outcome := describe_outcome(sample, unmapped, chosen, markers, value_formats):
            show = dialog.inform if has_guesses else dialog.report
            show(outcome)
    for warning in warnings:
        dialog.warn(warning)
    if request.deletion_vectors:
        others = {name: value for name, value in section.get("settings", {}).items() if name != AUTO_VECTORS}
        section["settings"] = {**others, **ALL_VECTORS}
    may_untrack = request.history or not request.keeps_formats
    if may_untrack and history_setup.needs_tracked_columns(
        {**defaults, **request.earlier_settings, **request.settings}
    ):
        section["settings"] = {**section.get("settings", {}), **_untrack_clocks(request, dialog, sample, unmapped)}
    if request.settings:
        section["settings"] = {**section.get("settings", {}), **request.settings}
    declared = open_sampler(replace(request, source_table=section["sources"][0]))
    for warning in declared.rehearse(sample, {**section, "settings": {**defaults, **section.get("settings", {})}}):
        dialog.warn(warning)
    return section


def _settle_flag(
    request: SetupRequest,
    flag: soft_deletes.Flag,
    chosen: Chosen,
    samples: tuple[Sample | DerivedTopic, Sample | DerivedTopic],
    start_spark: Callable[[], SparkSession],
    defaults: Mapping[str, Any],
) -> dict[str, str]:
    """Return the settings for a flag that the source sets itself, given its ``samples`` after and before ``select``."""
    mapped, unmapped = samples
    if isinstance(mapped, Sample) and isinstance(unmapped, Sample):
        sample = mapped if source_flag.find_column(flag, mapped.schema) else unmapped
        column = source_flag.find_column(flag, sample.schema)
        is_stored = column is not None and column.name in chosen.order
    else:
        assert not isinstance(mapped, Sample)
        sample = None
        value = frames.parse_type(start_spark(), mapped.value, what="value")
        column = source_flag.find_column(flag, build_struct(flatten_type("value", value)))
        # The decoder of change messages needs the column's type.
        is_stored = column is not None
    settings = {}
    if request.infers_flag_type:
        settings[soft_deletes.SETTING] = str(source_flag.infer_type(flag, column, sample))
    if column is not None and is_stored:
        settings |= source_flag.exclude_column(
            column.name, {**defaults, **request.earlier_settings, **request.settings}
        )
    return settings


def _untrack_clocks(
    request: SetupRequest, dialog: Dialog, sample: Sample | DerivedTopic, unmapped: Sample | DerivedTopic
) -> dict[str, str]:
    """Return the setting that keeps a column from the clock from starting a period with every load."""
    names = request.source.mapping.trace_volatile(unmapped.find_volatile() if isinstance(unmapped, Sample) else ())
    if isinstance(sample, Sample):
        names += history_setup.list_delivery_times(sample, is_dump=bool(request.choices.sync))
    stored = None if request.adopted is None else request.adopted.topic_columns.names
    settings = history_setup.leave_untracked(names, init.split_names(request.choices.key_columns), stored)
    for name, value in settings.items():
        dialog.inform(
            f"Using {name}={value}, because a column that has the time of the load or export, or is random, would start"
            f" a period for every row in each load. To track all columns, set {name} to *."
        )
    return settings


def recall_section(request: SetupRequest, existing: Mapping[str, Any]) -> SetupRequest:
    """Give a repeated ``init`` the formats, parts and ordering of the topic's section, whatever the files show."""
    source = next(iter(existing.get("sources", ())), None)
    settled = {}
    if isinstance(source, Mapping) and "directory" in request.source_table:
        settled = select_formats(source) | {name: source[name] for name in init.TEXT_OPTIONS if name in source}
        if request.choices.sync and init.PARTS_BY_DATE in source:
            settled[init.PARTS_BY_DATE] = source[init.PARTS_BY_DATE]
    source_table = {**settled, **request.source_table}
    return replace(request, source_table=source_table, keeps_formats=True, keeps_arrival="order_by" not in existing)


def adjust_section(existing: Mapping[str, Any], derived: Mapping[str, Any], request: SetupRequest) -> dict[str, Any]:
    """Return a topic's section with the settings and the `init.ADJUSTABLE` options of a repeated ``init``."""
    (source,) = existing["sources"]
    proposed = {
        name: value
        for name, value in derived["sources"][0].items()
        if name == init.PARTS_BY_DATE and name not in source
    }
    given = {name: value for name, value in request.source_table.items() if name in init.ADJUSTABLE}
    if INPUT_TYPES in request.source_table:
        given[INPUT_TYPES] = request.override(source)[INPUT_TYPES]
    section = {**existing, "sources": [{**source, **proposed, **given}]}
    if request.settings:
        untracked = {name: value for name, value in derived.get("settings", {}).items() if name == HISTORY_COLUMNS}
        section["settings"] = {**dict(flatten_table(existing.get("settings", {}))), **untracked, **request.settings}
    return section


def _list_input_keys(request: SetupRequest) -> list[str]:
    """List the key columns under the names that they have before ``select``."""
    return list(request.source.mapping.trace_columns(dict.fromkeys(init.split_names(request.choices.key_columns))))


def _list_named_columns(request: SetupRequest) -> list[str]:
    """List the words in the options, other than the key's, that may be names of columns."""
    paths = find_references(request.choices.delete_when, *request.source.mapping.expressions, request.types)
    return [*init.split_names(request.choices.order_by), *(path[0] for path in paths)]


def format_columns(sample: Sample) -> str:
    """Format the names and types of a sample's columns."""
    return ", ".join(f"{column.name} {column.dataType.simpleString().upper()}" for column in sample.schema)


def _settle_maps(dialog: Dialog, sample: Sample) -> Sample:
    """Use a MAP for objects whose names are data, unless the user declines. Like any type, it needs no acceptance."""

    def accept(reason: str, data_type: DataType) -> bool:
        answer = dialog.offer(f"{reason} Use {format_ddl(data_type)}?")
        if answer is None:
            dialog.inform(
                f"{reason} Using {format_ddl(data_type)}. To choose another type, use {name_option('types')}."
            )
        return answer is not False

    return replace(sample, schema=propose_maps(sample, accept))


def _propose_option(
    request: SetupRequest, dialog: Dialog, proposal: Proposal, *, may_stop: bool = True
) -> SetupRequest:
    """Add a setting to the source if the user accepts it. If nobody decides, raise `InvalidRequest` or warn."""
    option = spell_option(proposal.name, proposal.value)
    reason = proposal.reason
    alternative = proposal.alternative
    answer = dialog.offer(f"{reason} Use {option}?")
    if answer is False:
        declined = {} if proposal.declined is None else {proposal.name: proposal.declined}
        return replace(request, source_table={**request.source_table, **declined})
    if answer is None:
        if not (proposal.is_proven and (request.accept or request.dry_run)):
            accepting = f", or {spell_option('yes')} to accept it" if proposal.is_proven else ""
            fix = f"Add {option} to {name_invocation()}{accepting}. {alternative}"
            if may_stop:
                raise InvalidRequest(reason, effect=NOTHING_WRITTEN, fix=fix, proposed={proposal.name: proposal.value})
            dialog.warn(f"{reason} Add {option} to {name_invocation()}, and repeat it before a run. {alternative}")
            return request
        dialog.inform(f"{reason} Using {option}.")
    return replace(request, source_table={**request.source_table, proposal.name: proposal.value})


def _guess(request: SetupRequest, sample: Sample, unmapped: Sample) -> guesses.Guesses:
    mapping = request.source.mapping
    found = guesses.guess_choices(request.topic, sample, unmapped, mapping, request.choices)
    if request.adopted is None or "order_by" not in {*found.proposed, *found.doubts}:
        return found
    # The time at which a job has read an event says nothing about the event.
    volatile = mapping.trace_volatile(unmapped.find_volatile())
    return guesses.guess_choices(request.topic, sample, unmapped, mapping, request.choices, volatile=volatile)


def _settle_choices(
    request: SetupRequest,
    dialog: Dialog,
    sampler: Sampler[Any],
    sample: Sample,
    unmapped: Sample,
    formats: Mapping[str, Any],
) -> tuple[Choices, Mapping[str, Any]]:
    """Settle the open choices by asking, or else by accepting the proposals. Also return what was accepted unasked.

    The delete condition reads the columns of ``unmapped``, the sample before ``select``. The proposed ``formats`` are
    accepted together with the choices.
    """
    given = request.choices
    guessed = _guess(request, sample, unmapped)
    proposals = guessed.proposed
    if request.keeps_arrival:
        guessed.doubts.pop("order_by", None)
    if request.keeps_arrival and (order := proposals.pop("order_by", None)):
        dialog.warn(
            f"{request.topic} has no ordering column, so an older change can replace a newer one. To order its rows,"
            f" {replace_hint()} and {spell_option('order_by', order)}."
        )
    if answered := dialog.ask(request, sample, proposals, guessed.doubts):
        if reason := init.find_dumps(sampler, sample, answered):
            return replace(answered, sync=dialog.offer(f"{reason} Delete the rows that a file lacks?")), {}
        return answered, {}
    guessed.require_no_doubt(sample)
    if not (given.key_columns or sample.key_columns or "key_columns" in proposals):
        raise InvalidRequest(
            f"Name the columns that identify a row with {name_option('key_columns')}.{describe_missing_key(sample)}",
            effect=NOTHING_WRITTEN,
            fix=f"Columns: {format_columns(sample)}.",
        )
    is_accepted = request.accept or request.dry_run
    reason = init.find_dumps(sampler, sample, replace(given, **proposals))
    if reason and (proposals or is_accepted):
        dialog.inform(reason)
        proposals["sync"] = True
    elif reason:
        # A command that has made every other choice is not stopped.
        dialog.warn(
            f"{reason} If each file holds the whole table, rows that leave it stay live. To delete them,"
            f" {replace_hint()} and {spell_option('sync')}."
        )
    options = spell_options(**proposals, **formats)
    if options and not is_accepted:
        refusals: dict[str, Any] = {"order_by": NONE, "delete_when": NONE, "sync": False}
        declined = Choices(**{name: refusals[name] for name in proposals if name in refusals}).format_options()
        alternative = f" To do without, add {declined}." if declined else ""
        if formats:
            alternative += f" To keep a column as text, add {spell_option('types', 'NAME STRING')}."
        raise InvalidRequest(
            f"The data suggests {options}.",
            effect=NOTHING_WRITTEN,
            fix=f"Add that to {name_invocation()}, or {spell_option('yes')} to accept it.{alternative}",
            proposed={**proposals, **formats},
        )
    if options:
        dialog.inform(f"Using {options}.")
    return replace(given, **proposals), proposals
