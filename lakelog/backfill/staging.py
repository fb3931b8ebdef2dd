"""Create the topic that a backfill builds, from the file's declaration and from what the live topic passes on."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.topics import side_topics
from lakelog.api.operations.topics.declarations import require_taken_tables
from lakelog.api.operations.topics.side_topics import Staged
from lakelog.api.operations.topics.starting_over import build_erasure_properties
from lakelog.backfill.switch import NAME_PROPERTIES, open_context
from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.ingest.inputs.tabular import flatten_type, flatten_types
from lakelog.maintenance import create
from lakelog.metadata.adoption import Takeover
from lakelog.model import config, soft_deletes
from lakelog.model.column_settings import validate_flag
from lakelog.model.declarations import TopicDeclaration
from lakelog.model.names import TableRef
from lakelog.model.ordering import OrderingRule
from lakelog.model.records import Types, list_flat_columns
from lakelog.model.side_topics import STAGED_SUFFIX
from lakelog.model.targets import TARGETS
from lakelog.model.topic_log import TopicLog
from lakelog.model.topic_properties import BELONGS_TO, FORMER_COLUMNS, PREDECESSORS, SETTLED, Operation, select_kept
from lakelog.model.transform import TRANSFORM_SETTINGS
from lakelog.model.widening import build_struct
from lakelog.publishing import ownership, publish, target
from lakelog.publishing.state import read_state, read_table_state
from lakelog.sources import loaded_with
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

    from lakelog.sources.protocol import Source

STRATEGY = "compaction.strategy"
ORDERING = (STRATEGY, "compaction.strategy.column", "compaction.strategy.header", "compaction.header.encoding")


@dataclass(frozen=True)
class Definition:
    """A topic as a backfill creates it."""

    types: Types
    partitions: int
    settings: Mapping[str, str]
    comments: Mapping[str, str]

    def plan_log(self, lake: LakeContext, name: str) -> TopicLog:
        """Describe the topic as it would be under a name, for the checks that precede its creation."""
        settings = config.TopicConfig(self.settings, lake.table.defaults())
        bronze, silver = create.get_topic_tables(lake.root, name)
        rule = OrderingRule.from_config(settings)
        return TopicLog(name, lake.root, "", lake.spark, bronze, silver, self.types, self.partitions, settings, rule)


def define(
    lake: LakeContext, name: str, declared: TopicDeclaration, live: TopicContext | None, *, has_same_mapping: bool
) -> Definition:
    """Complete a declaration with what it leaves to the live topic, and check it. Writes nothing.

    Raises:
        InvalidConfig: A type or a setting is invalid.
    """
    if live is None and (declared.key is None or declared.value is None):
        raise InvalidConfig(f"{name} does not exist.", effect=NOTHING_WRITTEN, fix="Declare its key and value.")
    settings = _combine_settings(config.parse(declared.settings), live)
    effective = config.TopicConfig(settings, lake.table.defaults())
    effective.check()
    key = _parse_side(lake, "key", declared.key, live)
    value = _parse_side(lake, "value", declared.value, live)
    if live is not None and has_same_mapping and effective.text("unknown.columns") == "add":
        value = _keep_added_columns(Types(key, value), live.types)
    types = Types(key, value)
    columns = {column.lower() for column, _, _ in list_flat_columns(key, value)}
    OrderingRule.from_config(effective).version_type(value)
    if soft_deletes.SETTING in settings:
        validate_flag(effective, types)
    target.require_all_separate(lake.spark, lake.root, name, effective)
    if live is not None:
        require_taken_tables(live, effective)
    comments = {}
    for path, comment in live.comments.items() if live else ():
        if path.partition(".")[0].lower() in columns:
            comments[path] = comment
    comments |= frames.parse_comments(lake.spark, key=declared.key, value=declared.value)
    return Definition(types, declared.partitions or (live.partitions if live else 1), settings, comments)


def _combine_settings(declared: Mapping[str, str], live: TopicContext | None) -> dict[str, str]:
    """Keep the stored settings that the file does not declare, as ``apply`` does."""
    if live is None:
        return dict(declared)
    stored = live.settings
    if STRATEGY in declared:
        stored = {name: text for name, text in stored.items() if name not in ORDERING}
    return {**stored, **declared}


def _parse_side(lake: LakeContext, side: str, declared: str | None, live: TopicContext | None) -> DataType:
    if declared is None and live is not None:
        return live.types.key if side == "key" else live.types.value
    return frames.parse_type(lake.spark, str(declared), what=side)


def _keep_added_columns(new: Types, old: Types) -> DataType:
    """Add the value columns that input has added. The files that had them may be gone."""
    if new.value.typeName() != "struct" or old.value.typeName() != "struct":
        return new.value
    declared = set(map(str.lower, flatten_types(new)))
    added = {name: kind for name, kind in flatten_type("value", old.value).items() if name.lower() not in declared}
    return build_struct({**flatten_type("value", new.value), **added}) if added else new.value


def compute_digest(*parts: Any) -> str:
    """Hash values that JSON can express, or whose text describes them."""
    return hashlib.sha256(json.dumps(parts, sort_keys=True, default=str).encode()).hexdigest()[:32]


def digest_section(declared: TopicDeclaration, sources: Sequence[Source]) -> str:
    """Hash a topic's section of the file, and the code of its transforms."""
    described = [(source.describe_settings(), loaded_with.describe_options(source)) for source in sources]
    return compute_digest(declared.key, declared.value, declared.partitions, config.parse(declared.settings), described)


def inherit_properties(live: TopicContext, sources: Sequence[Source], *, is_readable: bool) -> dict[str, str]:
    """Return what the live topic passes on at once. The switch adds the pause and the published tables."""
    kept = select_kept(Operation.REPLACE, live.properties)
    properties = {name: text for name, text in kept.items() if name not in NAME_PROPERTIES}
    if settled := SETTLED.read(live.properties):
        # `Lake.init` insists on a transform that it remembers.
        for name in TRANSFORM_SETTINGS if all(source.transform is None for source in sources) else ():
            for options in settled.values():
                if isinstance(options, dict):
                    options.pop(name, None)
        properties[SETTLED] = json.dumps(settled, sort_keys=True)
    if takeover := Takeover.parse(live.properties):
        properties |= takeover.restart().to_property()
    return properties | build_erasure_properties(live, is_readable=is_readable)


def find_orphans(lake: LakeContext, name: str) -> dict[TableRef, str]:
    """Find the default tables that a deleted topic of this name has left, each with the id of that topic."""
    orphans = {}
    for kind in TARGETS:
        table = target.resolve(lake.spark, lake.root, name, "true", kind)
        state = None if table is None else read_table_state(lake.spark, table)
        if table is not None and state and state.cursor and state.cursor.topic == name:
            orphans[table] = state.cursor.uuid
    return orphans


def claim_orphans(lake: LakeContext, orphans: Mapping[TableRef, str]) -> dict[str, str]:
    """Return the properties with which a new topic takes over those tables."""
    if not orphans:
        return {}
    columns = [name for table in orphans for name in tables.read(lake.spark, table).columns]
    return {
        PREDECESSORS: " ".join(dict.fromkeys(orphans.values())),
        FORMER_COLUMNS: json.dumps(list(dict.fromkeys(columns))),
    }


def require_publishable(planned: TopicLog, live: TopicContext) -> None:
    """Raise the error that would stop the publish after the switch. ``planned`` has the live topic's name."""
    former = FORMER_COLUMNS.read(ownership.build_succession(live.log, {}))
    for owner, table in ownership.list_owned(live.log):
        aimed = replace(planned, uuid=live.uuid).aim_at(owner.target)
        if target.is_same(table, target.locate(aimed)):
            state = read_state(owner, table)
            if state is not None and state.cursor is not None and state.foreign:
                raise ownership.build_changed_error(owner, table, state)
            publish.require_publishable(aimed, table, ownership.Predecessor(live.uuid, former, {}))


def find_staged(lake: LakeContext, name: str, basis: str) -> TopicContext | None:
    """Open the topic that an earlier attempt has built from the same basis."""
    staged = side_topics.read_state(lake.table, name).staged
    return open_context(lake, name + STAGED_SUFFIX) if staged and staged.basis == basis else None


def create_staged(lake: LakeContext, name: str, definition: Definition, properties: Mapping[str, str]) -> TopicContext:
    """Create the empty topic, in place of one from an earlier attempt. `confirm_staged` lets a repeat use it."""
    side_topics.discard(lake.table, name, staged=True)
    # Maintenance deletes tables that the lake knows nothing of.
    state = replace(side_topics.read_state(lake.table, name), staged=Staged("", lake.clock()))
    side_topics.store_state(lake.table, name, state)
    staged_name = name + STAGED_SUFFIX
    create.create_log(
        lake.spark,
        lake.root,
        staged_name,
        definition.types,
        partitions=definition.partitions,
        settings=definition.settings,
        comments=definition.comments,
        inherited={**properties, BELONGS_TO: name},
        now=lake.clock(),
    )
    staged = open_context(lake, staged_name)
    create.complete(staged.log, now=lake.clock())
    return staged


def confirm_staged(lake: LakeContext, name: str, staged: TopicContext, basis: str) -> None:
    """Register the topic, and remember what it was built from."""
    state = replace(side_topics.read_state(lake.table, name), staged=Staged(basis, lake.clock()))
    side_topics.store_state(lake.table, name, state, {staged.name: staged.uuid})
