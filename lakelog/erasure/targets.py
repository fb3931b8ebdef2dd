"""The keys of one erasure, as the digests that stand for them in every query and stored row."""

from __future__ import annotations

import itertools
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest
from lakelog.ingest.inputs.keys import build_key_frame, parse_key_rows
from lakelog.latest.erasure import erased
from lakelog.latest.erasure.erased import Note
from lakelog.model.json_values import to_json_value
from lakelog.model.names import format_json_key
from lakelog.model.problems import split_problem
from lakelog.model.topic_log import TopicLog
from lakelog.storage.frames import prepare_for_collect
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, Row

NOTHING_ERASED = "Nothing was erased."


@dataclass(frozen=True)
class KeyDigests:
    """The digests of the keys to erase, and the digests of their text forms in verdicts and reports."""

    digests: frozenset[str]
    quoted: frozenset[str] = frozenset()

    @classmethod
    def from_keys(cls, log: TopicLog, keys: Sequence[Any]) -> KeyDigests:
        """Compute the digests of keys that are given as Python or JSON values, with one Spark job.

        Raises:
            InvalidRequest: A key does not match the topic's key type.
        """
        key_type = log.types.key
        rows = _collect_digests(log, parse_key_rows(log.spark, keys, key_type)) if keys else []
        for key, row in zip(keys, rows, strict=True):
            if row["problem"] is not None:
                raise InvalidRequest(f"key={key!r}: {split_problem(row['problem'])['reason']}.", effect=NOTHING_ERASED)
        spellings = [_list_equivalent_keys(row["key"]) for row in rows]
        if variants := [variant for same in spellings if len(same) > 1 for variant in same]:
            rows += _collect_digests(log, build_key_frame(log.spark, variants, key_type))
        texts = {format_json_key(row["text"]) for row in rows}
        texts |= {serialize(to_json_value(row["key"], key_type)) for row in rows for serialize in (json.dumps, str)}
        quoted = frozenset(erased.hash_key_text(log.uuid, text) for text in texts)
        return cls(frozenset(row["digest"] for row in rows), quoted)

    @classmethod
    def load(cls, log: TopicLog, reference: Mapping[str, Any]) -> KeyDigests:
        """Read the digests that `store` has returned a reference to."""
        if "digest" in reference:
            return cls(frozenset([reference["digest"]]), frozenset(reference["quoted"]))
        (note,) = erased.read_notes(log, erased.LIST, only=reference["list"])
        return cls(frozenset(note.content["digests"]), frozenset(note.content["quoted"]))

    def store(self, log: TopicLog, *, now: int) -> dict[str, Any]:
        """Return a reference for an intent. A list is stored apart, because every partition's state has the intent."""
        if len(self.digests) == 1:
            return {"digest": self.digest, "quoted": sorted(self.quoted)}
        content = {"digests": sorted(self.digests), "quoted": sorted(self.quoted)}
        erased.add(log.spark, log.root, [Note(log.uuid, erased.LIST, self.digest, content, now)])
        return {"list": self.digest}

    @property
    def digest(self) -> str:
        """The digest by which a receipt identifies the keys."""
        return erased.combine_digests(self.digests)

    def build_match_sql(self, log: TopicLog) -> str:
        """Build the condition that a row of the topic has one of the keys."""
        return erased.build_is_listed_sql(erased.build_key_digest_sql(log.uuid, log.types.key), self.digests)


def _collect_digests(log: TopicLog, keys: DataFrame) -> list[Row]:
    digest = erased.build_key_digest_sql(log.uuid, log.types.key)
    with small_statement(log.spark):
        return prepare_for_collect(
            keys.selectExpr("*", f"{digest} AS digest", "to_json(struct(key)) AS text")
        ).collect()


def _list_equivalent_keys(value: Any) -> list[Any]:
    """Return all values that a merge treats as the same key: each 0.0 in it can also be -0.0."""
    from pyspark.sql import Row

    if isinstance(value, Row):
        fields = value.asDict()
        return [
            Row(**dict(zip(fields, values, strict=True)))
            for values in itertools.product(*map(_list_equivalent_keys, fields.values()))
        ]
    return [0.0, -0.0] if isinstance(value, float) and value == 0 else [value]
