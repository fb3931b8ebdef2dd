"""Find the keys that stay live because a transform has dropped their deletes."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.checks.known_keys import read_known_keys
from lakelog.ingest.columns import fold_name, is_struct
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.ingest.request import Request
from lakelog.ingest.staging.examples import find_affected
from lakelog.ingest.transforms.applying import TransformedInput
from lakelog.ingest.transforms.delete_markers import IS_DELETE, PLACE, DroppedDeletes
from lakelog.model.hazards import Affected, Hazard, allow_hint
from lakelog.model.input_settings import DROPPED_DELETES
from lakelog.model.mapping import RowMapping
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


def flag_dropped_deletes(log: TopicLog, opened: TransformedInput, mapping: RowMapping, request: Request) -> Request:
    """Add a hazard if a key whose last input row is a delete stays live, or if the dropped deletes cannot be traced.

    Cost: a lookup of the input's keys, and a few small jobs. The check runs only if the result has fewer deletes.
    """
    dropped = opened.dropped_deletes
    assert dropped is not None
    with tables.translate_errors(log.name), tables.translate_input_errors():
        affected = _find_live_keys(log, dropped, mapping, request.rows.filter("problem IS NULL"))
    if affected is None:
        effect = f"{format_count(dropped.count, 'delete')} whose key cannot be traced, so deleted keys may stay live"
    elif affected.count:
        effect = f"the delete of {format_count(affected.count, 'key')} that would stay live"
    else:
        return request
    hazard = Hazard(
        f"The transform {opened.transform} dropped {effect}.",
        kind=DROPPED_DELETES,
        fix="A delete often has only its key, so keep it with a left join, and let it pass each filter. If the"
        f" function drops deletes on purpose, run {allow_hint(log, DROPPED_DELETES)}.",
        examples=affected.examples if affected else (),
    )
    return replace(request, hazards=(*request.hazards, hazard))


def _find_live_keys(log: TopicLog, dropped: DroppedDeletes, mapping: RowMapping, records: DataFrame) -> Affected | None:
    """Find the keys that the input deletes and the ``records`` do not. None if the input does not show the keys."""
    given = _select_keys(log, dropped.given, mapping)
    if given is None:
        return None
    by_key = given.groupBy("key").agg(F.expr("max_by(is_delete, rank) AS is_deleted"))
    by_key = frames.checkpoint_lazily(by_key, ordered=False)
    returned = records.groupBy("key").agg(F.expr("bool_or(tombstone) AS has_delete"))
    known = read_known_keys(log, by_key)
    if known is None:
        return None
    # A function that changes the key, for example by hashing it, has left no input key in its result or the topic.
    has_new_keys = not returned.join(by_key, "key", "left_anti").isEmpty()
    if has_new_keys or (returned.isEmpty() and known.isEmpty()):
        return None
    live = known.filter("NOT tombstone").select("key").unionAll(returned.select("key"))
    deleted = by_key.filter("is_deleted").join(returned.filter("has_delete"), "key", "left_anti")
    return find_affected(deleted.join(live, "key", "left_semi").select("key"))


def _select_keys(log: TopicLog, given: DataFrame, mapping: RowMapping) -> DataFrame | None:
    """Select the ``key``, ``rank`` and ``is_delete`` of a function's input. None if it lacks a column of the key."""
    key_types = flatten_type("key", log.types.key)
    spellings = {fold_name(name): name for name in given.columns}
    traced = mapping.trace_columns({name: name for name in (*key_types, *log.rule.columns)})
    inputs = {
        target: F.col(quote_identifier(spellings[fold_name(source)]))
        for source, target in traced.items()
        if fold_name(source) in spellings
    }
    if not inputs.keys() >= key_types.keys():
        return None
    fields = [inputs[name].try_cast(data_type).alias(name) for name, data_type in key_types.items()]
    key = F.struct(*fields) if is_struct(log.types.key) else fields[0]
    value_types = flatten_type("value", log.types.value)
    version = [inputs[name].try_cast(value_types[name]) for name in log.rule.columns if name in inputs]
    # In doubt, a delete without a version counts as the last row of its key.
    is_unversioned = F.col(IS_DELETE) & (version[0].isNull() if version else F.lit(False))
    rank = F.struct(is_unversioned, *version, F.col(PLACE))
    return given.select(key.alias("key"), rank.alias("rank"), F.col(IS_DELETE).alias("is_delete"))
