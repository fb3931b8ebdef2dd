"""The rule that keeps an erased key's old data out of every append from a source.

A source's record of an erased key is *old*, and stays out of the log and the quarantine, in two cases:

- It comes from input that was consumed (`erased_inputs`) or waiting (`waiting`) at the erasure, however that input has
  returned.
- Its version is not newer than the erased version (`erased_versions`).

Some input mixes consumed and new rows, such as a whole table. There, only a newer version shows that a record is new.
If the erasure has no version, all of the key's records there stay out, with the warning `MAY_BE_NEW`. That includes a
key that is live again: its source may still have the erased values, even with a higher version than the live row. They
also stay out if versions of the table waited at the erasure, and no load has yet learned what those had of the key.

A streaming query has no known position, so a Kafka message is old if its timestamp precedes the erasure, again with
that warning. The same holds for a Kafka source under a new name, if the erasure has no version. Nothing shows whether a
stream's other rows were waiting. If one would bring the key back, that is a hazard, and once accepted it stays out.

Any other record, and any direct append, brings the key back with a warning. A source's later delete of the key is
stored without the deleted row, which such a delete often carries.
"""

from __future__ import annotations

import functools
import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.checks.known_keys import read_known_keys
from lakelog.errors import NOTHING_WRITTEN, Conflict
from lakelog.ingest.request import Request
from lakelog.ingest.staging.groups import is_file_problem
from lakelog.ingest.staging.screening import renumber_rows
from lakelog.latest.erasure import erased, erased_keys
from lakelog.latest.erasure.erased import Erasure
from lakelog.latest.erasure.erased_inputs import Consumed, SourceInput, read_loaded_positions
from lakelog.latest.erasure.erased_versions import format_version, parse_version
from lakelog.latest.erasure.waiting import Waiting, record_versions
from lakelog.log.append_conditions import LOG_MOVED
from lakelog.log.ledger import SourceToken
from lakelog.metadata.tail import LogEnd
from lakelog.model import derived
from lakelog.model.config import LONG_MAX
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import ERASED_KEY
from lakelog.model.results.erasure import BROUGHT_BACK, DELETED_AGAIN, OLD_RECORDS
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import commit_cache, frames, tables

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, Row

LIMIT_COLUMNS = (
    "e_key STRING, e_src STRING, e_is_live BOOLEAN, e_first_new BIGINT, e_versions STRING, e_mixed BOOLEAN,"
    " e_uncertain BOOLEAN, e_new_from_ms BIGINT, e_waited_from BIGINT, e_waited_until BIGINT"
)
MAY_BE_NEW = (
    "Records that were left out as erased may be new: no version or position separates them from the erased values."
    " If an erased key is in use again, its row may be outdated or missing. Send its current row or its delete again"
    " in a new file, message or table version, or append it directly."
)


class _Limit(NamedTuple):
    """What decides on the records of one erased key in one file or partition. The fields are `LIMIT_COLUMNS`.

    Attributes:
        first_new: The first ``line`` that was neither consumed nor waiting.
        versions: The JSON list of the versions that a record must exceed.
        is_mixed: A record without a version is old.
        is_uncertain: ``first_new`` is a precaution, and may also keep new records out.
        new_from_ms: A message with an earlier timestamp is old.
        waited_from: The first ``line`` that was waiting.
        waited_until: The first ``line`` after those.
    """

    digest: str
    src: str
    is_live: bool
    first_new: int = 0
    versions: str = "[]"
    is_mixed: bool = False
    is_uncertain: bool = False
    new_from_ms: int = 0
    waited_from: int = 0
    waited_until: int = 0


@dataclass(frozen=True)
class ErasureRule:
    """The erasures of a topic and its ancestors, as of the log end on which an append builds."""

    log: TopicLog
    end: LogEnd
    properties: Mapping[str, str]
    erasures: Sequence[Erasure]

    def require_current(self, current: LogEnd) -> None:
        """Raise LOG_MOVED if keys were erased since the rule was read, so that the append starts again."""
        if all(tail.state == self.end.tails[index].state for index, tail in current.tails.items()):
            return
        with commit_cache.read_afresh():
            erasures = erased_keys.read_erasures(self.log, current, self.properties)
        if erasures != self.erasures:
            problem = f"{self.log.name}: keys were erased during the append."
            raise Conflict(problem, effect=NOTHING_WRITTEN, fix="Try again.", name=LOG_MOVED)

    def apply(self, request: Request, token: object, *, is_dump: bool = False) -> Request:
        """Remove the old records from a source's request, and warn of the records that bring a key back.

        With ``is_dump``, the request has a dump's differences. Their erased keys were brought back on purpose (see
        `erased_keys`), so only a dump that was consumed before is old.

        Cost: none without erasures. Otherwise a pass over the request's keys. Only if that finds an erased key, also
        up to three more passes and a lookup of those keys.
        """
        source = _describe_source(request, token)
        if not self.erasures or (is_dump and source is None):
            return request
        if not request.repeatable:
            request = replace(request, rows=frames.checkpoint_lazily(request.rows))
        with tables.translate_errors(self.log.name), tables.translate_input_errors():
            found = self._find_erased_keys(request.rows)
            if not found:
                return request
            live = self._find_live(request.rows, {row["own"] for row in found})
            listed = self._list_limits(found, live, source, is_dump=is_dump, has_offsets=request.offsets)
            records = frames.checkpoint_lazily(request.rows)
            if self.log.rule.versioned and any(limit.waited_from < limit.waited_until for limit in listed):
                listed = self._add_waiting_versions(records, listed, found)
            rows = self._join_limits(records, listed)
            is_old = self._select_is_old()
            is_undated = F.lit(source is not None and source.is_stream and not request.offsets)
            may_have_waited = is_undated & ~is_old & F.expr("NOT e_is_live") & ~_select_is_delete()
            may_have_waited = may_have_waited.eqNullSafe(True) & ~is_file_problem().eqNullSafe(True)
            is_stored = ~is_old & ~may_have_waited & F.expr("NOT e_is_live AND problem IS NULL")
            # Only a direct append keeps the values of a flagged record. See `_empty_deletes`.
            is_published = derived.read_flagged()["keeps"].isNotNull() & F.lit(source is None)
            counts = frames.sum_columns(
                rows,
                old=is_old.cast("int"),
                uncertain=(is_old & F.col("e_uncertain")).cast("int"),
                back=(is_stored & (~_select_is_delete() | is_published)).cast("int"),
                deletes=(is_stored & _select_is_delete()).cast("int"),
                doubtful=may_have_waited.cast("int"),
            )
        warnings = {
            OLD_RECORDS: counts["old"],
            MAY_BE_NEW: counts["uncertain"],
            BROUGHT_BACK: counts["back"],
            DELETED_AGAIN: counts["deletes"] if source else 0,
        }
        request = replace(
            request, warnings={**request.warnings, **{text: count for text, count in warnings.items() if count}}
        )
        if source is None:
            return request
        if counts["doubtful"]:
            request = replace(request, hazards=(*request.hazards, _describe_doubtful(counts["doubtful"])))
        kept = renumber_rows(self._empty_deletes(rows.filter(~is_old & ~may_have_waited)).select(*request.rows.columns))
        return replace(request, rows=kept, repeatable=False)

    @property
    def _digest_sql(self) -> str:
        return erased.build_key_digest_sql(self.log.uuid, self.log.types.key)

    def _find_erased_keys(self, rows: DataFrame) -> list[Row]:
        """Return each erased key's digest (``own``) in each ``src``, with the ``digests`` under which it was erased."""
        converted = erased_keys.convert_keys(self.log, self.erasures)
        candidates = ", ".join(erased.build_any_digest_sql(uuid, *key) for uuid, key in converted.items())
        keys = rows.selectExpr("src", "key", f"explode(concat({candidates})) AS digest")
        found = self._filter_digests(keys, {erasure.digest for erasure in self.erasures})
        groups = found.groupBy(F.expr(f"{self._digest_sql} AS own"), F.expr("coalesce(src, '') AS src"))
        return groups.agg(F.collect_set("digest").alias("digests")).collect()

    def _filter_digests(self, rows: DataFrame, digests: Collection[str]) -> DataFrame:
        listed = frames.create_local_frame(self.log.spark, "digest STRING", [(digest,) for digest in digests])
        return rows.join(F.broadcast(listed), "digest", "left_semi")

    def _find_live(self, rows: DataFrame, digests: Collection[str]) -> set[str]:
        """Return those of the digests of some keys in ``rows`` whose keys are live."""
        digest = f"{self._digest_sql} AS digest"
        known = read_known_keys(self.log, self._filter_digests(rows.selectExpr("key", digest), digests))
        if known is None:
            return set()
        return {row["digest"] for row in known.filter("NOT tombstone").selectExpr(digest).collect()}

    def _join_limits(self, records: DataFrame, limits: Sequence[_Limit]) -> DataFrame:
        listed = frames.create_local_frame(self.log.spark, LIMIT_COLUMNS, limits)
        same = F.expr(f"e_key = {self._digest_sql} AND e_src = coalesce(src, '')")
        return records.join(F.broadcast(listed), same, "left")

    def _add_waiting_versions(self, records: DataFrame, limits: Sequence[_Limit], found: Sequence[Row]) -> list[_Limit]:
        """Treat the versions of the records that waited like those that were erased, in this load and in later ones."""
        rows = self._join_limits(records, limits)
        newest = format_version(self.log, F.max(self.log.rule.version()))
        by_key: dict[str, Any] = dict(rows.filter(_select_has_waited()).groupBy("e_key").agg(newest).collect())
        versions: dict[str, Any] = {}
        for own, _, digests in found:
            if by_key.get(own) is not None:
                versions |= dict.fromkeys(digests, by_key[own])
        if versions:
            record_versions(self.log, versions, now=self.erasures[-1].at)
        extended = []
        for limit in limits:
            waited = [by_key[limit.digest]] if by_key.get(limit.digest) is not None else []
            extended.append(limit._replace(versions=json.dumps([*json.loads(limit.versions), *waited])))
        return extended

    def _list_limits(
        self,
        found: Sequence[Row],
        live: Collection[str],
        source: SourceInput | None,
        *,
        is_dump: bool,
        has_offsets: bool,
    ) -> list[_Limit]:
        """Return the limits for the results of `_find_erased_keys` and `_find_live`."""
        log = self.log
        if source is None:
            return [_Limit(row["own"], row["src"], row["own"] in live) for row in found]
        notes = erased.read_notes(log, erased.LIMITS, erased_keys.list_lineage(log, self.properties))
        consumed = Consumed(notes)
        waiting = Waiting(log, erased_keys.list_lineage(log, self.properties))
        read_loaded = functools.cache(lambda: read_loaded_positions(log, self.end, self.properties))
        # Versions under another ordering rule do not compare.
        comparable = {note.id: note.content for note in notes if note.content.get("rule") == str(log.rule)}

        def get_version(erasure: Erasure, kind: str) -> Any:
            return comparable.get(erasure.id, {}).get(kind, {}).get(erasure.digest)

        by_digest: dict[str, list[Erasure]] = {}
        for erasure in self.erasures:
            by_digest.setdefault(erasure.digest, []).append(erasure)
        limits = []
        for own, src, digests in found:
            # A copy from before an ancestor's erasure still has the key, and must go on following its source.
            erasures = [item for digest in digests for item in by_digest[digest]]
            erasures = [item for item in erasures if item.uuid == log.uuid or own not in live]
            if not erasures:
                continue
            ids = waiting.list_ids(erasures)
            waited_from = max(source.find_first_new_line(src, consumed, item.id) for item in erasures)
            waited_until = max(source.find_first_new_line(src, waiting, erasure) for erasure in ids)
            is_unreached = any(waiting.is_unreached(erasure, source.source) for erasure in ids)
            if is_unreached and not (is_dump or source.is_stream):
                waited_until = LONG_MAX
            is_uncertain = any(consumed.is_estimate(item.id) for item in erasures)
            if waited_until < LONG_MAX and any(source.has_unread_versions(waiting, item, read_loaded) for item in ids):
                # Nothing separates the rows that waited from later ones.
                waited_until = LONG_MAX
                is_uncertain = True
            first_new = max(waited_from, waited_until)
            compared = [] if is_dump else erasures
            last = [get_version(item, "versions") for item in compared]
            seen = [
                get_version(item, "seen") or get_version(item, "versions")
                for item in compared
                if source.may_repeat(src, consumed, item.id)
            ]
            if not is_dump and any(source.has_changed(src, waiting, erasure) for erasure in ids):
                # Nothing is known of the versions that the input had while it waited.
                seen.append(None)
            if not all(seen) and first_new < LONG_MAX:
                first_new = LONG_MAX
                is_uncertain = True
            new_from_ms = 0
            if has_offsets and not first_new and (source.is_stream or not all(last)):
                new_from_ms = max(item.at for item in erasures)
                is_uncertain = True
            versions = json.dumps(list(filter(None, [*last, *seen, *waiting.list_versions(compared)])))
            limits.append(
                _Limit(
                    own,
                    src,
                    own in live,
                    first_new,
                    versions,
                    is_mixed=bool(seen),
                    is_uncertain=is_uncertain,
                    new_from_ms=new_from_ms,
                    waited_from=waited_from,
                    waited_until=waited_until,
                )
            )
        return limits

    def _select_is_old(self) -> Column:
        version = self.log.rule.version()
        erased_versions = F.from_json("e_versions", "array<array<string>>")
        is_not_newer = F.exists(erased_versions, lambda texts: version <= parse_version(self.log, texts))
        is_not_newer |= F.col("e_mixed") & version.isNull()
        # A key that was appended again with a low version can still be deleted.
        is_not_newer &= ~(F.col("e_is_live") & _select_is_delete())
        is_old = F.expr("coalesce(line, 0) < e_first_new") | is_not_newer
        is_old |= F.unix_millis("timestamp").between(0, F.col("e_new_from_ms") - 1)
        return is_old.eqNullSafe(True) & ~is_file_problem().eqNullSafe(True)

    def _empty_deletes(self, rows: DataFrame) -> DataFrame:
        """Leave only the ordering columns in the deletes of erased keys, unless quality rules read deleted values.

        In either case, a record that its source has flagged does not bring its row back.
        """
        log = self.log
        unmarked = derived.remove_headers(F.col("headers"), derived.FLAGGED)
        rows = rows.withColumn("headers", F.when(~F.col("e_is_live"), unmarked).otherwise(F.col("headers")))
        if log.config.text("quality.suites") and log.config.text("quality.deletes") != "exempt":
            return rows
        value = F.col("value")
        fields = {
            field.name: value[field.name] if field.name in log.rule.columns else F.lit(None).cast(field.dataType)
            for field in getattr(rows.schema["value"].dataType, "fields", ())
        }
        emptied = F.struct(*[cell.alias(name) for name, cell in fields.items()]) if log.rule.columns else F.lit(None)
        is_emptied = F.expr("NOT e_is_live AND tombstone AND value IS NOT NULL")
        return rows.withColumn("value", F.when(is_emptied, emptied).otherwise(value))


def _describe_doubtful(count: int) -> Hazard:
    """Describe a stream's records of erased keys. Examples would store those keys again, in reports and alerts."""
    return Hazard(
        f"The stream has {format_count(count, 'record')} of erased keys, and nothing shows whether they were sent"
        " before or after the erasure. If the batch loads, they stay out.",
        kind=ERASED_KEY,
        fix="If such a key is in use again, append its current row directly. The stream then updates it as usual.",
    )


def _select_has_waited() -> Column:
    return F.expr("coalesce(line, 0) >= e_waited_from AND coalesce(line, 0) < e_waited_until")


def _select_is_delete() -> Column:
    return F.expr("tombstone OR value IS NULL")


def _describe_source(request: Request, token: object) -> SourceInput | None:
    if isinstance(token, SourceToken):
        return SourceInput(token.source, token)
    return None if request.mirrored is None else SourceInput(request.mirrored.source)
