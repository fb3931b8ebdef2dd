"""Hypothesis strategies for record histories, their division into appends and merges, and topic layouts.

One example puts hundreds of histories in a topic, so that they share each Spark action. Histories in the same partition
have distinct keys. Hypothesis draws only a seed, which makes every example varied and every failure reproducible.
"""

from __future__ import annotations

import math
import random
from dataclasses import dataclass, field, replace
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st

from tests.oracle import Header, Record, Rule

NOON = 1_700_000_000_000
KEYS = (b"a", b"b", b"\xff\x00", b"")
VALUES = (b"one", None, b"two", b"", b"\x00\xff", None)
TIMES = (NOON, NOON - 1, NOON + 5, 0, -1, -62_000_000_000_000)
VERSIONS = (1, 2, 2, -1, 0, 2**63 - 1, -(2**63))
FIELDS_V = (1, 2, None, -(2**63))
FIELDS_W = ("m", None, "", "é")


def _encode_version(version: int) -> bytes:
    return version.to_bytes(8, "big", signed=True)


def _build_headers(shape: int, version: int) -> tuple[Header, ...]:
    """Build headers whose version is valid, missing, malformed, repeated or differently named."""
    seq, other = ("seq", _encode_version(version)), ("seq", _encode_version(VERSIONS[(shape + 1) % len(VERSIONS)]))
    shapes: tuple[tuple[Header, ...], ...] = (
        (seq,),
        (seq,),
        (seq,),
        (),
        (("other", b"x"), seq),
        (other, seq),
        (("SEQ", _encode_version(9)),),
        (("seq", None),),
        (("seq", b""),),
        (("seq", b"\x01"),),
        (seq, ("seq", None)),
        (seq, ("trace", None), ("", b"")),
    )
    return shapes[shape % len(shapes)]


SIZES = (len(KEYS), len(VALUES), len(TIMES), len(VERSIONS), 12, 4, len(FIELDS_V), len(FIELDS_W))


def decode_record(code: int, *, struct: bool) -> Record:
    """Decode an integer below `CODES` into a record."""
    digits = []
    for size in SIZES:
        code, digit = divmod(code, size)
        digits.append(digit)
    key, value, time, version, shape, flag, v, w = digits
    content: Any = VALUES[value]
    if struct:
        content = None if VALUES[value] is None else (FIELDS_V[v], FIELDS_W[w])
    return Record(KEYS[key], content, TIMES[time], _build_headers(shape, VERSIONS[version]), flag == 1)


CODES = math.prod(SIZES)


def make_oldest_record(key: bytes, *, struct: bool) -> Record:
    """Build a live record with the lowest version under every rule."""
    return Record(
        key,
        (min(version for version in FIELDS_V if version is not None), "") if struct else b"late",
        min(TIMES),
        (("seq", _encode_version(min(VERSIONS))),),
    )


@dataclass(frozen=True)
class RuleCase:
    """An ordering rule for the model, with the equivalent topic configuration and value type."""

    name: str
    rule: Rule
    config: dict[str, Any] = field(default_factory=dict)
    value: str = "BINARY"

    def __str__(self) -> str:
        return self.name

    @property
    def struct(self) -> bool:
        """Whether values are STRUCTs."""
        return self.value != "BINARY"


_HEADER = {"compaction.strategy": "header", "compaction.strategy.header": "seq"}
_COLUMN = {"compaction.strategy": "column", "compaction.strategy.column": "v, w"}
_SINGLE_COLUMN = {"compaction.strategy": "column", "compaction.strategy.column": "v", "tombstone.unversioned": "lose"}
RULE_CASES = (
    RuleCase("offset", Rule()),
    RuleCase("timestamp", Rule("timestamp"), {"compaction.strategy": "timestamp"}),
    RuleCase("header", Rule("header", header="seq"), _HEADER),
    RuleCase(
        "header-barriers",
        Rule("header", header="seq", barriers=True),
        {**_HEADER, "tombstone.unversioned": "win_by_offset"},
    ),
    RuleCase("column", Rule("column", columns=(0, 1), barriers=True), _COLUMN, value="v BIGINT, w STRING"),
    RuleCase("column-one", Rule("column", columns=(0,)), _SINGLE_COLUMN, value="v BIGINT, w STRING"),
)
# For tests that need half an hour for all six: the two most different are long tests, and the rest are soak tests.
RULE_CASES_BY_SUITE = [
    pytest.param(
        kind, id=str(kind), marks=pytest.mark.long if kind.name in ("header-barriers", "column") else pytest.mark.soak
    )
    for kind in RULE_CASES
]


def random_generators() -> st.SearchStrategy[random.Random]:
    """Draw a seeded generator, so that even Hypothesis's first, minimal example is varied."""
    return st.integers(0, 2**32 - 1).map(random.Random)


@dataclass(frozen=True)
class Layout:
    """A topic's key type, silver layout and write method, none of which may affect the ordering."""

    key: str = "BINARY"
    buckets: int = 1
    vectors: bool = False
    overwrites: bool = False
    size: str = "large"

    def __str__(self) -> str:
        layout = "vectors" if self.vectors else "overwritten" if self.overwrites else "merged"
        return f"{self.key.split(' ')[0].lower()}-{self.buckets}-{layout}-{self.size}"

    @property
    def config(self) -> dict[str, Any]:
        """The topic's settings."""
        return {"silver.buckets": self.buckets, "deletion.vectors": self.vectors}

    def typed(self, key: bytes) -> Any:
        """Convert a model key to NDJSON. Text keys use one character per byte, and struct fields may be NULL."""
        text = key.decode("latin-1")
        if self.key == "BINARY":
            return {"hex": key.hex()}
        return text if self.key == "STRING" else {"name": text or None, "size": len(text)}

    def plain(self, key: Any) -> bytes:
        """Convert a stored key to a model key."""
        if self.key == "BINARY":
            return bytes(key)
        return str(key if self.key == "STRING" else key["name"] or "").encode("latin-1")


KEY_TYPES = ("BINARY", "STRING", "name STRING, size INT")
# One per entry of KINDS. Covers each key type with one and three buckets, each plan and each statement.
LAYOUTS = (
    Layout("STRING", 1, vectors=True),
    Layout("BINARY", 3, overwrites=True),
    Layout(KEY_TYPES[2], 1),
    Layout("STRING", 3, size="tiny"),
    Layout(KEY_TYPES[2], 3, vectors=True, size="small"),
    Layout("BINARY", 1, overwrites=True, size="small"),
)


def layouts() -> st.SearchStrategy[Layout]:
    """Draw any topic layout."""
    sizes = st.sampled_from(("tiny", "small", "large"))
    return st.builds(Layout, st.sampled_from(KEY_TYPES), st.sampled_from((1, 3)), st.booleans(), st.booleans(), sizes)


@st.composite
def histories(draw: st.DrawFn, kind: RuleCase, *, count: int, longest: int = 9, beside: int = 1) -> list[list[Record]]:
    """Draw ``count`` histories, ``beside`` per partition, and return each partition's records.

    Histories that share a partition are interleaved and have distinct keys. About one history in ten is empty.
    """
    rng = draw(random_generators())
    partitions = []
    for low in range(0, count, beside):
        group = [
            [decode_record(rng.randrange(CODES), struct=kind.struct) for _ in range(rng.randint(0, longest))]
            for _ in range(min(beside, count - low))
        ]
        turns = [number for number, history in enumerate(group) for _ in history]
        if beside > 1:
            rng.shuffle(turns)
        iterators = [iter(history) for history in group]
        records = [(number, next(iterators[number])) for number in turns]
        partitions.append(
            [replace(record, key=b"%d/" % number + record.key) if number else record for number, record in records]
        )
    return partitions


@dataclass(frozen=True)
class Schedule:
    """The number of appends, which of them are followed by a merge, and the merge's ``max_records``."""

    batches: int
    merges: tuple[bool, ...]
    max_records: int | None
    spread: int

    def pieces(self, history: list[Record], partition: int) -> list[list[Record]]:
        """Split a history into uneven, possibly empty batches, differently for each partition."""
        if self.batches == 1:
            return [history]
        boundaries = sorted(
            (self.spread * (partition + 3) * (index + 1) * 7919) % (len(history) + 1)
            for index in range(self.batches - 1)
        )
        edges = [0, *boundaries, len(history)]
        return [history[low:high] for low, high in zip(edges, edges[1:], strict=False)]


@st.composite
def schedules(draw: st.DrawFn, *, most: int = 4) -> Schedule:
    """Draw a schedule of appends and merges."""
    rng = draw(random_generators())
    batches = rng.randint(2, most)
    return Schedule(
        batches,
        tuple(rng.random() < 0.6 for _ in range(batches)),
        rng.choice([None, 1, 50]),
        rng.randint(1, 1000),
    )


def limit_examples(examples: int, *, derandomize: bool = True) -> Any:
    """Return Hypothesis settings for Spark tests. Shrinking is off, because failures print their history."""
    return settings(
        max_examples=examples,
        deadline=None,
        derandomize=derandomize,
        database=None,
        print_blob=True,
        phases=(Phase.explicit, Phase.generate),
        suppress_health_check=list(HealthCheck),
    )
