"""What a topic passes on to the one that replaces it under its name.

It is stored in the lake's table before the topic is deleted, and the next creation of that name puts it into the first
commit of the new log. So it survives a kill at any step, whichever command creates the topic afterwards.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field

from lakelog.api.binding.lake_context import LakeContext
from lakelog.errors import Damaged, NotFound
from lakelog.metadata.tail import scan_log_end
from lakelog.model.log_state import DELETE
from lakelog.model.retry import retry_on_conflict
from lakelog.storage import table_properties

PROPERTY_PREFIX = f"{table_properties.PREFIX}lake.inheritance."


@dataclass(frozen=True)
class Inheritance:
    """What the topic with the id ``uuid`` leaves to its successor. Whatever that declares itself comes first.

    Attributes:
        properties: Properties of the log, such as its pause and its claim to the published table.
        is_copy: Stored by release 0.10.0 and earlier, and no longer read.
    """

    uuid: str = ""
    partitions: int = 1
    settings: Mapping[str, str] = field(default_factory=dict)
    comments: Mapping[str, str] = field(default_factory=dict)
    properties: Mapping[str, str] = field(default_factory=dict)
    is_copy: bool = False


def read(context: LakeContext, name: str) -> Inheritance | None:
    """Return what is stored for a topic's name. Starts no Spark job."""
    text = (context.table.properties() or {}).get(PROPERTY_PREFIX + name)
    return None if text is None else Inheritance(**json.loads(text))


def store(context: LakeContext, name: str, inheritance: Inheritance | None) -> None:
    """Store an inheritance, or remove it."""
    changes = {PROPERTY_PREFIX + name: None if inheritance is None else json.dumps(asdict(inheritance))}
    retry_on_conflict(context.root, lambda: table_properties.change(context.spark, context.table.table, changes))


def find_interrupted(context: LakeContext, name: str) -> Inheritance | None:
    """Return the inheritance if the old topic's deletion has begun, and the new topic is not complete."""
    inheritance = read(context, name)
    if inheritance is None or context.get_registered_uuid(name) not in (None, inheritance.uuid):
        return None
    try:
        intent = scan_log_end(context.open_registered(name).log).intent
    except (NotFound, Damaged):
        return inheritance
    return inheritance if intent is not None and intent.operation == DELETE else None
