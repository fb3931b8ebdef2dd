"""Hazards: valid input that would probably give wrong rows, and the one policy that stops it before the write.

A finding about input is either a hazard or a notice. If the published rows are right in any case, it is a notice: a
sentence in the result's ``warnings``. Otherwise it is a `Hazard`, and goes through `apply_policy`. The user ends a stop
by accepting the load once (see `acceptance`), or by declaring the intent for good.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.acceptance import Binding, get_load
from lakelog.model.config import TopicConfig
from lakelog.model.hints import command_hint, configure_hint
from lakelog.model.input_settings import (
    ALLOWABLE_HAZARDS,
    ALLOWED_HAZARDS,
    HAZARD_POLICY,
    HAZARD_TAG,
)

# A message shows this many example rows of a hazard.
MAX_EXAMPLES = 3
MAX_CELL_LENGTH = 60


class Configured(Protocol):
    """A topic, or its log."""

    @property
    def name(self) -> str:
        """The topic's name."""

    @property
    def config(self) -> TopicConfig:
        """The topic's settings."""

    @property
    def accepted(self) -> Sequence[str]:
        """The ids of the hazards that the user has accepted."""


class Hazard(str):
    """The description of a hazard, with what an error needs.

    Attributes:
        kind: Its name in ``input.hazards.allowed``.
        fix: How to correct the input or declare the intent. The error adds the command that accepts the load once, and
            the one that allows this kind for good, unless the fix has that already or the hazard always stops.
        examples: Some affected rows or keys, as the topic would store them. Raw input could reveal a hashed value.
        binding: The input that accepting this hazard applies to. By default, that is the input of the current append.
        always_stops: It also stops a topic whose policy is ``warn`` or ``ignore``, unless its kind is allowed.
        columns: The columns that the input lacks.
        file: The file that the text names, if any.
        exclude: The value that the text proposes for the source's ``exclude``, if any.
    """

    kind: str
    fix: str
    examples: Sequence[str]
    binding: Binding | None
    always_stops: bool
    columns: Sequence[str]
    file: str
    exclude: Sequence[str]

    def __new__(
        cls,
        text: str,
        *,
        kind: str,
        fix: str = "",
        examples: Sequence[str] = (),
        binding: Binding | None = None,
        always_stops: bool = False,
        columns: Sequence[str] = (),
        file: str = "",
        exclude: Sequence[str] = (),
    ) -> Hazard:
        """Attach the attributes to the text."""
        if kind not in ALLOWABLE_HAZARDS:
            raise ValueError(f"{ALLOWED_HAZARDS} would not accept {kind!r}.")
        hazard = super().__new__(cls, text)
        hazard.kind = kind
        hazard.fix = fix
        hazard.examples = examples[:MAX_EXAMPLES]
        hazard.binding = binding
        hazard.always_stops = always_stops
        hazard.columns = columns
        hazard.file = file
        hazard.exclude = exclude
        return hazard

    def __getnewargs_ex__(self) -> tuple[tuple[str], dict[str, str]]:
        """Give `copy` and `pickle` the required arguments."""
        return (str(self),), {"kind": self.kind}

    def build_id(self) -> str:
        """Return the id by which the user accepts this hazard once."""
        binding = self.binding or get_load().identify()
        # The text comes last, because it spells its commands differently in Python and on the command line.
        findings = "\n".join([*self.columns, *self.examples]) or str(self)
        return binding.build_id(self.kind, findings)

    def describe(self) -> str:
        """Return the text with its examples."""
        return f"{self} For example: {'; '.join(self.examples)}." if self.examples else str(self)


@dataclass(frozen=True)
class Affected:
    """The number of keys to which a hazard applies, and the `Hazard.examples` among them."""

    count: int = 0
    examples: Sequence[str] = ()


def format_example(row: Mapping[str, Any]) -> str:
    """Format a row as ``id=7, status=paid``. The fields of a struct take its place, and NULLs are left out."""
    cells = []
    for name, item in row.items():
        fields = item if isinstance(item, Mapping) else {name: item}
        cells += [f"{field}={str(cell)[:MAX_CELL_LENGTH]}" for field, cell in fields.items() if cell is not None]
    return ", ".join(cells)


def select_tagged(warnings: Mapping[str, int]) -> dict[Hazard, int]:
    """Return the hazards among the warnings of executors, which mark them with `input_settings.tag_hazard`."""
    hazards = {}
    for text, count in warnings.items():
        if text.startswith(HAZARD_TAG):
            _, kind, sentence = text.split(HAZARD_TAG, 2)
            hazards[Hazard(sentence, kind=kind)] = count
    return hazards


def locate_hazard(hazard: Hazard, file: str) -> Hazard:
    """Return a hazard as that of a file."""
    located = copy.copy(hazard)
    located.file = file
    return located


def is_reported(config: TopicConfig, kind: str) -> bool:
    """Return whether a topic warns of, or rejects, a kind of hazard. Otherwise its check need not run."""
    return config.text(HAZARD_POLICY) != "ignore" and kind not in config.names(ALLOWED_HAZARDS)


def allow_hint(topic: Configured, *kinds: str) -> str:
    """Return the call or command that allows these kinds, in addition to those that the topic allows already."""
    return configure_hint(topic.name, ALLOWED_HAZARDS, ",".join([*topic.config.names(ALLOWED_HAZARDS), *kinds]))


def accept_hint(topic: str, ids: Sequence[str]) -> str:
    """Return the call or command that accepts hazards once."""
    return command_hint(f"lake.topic({topic!r}).resume(accept={list(ids)!r})", "resume", topic, accept=list(ids))


def is_accepted(topic: Configured, hazard: Hazard) -> bool:
    """Return whether the user has accepted a hazard of this input."""
    # An id can cost a read of the input.
    has_kind = any(text.startswith(f"{hazard.kind}:") for text in topic.accepted)
    return has_kind and hazard.build_id() in topic.accepted


def apply_policy(topic: Configured, hazards: Mapping[Hazard, int]) -> dict[str, int]:
    """Stop at the hazards of a load, each given with its number of records, or 0. Call this before the write.

    Returns:
        The notices for those that pass, because the user has accepted them or has set a milder policy.

    Raises:
        InvalidRequest: A hazard stops the load. ``details["accept"]`` lists the ids that let it pass.
    """
    stopping = [hazard for hazard in hazards if _stops(topic.config, hazard) and not is_accepted(topic, hazard)]
    if stopping:
        raise _build_error(topic, stopping)
    return {hazard.describe(): count for hazard, count in hazards.items() if is_reported(topic.config, hazard.kind)}


def _stops(config: TopicConfig, hazard: Hazard) -> bool:
    if hazard.kind in config.names(ALLOWED_HAZARDS) or not get_load().may_stop:
        return False
    return hazard.always_stops or config.text(HAZARD_POLICY) == "fail"


def _build_error(topic: Configured, hazards: Sequence[Hazard]) -> InvalidRequest:
    fixes = list(dict.fromkeys(hazard.fix or "Correct the input." for hazard in hazards))
    kinds = dict.fromkeys(hazard.kind for hazard in hazards if not (hazard.always_stops and hazard.fix))
    # Each such command replaces the setting, so the last one must name every kind.
    allow_all = allow_hint(topic, *kinds)
    if kinds and not any(allow_all in fix for fix in fixes):
        fixes.append(f"To load all such input from now on, run {allow_all}.")
    ids = list(dict.fromkeys(hazard.build_id() for hazard in hazards))
    fixes.append(f"To accept only this load as it is, run {accept_hint(topic.name, ids)} and load it again.")
    details: dict[str, Any] = {"hazards": list(map(str, hazards)), "accept": ids}
    if examples := [example for hazard in hazards for example in hazard.examples]:
        details["examples"] = examples
    if columns := [name for hazard in hazards for name in hazard.columns]:
        details["columns"] = columns
    if files := [hazard.file for hazard in hazards if hazard.file]:
        details["file"] = files[0]
    if exclude := [pattern for hazard in hazards for pattern in hazard.exclude]:
        details["exclude"] = exclude
    problem = " ".join(hazard.describe() for hazard in hazards)
    return InvalidRequest(problem, effect=NOTHING_WRITTEN, fix=" ".join(fixes), **details)
