"""Accepting a hazard once: the id that ties it to one input, and the input that is being loaded. No I/O.

An id is ``KIND:DIGEST``, such as ``missing_columns:3fa9c1d27b``. The digest covers the input, so the id stays valid
while more input arrives, and does not cover another file. For a stream, the id ends with ``@`` and the offsets up to
which the stopped load reached, so that the next load can end there too.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextvars import ContextVar
from typing import NamedTuple

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.input_settings import ALLOWABLE_HAZARDS

# A topic remembers this many ids, and forgets the oldest first.
MAX_ACCEPTED = 100
_ID = re.compile(r"(?P<kind>[a-z_]+):[0-9a-f]{10}(?:@(?P<end>[\w=,.-]+))?")


class Binding(NamedTuple):
    """The input for which a hazard is accepted.

    Attributes:
        input: What identifies it, such as a file's name and digest, a table's version, or a stream's start offsets.
        end: Where a load from a stream ends. See `bind_offsets`.
        covers_findings: The input can change under the same name, as a database table does. The id then also covers the
            columns and example rows of the hazard.
    """

    input: str
    end: str = ""
    covers_findings: bool = False

    def build_id(self, kind: str, findings: str = "") -> str:
        """Return the id of a kind of hazard in this input."""
        covered = [kind, self.input, self.end, findings if self.covers_findings else ""]
        digest = hashlib.sha256(json.dumps(covered).encode()).hexdigest()[:10]
        return f"{kind}:{digest}@{self.end}" if self.end else f"{kind}:{digest}"


class Load(NamedTuple):
    """How the hazards of the current load are handled. ``identify`` is called only if one would stop it."""

    identify: Callable[[], Binding]
    may_stop: bool = True


_UNIDENTIFIED = Load(lambda: Binding("", covers_findings=True))
_load = ContextVar("lakelog_load", default=_UNIDENTIFIED)


def get_load() -> Load:
    """Return the load that this thread is working on."""
    return _load.get()


def bind_input(identify: Callable[[], Binding]) -> contextlib.AbstractContextManager[None]:
    """Tie the hazards of the block to an input. The outermost caller decides, because it knows the input best."""
    return _enter(Load(identify))


def never_stop() -> contextlib.AbstractContextManager[None]:
    """Turn the hazards of the block into notices, unless an outer caller has bound an input."""
    return _enter(_UNIDENTIFIED._replace(may_stop=False))


@contextlib.contextmanager
def _enter(load: Load) -> Iterator[None]:
    outer = _load.get()
    token = _load.set(load if outer is _UNIDENTIFIED else outer)
    try:
        yield
    finally:
        _load.reset(token)


def bind_offsets(start: str, ends: Mapping[str, int]) -> Binding:
    """Tie an accepted hazard to the messages from a stream's position ``start`` up to each partition's end offset."""
    return Binding(start, ",".join(f"{partition}={end}" for partition, end in sorted(ends.items())))


def find_accepted_offsets(accepted: Sequence[str], start: str) -> dict[str, int]:
    """Return the ends of the last accepted `bind_offsets` with this start, or nothing. The next load stops there."""
    for text in reversed(accepted):
        match = _ID.fullmatch(text)
        if match and match["end"] and Binding(start, match["end"]).build_id(match["kind"]) == text:
            pairs = [item.split("=") for item in match["end"].split(",")]
            return {partition: int(end) for partition, end in pairs}
    return {}


def get_kind(hazard_id: str) -> str:
    """Return the kind of hazard that an id is for."""
    return hazard_id.partition(":")[0]


def parse_ids(given: object) -> list[str]:
    """Return the ids that a user gave as one text or as a list. Raises `InvalidRequest` if one is malformed."""
    texts = list(given) if isinstance(given, (list, tuple)) else [given]
    for text in texts:
        match = _ID.fullmatch(text) if isinstance(text, str) else None
        if match is None or match["kind"] not in ALLOWABLE_HAZARDS:
            raise InvalidRequest(
                f"{text!r} is not the id of a hazard.",
                effect=NOTHING_WRITTEN,
                fix="Copy it from the message of the stop. It looks like missing_columns:3fa9c1d27b.",
            )
    return list(map(str, texts))


def add_ids(accepted: Sequence[str], added: Sequence[str]) -> list[str]:
    """Return the ids that a topic remembers after it has accepted some more, oldest first."""
    kept = [text for text in accepted if text not in added]
    return [*kept, *dict.fromkeys(added)][-MAX_ACCEPTED:]
