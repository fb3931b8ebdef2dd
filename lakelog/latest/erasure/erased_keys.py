"""Keep erased keys out of dumps, full reads and comparisons, whose source may still have them.

Those inputs repeat old rows as new records, which `erased` would accept. So they leave out each key that was erased and
is not live. An append brings the key back on purpose, and they then update it like any other.
"""

from __future__ import annotations

import functools
import json
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.ingest.columns import fold_name, is_struct
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.latest.erasure import erased, lost_erasures
from lakelog.latest.erasure.erased import Erasure
from lakelog.metadata.tail import LogEnd, read_log_end
from lakelog.model.names import quote_identifier, quote_literal
from lakelog.model.spark_functions import F
from lakelog.model.text import format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import INHERITED_ERASURES, RENAMED_KEYS
from lakelog.storage import table_properties
from lakelog.storage.table_properties import ANCESTORS

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType

ADVICE = "Remove such keys from the source. To load one again, append a record for it."
LEFT_OUT = f"Rows were left out because their keys have been erased. {ADVICE}"


def describe_erased(count: int) -> str:
    """Return the warning, to follow a topic's name, about the keys that a read of its table has left out."""
    return f"lacks {format_count(count, 'erased key')} that its table still has. {ADVICE}"


def build_ancestry(
    log: TopicLog, parent: str, properties: Mapping[str, str], renames: Mapping[str, str] | None = None
) -> dict[str, str]:
    """Return the properties of a topic that is made from the topic with this id and these properties.

    ``log`` is any topic of the same lake. ``renames`` has the new names of the parent's key columns, if they change.
    """
    ancestors = [parent, *ANCESTORS.read(properties)]
    renamed = RENAMED_KEYS.read(properties)
    if renames:
        for uuid in ancestors:
            earlier = {old: renames.get(name, name) for old, name in renamed.get(uuid, {}).items()}
            renamed[uuid] = {**renames, **earlier}
    inherited = lost_erasures.count_with_keys(erased.read_erasures(log.spark, log.root, *ancestors))
    return {
        ANCESTORS: " ".join(ancestors),
        INHERITED_ERASURES: str(inherited),
        **({RENAMED_KEYS: json.dumps(renamed)} if renamed else {}),
    }


def list_lineage(log: TopicLog, properties: Mapping[str, str]) -> list[str]:
    """Return the ids of a topic and of its ancestors."""
    return [log.uuid, *ANCESTORS.read(properties)]


def count_erased(log: TopicLog, properties: Mapping[str, str]) -> int:
    """Count the keys that were erased in a topic and in each of its ancestors."""
    return len({item.digest for item in read_erasures(log, read_log_end(log), properties)})


def read_erasures(log: TopicLog, end: LogEnd, properties: Mapping[str, str]) -> list[Erasure]:
    """Return the erased keys of a topic and of its ancestors.

    Raises:
        Damaged: The list has lost one of those erasures.

    Cost: at most one metadata query on Spark, and none in a lake without erasures.
    """
    # An erasure adds state rows to every partition.
    if ANCESTORS not in properties and all(tail.state.sequence == 1 for tail in end.tails.values()):
        return []
    erasures = erased.read_erasures(log.spark, log.root, *list_lineage(log, properties))
    lost_erasures.require_listed(log, end, properties, erasures)
    return erasures


def convert_keys(log: TopicLog, erasures: Sequence[Erasure], key: str = "key") -> dict[str, tuple[DataType, str]]:
    """Return the type and the SQL that ``key`` has in each topic that made one of the erasures.

    An ancestor's key may have other types. If the key still has its columns, renamed or not, it is converted back.
    """
    from pyspark.sql.types import StructField

    keys = {item.uuid: (log.types.key, key) for item in erasures}
    ancestors = sorted(keys.keys() - {log.uuid})
    for note in erased.read_notes(log, erased.REQUEST, ancestors) if ancestors else ():
        stored = {"name": "key", "type": note.content["key_type"], "nullable": True, "metadata": {}}
        old_type = StructField.fromJson(stored).dataType
        if old_type == log.types.key:
            continue
        renamed = RENAMED_KEYS.read(table_properties.read(log.spark, log.table) or {})
        if converted := _convert_key_sql(key, log.types.key, old_type, renamed.get(note.uuid, {})):
            keys[note.uuid] = (old_type, converted)
    return dict(sorted(keys.items()))


def can_recognize(log: TopicLog, key_type: DataType, properties: Mapping[str, str]) -> bool:
    """Return whether each erased key of a topic and its ancestors can be computed from a key of another type."""
    from pyspark.sql.types import StructField

    for note in erased.read_notes(log, erased.REQUEST, list_lineage(log, properties)):
        stored = {"name": "key", "type": note.content["key_type"], "nullable": True, "metadata": {}}
        old_type = StructField.fromJson(stored).dataType
        renames = RENAMED_KEYS.read(properties).get(note.uuid, {})
        if key_type != log.types.key and _convert_key_sql("key", key_type, old_type, renames) is None:
            return False
        # The number 7 does not tell whether the erased text was 7 or 007.
        current = {fold_name(name): kind for name, kind in flatten_type("key", log.types.key).items()}
        for name, kind in flatten_type("key", key_type).items():
            if current.get(fold_name(name), kind).typeName() == "string" and kind.typeName() != "string":
                return False
    return True


def _convert_key_sql(key: str, current: Any, old: Any, renames: Mapping[str, str]) -> str | None:
    """Build the SQL that converts a key to an earlier type. Return None if it lacks a field of that type."""
    if not is_struct(current) and not is_struct(old):
        # Any type converts to text and back without an analysis error.
        return key if current == old else f"try_cast(CAST({key} AS STRING) AS {old.simpleString()})"
    fields = {fold_name(field.name): field for field in getattr(current, "fields", ())}
    if not is_struct(old) or not fields.keys() >= {fold_name(renames.get(name, name)) for name in old.names}:
        return None
    members = []
    for wanted in old.fields:
        field = fields[fold_name(renames.get(wanted.name, wanted.name))]
        converted = _convert_key_sql(f"{key}.{quote_identifier(field.name)}", field.dataType, wanted.dataType, {})
        if converted is None:
            return None
        members.append(f"{quote_literal(wanted.name)}, {converted}")
    return f"named_struct({', '.join(members)})"


def select_is_erased(log: TopicLog, end: LogEnd, properties: Mapping[str, str], key: str = "key") -> Column | None:
    """Build the condition that ``key`` has been erased. Return None if no key has. See `read_erasures` for the cost."""
    erasures = read_erasures(log, end, properties)
    if not erasures:
        return None
    conditions = []
    for uuid, (key_type, converted) in convert_keys(log, erasures, key).items():
        digests = {item.digest for item in erasures if item.uuid == uuid}
        is_listed = functools.partial(erased.build_is_listed_sql, digests=digests)
        conditions.append(erased.build_digest_test_sql(uuid, key_type, converted, is_listed))
    return F.expr(" OR ".join(conditions))
