"""Hazards: valid input that probably damages data. Each has a name, by which a topic can allow it alone."""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence
from typing import Any, Protocol

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.config import TopicConfig
from lakelog.model.hints import configure_hint
from lakelog.model.input_settings import (
    ALLOWABLE_HAZARDS,
    ALLOWED_HAZARDS,
    HAZARD_POLICY,
    MISSING_COLUMNS,
    MISSING_KEYS,
)

# These only warn under ``fail_except_missing``. JSON writers omit nulls, and Kafka's retention removes keys.
ROUTINELY_MISSING = (MISSING_COLUMNS, MISSING_KEYS)


class Configured(Protocol):
    """A topic, or its log."""

    @property
    def name(self) -> str:
        """The topic's name."""

    @property
    def config(self) -> TopicConfig:
        """The topic's settings."""


class Hazard(str):
    """The description of a hazard, with what an error needs.

    Attributes:
        kind: Its name in ``input.hazards.allowed``.
        fix: How to get past it. By default, the error advises to correct the input or to allow this kind.
        columns: The columns that the input lacks.
        file: The file that the text names, if any.
        exclude: The value that the text proposes for the source's ``exclude``, if any.
    """

    kind: str
    fix: str
    columns: Sequence[str]
    file: str
    exclude: Sequence[str]

    def __new__(
        cls,
        text: str,
        *,
        kind: str,
        fix: str = "",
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
        hazard.columns = columns
        hazard.file = file
        hazard.exclude = exclude
        return hazard

    def __getnewargs_ex__(self) -> tuple[tuple[str], dict[str, str]]:
        """Give `copy` and `pickle` the required arguments."""
        return (str(self),), {"kind": self.kind}


class Caution(Hazard):
    """A hazard that only warns under every policy, because topics that reject hazards have always loaded such input."""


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


def apply_policy(topic: Configured, hazards: Mapping[Hazard, int]) -> dict[str, int]:
    """Return the hazards to report as warnings, or raise `InvalidRequest` if the topic rejects them."""
    policy = topic.config.text(HAZARD_POLICY)
    reported = [hazard for hazard in hazards if is_reported(topic.config, hazard.kind)]
    rejected = [hazard for hazard in reported if policy == "fail" or hazard.kind not in ROUTINELY_MISSING]
    rejected = [hazard for hazard in rejected if not isinstance(hazard, Caution)]
    if rejected and policy.startswith("fail"):
        raise _build_error(topic, rejected)
    return {str(hazard): hazards[hazard] for hazard in reported}


def _build_error(topic: Configured, hazards: Sequence[Hazard]) -> InvalidRequest:
    fixes = list(dict.fromkeys(hazard.fix for hazard in hazards if hazard.fix))
    if kinds := dict.fromkeys(hazard.kind for hazard in hazards if not hazard.fix):
        fixes.append(f"Correct the input, or allow it with {allow_hint(topic, *kinds)}.")
    details: dict[str, Any] = {"hazards": list(map(str, hazards))}
    if columns := [name for hazard in hazards for name in hazard.columns]:
        details["columns"] = columns
    if files := [hazard.file for hazard in hazards if hazard.file]:
        details["file"] = files[0]
    if exclude := [pattern for hazard in hazards for pattern in hazard.exclude]:
        details["exclude"] = exclude
    return InvalidRequest(" ".join(hazards), effect=NOTHING_WRITTEN, fix=" ".join(fixes), **details)
