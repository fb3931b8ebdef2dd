"""Guess the key, the ordering and the delete condition from a sample, and find what speaks against each guess."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import fold_name, is_struct
from lakelog.model import proposals
from lakelog.model.change_feeds import find_feed
from lakelog.model.delete_signs import WRAPPER_NAMES, DeleteMarker, find_markers, is_metadata
from lakelog.model.hints import name_invocation, name_option, spell_option
from lakelog.model.mapping import RowMapping, parse_lift
from lakelog.model.names import quote_identifier
from lakelog.setup import sample_checks, sample_outcome
from lakelog.setup.init import NONE, Choices, list_types, split_names
from lakelog.sources.sample import Proposal, Sample
from lakelog.storage.change_feed import FEED_COLUMNS

MAX_CANDIDATES = 4


class Doubt(NamedTuple):
    """Why the user has to make a choice, and the values of its option that would fit the sample."""

    reason: str
    candidates: Sequence[str]


@dataclass
class Guesses:
    """For each open choice, by the name of its option: a proposal that the sample supports, a doubt, or nothing."""

    proposed: dict[str, Any] = field(default_factory=dict)
    doubts: dict[str, Doubt] = field(default_factory=dict)

    def require_no_doubt(self, sample: Sample) -> None:
        """Raise `InvalidRequest` with the candidates if the user has to choose."""
        if not self.doubts:
            return
        fixes = []
        for name, doubt in self.doubts.items():
            options = [spell_option(name, value) for value in doubt.candidates]
            fixes.append(f"Add {' or '.join(options) or name_option(name)} to {name_invocation()}.")
        raise InvalidRequest(
            " ".join(doubt.reason for doubt in self.doubts.values()),
            effect=NOTHING_WRITTEN,
            fix=f"{' '.join(fixes)} Columns: {', '.join(sample.schema.names)}.",
            candidates={name: list(doubt.candidates) for name, doubt in self.doubts.items()},
        )


def guess_choices(
    topic: str, sample: Sample, unmapped: Sample, mapping: RowMapping, given: Choices, *, volatile: Sequence[str] = ()
) -> Guesses:
    """Guess the choices that are not ``given``.

    Args:
        unmapped: The sample before ``select``, whose columns the delete condition reads.
        volatile: Columns from the clock, which must not order the rows.
    """
    guesses = Guesses()
    types = list_types(sample.schema)
    keys = split_names(given.key_columns) or list(sample.key_columns)
    guessed_keys = [] if keys else proposals.propose_key(topic, types, sample.rows)
    if guessed_keys:
        guesses.proposed["key_columns"] = guessed_keys[0]
    if given.order_by is None:
        apparent = types | sample_checks.find_apparent_types(sample)
        stable = {name: type_name for name, type_name in apparent.items() if name not in volatile}
        _guess_order(guesses, stable, keys or guessed_keys, unmapped)
    markers = list_markers(topic, unmapped, mapping)
    if given.delete_when is None:
        _guess_deletes(
            guesses, [marker for marker in markers if not (mapping.preset and marker.column.lower() == "op")]
        )
    if guessed_keys:
        order = given.order_by or guesses.proposed.get("order_by")
        if doubt := _doubt_key(topic, sample, unmapped, guessed_keys[0], order=order, markers=markers):
            del guesses.proposed["key_columns"]
            guesses.doubts = {"key_columns": doubt, **guesses.doubts}
    return guesses


def list_markers(topic: str, unmapped: Sample, mapping: RowMapping) -> list[DeleteMarker]:
    """List the columns that may mark deletes, including the fields that ``select`` takes out of a struct.

    The fields of a struct of metadata count too, if a loader has added it or it lies beside the struct with the row.
    """
    markers = find_markers(list_types(unmapped.schema), unmapped.rows, topic=topic)
    lifted = [lift[0] for item in mapping.select if (lift := parse_lift(item)) and lift[1] is None]
    for column in unmapped.schema:
        is_envelope = is_metadata(column.name) and (bool(lifted) or proposals.is_loader_column(column.name))
        if ((column.name,) in lifted or is_envelope) and is_struct(column.dataType):
            markers += find_markers(list_types(column.dataType), unmapped.rows, topic=topic, parent=column.name)
    return markers


def _guess_order(guesses: Guesses, types: dict[str, str], keys: Sequence[str], unmapped: Sample) -> None:
    feed = find_feed(unmapped.schema.names)
    spellings = {proposals.split_words(name): name for name in types if types[name] != "binary"}
    position = [spellings.get(proposals.split_words(name), "") for name in feed.position] if feed else []
    if feed and position and all(position):
        order = ",".join(position)
        if feed.commit is None:
            guesses.proposed["order_by"] = order
        else:
            reason = (
                f"{order} starts at 0 in each export, so a later change can have a lower value. Sort each export by it"
                " and order by none, unless all exports start at the same snapshot."
            )
            guesses.doubts["order_by"] = Doubt(reason, [NONE, order])
        return
    names = proposals.list_order_candidates(types, keys)
    if len(names) == 1:
        guesses.proposed["order_by"] = names[0]
    elif names:
        reason = f"Any of {', '.join(names)} may say which change of a row is the newest."
        guesses.doubts["order_by"] = Doubt(reason, [*names[:MAX_CANDIDATES], NONE])


def _guess_deletes(guesses: Guesses, markers: Sequence[DeleteMarker]) -> None:
    supported = [marker for marker in markers if not marker.doubt]
    if all(find_feed([marker.column]) for marker in supported):
        # A feed's columns of operations say the same.
        supported = supported[:1]
    conditions = [marker.condition for marker in supported or markers]
    if len(supported) == 1:
        guesses.proposed["delete_when"] = conditions[0]
    elif supported:
        reason = f"Any of {', '.join(marker.column for marker in supported)} may mark deletes."
        guesses.doubts["delete_when"] = Doubt(reason, [" OR ".join(conditions), *conditions, NONE])
    elif markers:
        guesses.doubts["delete_when"] = Doubt(" ".join(marker.doubt for marker in markers), [*conditions, NONE])


def _doubt_key(
    topic: str, sample: Sample, unmapped: Sample, key: str, *, order: str | None, markers: Sequence[DeleteMarker]
) -> Doubt | None:
    """Return what speaks against a guessed key: a rival, or rows that it would merge although nothing orders them."""
    types = list_types(sample.schema)
    spellings = {fold_name(name): name for name in types}
    ordering = [spellings.get(fold_name(name), name) for name in split_names(order)]
    excluded = {key, *ordering, *(marker.column for marker in markers)}
    others = {name: type_name for name, type_name in types.items() if name not in excluded}
    repeated = None if order == NONE else sample_outcome.find_unordered_repeat(sample, unmapped, key, ordering, markers)
    if repeated is not None:
        pairs = [f"{key},{name}" for name in sample_outcome.list_completions(sample, key, others)]
        reason = (
            f"{key} may not identify a row: a file has different rows for {key}={repeated}, and nothing orders them."
            f" If they are changes of one row, {key} is the key, and the last one wins."
        )
        return Doubt(reason, [*pairs[:MAX_CANDIDATES], key])
    rivals = proposals.list_key_rivals(
        topic, key, {name: types[name] for name in types if name in (key, *others)}, sample.rows
    )
    for column in sample.schema:
        if column.name in WRAPPER_NAMES and is_struct(column.dataType) and "id" in column.dataType.names:
            select = spell_option("select", _build_unwrapping(sample, column.name))
            return Doubt(f"{key} may identify an event. For the rows in {column.name}, add {select}.", [key])
    if rivals:
        return Doubt(f"The sample does not show that {key} identifies a row.", [*rivals[:MAX_CANDIDATES], key])
    return None


def propose_select(sample: Sample) -> Proposal | None:
    """Propose a ``select`` for a row inside a loader's envelope, or for the columns whose names Delta reserves."""
    names = sample.schema.names
    alternative = f"For other columns, give your own {name_option('select')}."
    if reserved := [name for name in names if name.lower() in FEED_COLUMNS[1:]]:
        renames = [f"{name} AS {name.removeprefix('_')}" for name in reserved]
        select = ", ".join([f"* EXCEPT ({', '.join(reserved)})", *renames])
        return Proposal("select", select, f"A Delta table cannot have the column {reserved[0]}.", alternative)
    if not all(map(proposals.is_loader_column, names)):
        return None
    wrappers = []
    for column in sample.schema:
        if is_struct(column.dataType) and not is_metadata(column.name):
            wrappers.append(column.name)
    if len(wrappers) != 1:
        return None
    return Proposal(
        "select", _build_unwrapping(sample, wrappers[0]), f"The rows seem to be in {wrappers[0]}.", alternative
    )


def _build_unwrapping(sample: Sample, wrapper: str) -> str:
    """Build the ``select`` for the fields of a struct, and for the column beside it that orders the changes."""
    kept = [wrapper, *proposals.list_order_candidates(list_types(sample.schema), ())[:1]]
    quoted = [name if name.isidentifier() else quote_identifier(name) for name in kept]
    return ", ".join([f"{quoted[0]}.*", *quoted[1:]])
