"""Give a replica's topic other column names or types, under its own name and with its own published table.

The log is copied with the new columns to a temporary topic. Then the topic is deleted, and the temporary one is copied
back. Nothing is deleted before the first copy carries `PLAN`, from which any later run can finish the steps. The
published table is not touched: the next publish takes it over in one commit, after the run has loaded and audited.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.context import TopicContext
from lakelog.api.binding.lake_context import LakeContext
from lakelog.api.operations.recovery.lake_snapshots import list_lake_snapshots
from lakelog.api.operations.topics import copying, lifecycle
from lakelog.errors import NOTHING_WRITTEN, Conflict, Invalid, InvalidRequest, LakelogError, NotFound, extend_message
from lakelog.ingest.inputs.tabular import flatten_type, flatten_types
from lakelog.ingest.values.texts import is_number
from lakelog.maintenance.delete import read_topic_uuid
from lakelog.model.hints import copy_hint
from lakelog.model.names import quote_identifier
from lakelog.model.records import format_ddl
from lakelog.model.targets import TABLE_SETTINGS
from lakelog.model.topic_properties import REBUILD_PLAN as PLAN
from lakelog.model.topic_properties import Operation, select_kept
from lakelog.model.warning import omit_warnings
from lakelog.model.widening import build_struct
from lakelog.publishing import target
from lakelog.publishing.ownership import build_succession
from lakelog.storage import table_properties
from lakelog.storage.table_properties import PREFIX

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

TEMPORARY_NAME = re.compile(r".+_rebuild_[0-9a-f]{12}")
# The temporary topic is neither published nor loaded. A suite for the old columns must not stop the copy back.
SUSPENDED = {**dict.fromkeys(TABLE_SETTINGS, "false"), "replica.of": "", "quality.suites": ""}
NOTICE = (
    "The topic was rebuilt with these columns, and its published table gets them. Earlier records were converted."
    " Snapshots, table versions and consumer positions start again."
)


def rebuild_topic(
    topic: TopicContext, renamed: Mapping[str, str], retyped: Mapping[str, DataType], reason: str, section: str
) -> None:
    """Rename and convert columns, and reload ``topic``. An earlier value that the new type cannot hold becomes NULL.

    Args:
        renamed: The new names of some columns.
        retyped: The new types of some columns, by their present names.
        reason: What has changed, for errors.
        section: The header of the table's section in lakelog.toml, for advice.

    Raises:
        InvalidRequest: The topic has a named snapshot, or its keys cannot be converted. Nothing was written.

    Cost: two copies of the log, and a merge of each.
    """
    lake = LakeContext.open(topic.spark, topic.root, clock=topic.clock)
    select = []
    for name, old in flatten_types(topic.types).items():
        converted = _build_conversion_sql(quote_identifier(name), old, retyped.get(name, old))
        select.append(f"{converted} AS {quote_identifier(renamed.get(name, name))}")
    if named := [
        snapshot.name for snapshot in list_lake_snapshots(lake) if snapshot.topic == topic.name and snapshot.name
    ]:
        raise InvalidRequest(
            f"{topic.name}: {reason}. A rebuild of the topic would lose its snapshot {named[0]}.",
            effect=NOTHING_WRITTEN,
            fix=f"To keep both, run {copy_hint(topic.name, select=', '.join(select), take_published=True)}, and set"
            f' topic = "NEW" under {section}.',
        )
    types = {side: _format_side(side, topic, renamed, retyped) for side in ("key", "value")}
    temporary = _build_prefix(topic.name) + topic.uuid.replace("-", "")[:12]
    with contextlib.suppress(NotFound):
        lifecycle.delete_topic(lake, temporary, dry_run=False)
    try:
        copy = _copy(lake, topic.name, temporary, select=select, config=SUSPENDED, **types)
    except Invalid as error:
        raise InvalidRequest(
            f"{topic.name}: {reason}, but its log cannot be converted.",
            effect=NOTHING_WRITTEN,
            fix=f'To load the table into a new topic, set topic = "NEW" under {section}. The cause is: {error}',
        ) from error
    table_properties.change(topic.spark, copy.bronze, {PLAN: json.dumps(_build_plan(topic, renamed))})
    # Another run may be at work on it too, and finish first.
    with contextlib.suppress(NotFound):
        _finish(lake, temporary)
    topic.cached_end = None
    topic.refresh()


def list_interrupted(lake: LakeContext) -> list[str]:
    """List the topics that have the name of a temporary one. Starts no Spark job."""
    return [name for name in (lake.list_topics() if lake.is_lake() else []) if TEMPORARY_NAME.fullmatch(name)]


def finish_interrupted(
    lake: LakeContext, list_running: Callable[[Collection[str]], list[str]]
) -> dict[str, LakelogError]:
    """Finish the rebuilds that have made their first copy. The next load repeats one that has not.

    ``list_running`` tells which topics have a run in another process. Their rebuilds are left to that run.

    Returns:
        The error of each rebuild that failed again, by the name of its temporary topic. See `find_failure`.
    """
    failures: dict[str, LakelogError] = {}
    for temporary in list_interrupted(lake):
        if lake.is_lake() and (running := list_running([temporary.rpartition("_rebuild_")[0]])):
            message = f"{running[0]}: another run is rebuilding the topic."
            failures[temporary] = Conflict(message, fix="Retry later.", name="RUN_IN_PROGRESS")
            continue
        try:
            with contextlib.suppress(NotFound):
                _finish(lake, temporary)
        except LakelogError as error:
            extend_message(error, before=f"The rebuild from {temporary} is unfinished, and each run tries it again.")
            failures[temporary] = error
    return failures


def find_failure(name: str, failures: Mapping[str, LakelogError]) -> LakelogError | None:
    """Return a topic's error in the result of `finish_interrupted`, if it has one."""
    return next((error for temporary, error in failures.items() if is_in_progress(name, [temporary])), None)


def is_in_progress(name: str, topics: Collection[str]) -> bool:
    """Return whether a topic has a temporary copy among ``topics``."""
    return any(TEMPORARY_NAME.fullmatch(other) and other.startswith(_build_prefix(name)) for other in topics)


def _build_prefix(name: str) -> str:
    return f"{name[:170]}_rebuild_"


def _build_plan(topic: TopicContext, renamed: Mapping[str, str]) -> dict[str, Any]:
    # The topic may have been paused during the copy.
    topic.refresh()
    stored = topic.properties
    suspended = {PREFIX + setting: stored.get(PREFIX + setting) for setting in SUSPENDED}
    return {
        "topic": topic.name,
        "uuid": topic.uuid,
        "published": topic.config.text(target.SETTING),
        "properties": {**suspended, **select_kept(Operation.REBUILD, stored), **build_succession(topic.log, renamed)},
    }


def _finish(lake: LakeContext, temporary: str) -> None:
    """Replace a topic by its temporary copy. Each step can be repeated."""
    try:
        stored = lake.open_registered(temporary).properties
    except NotFound:
        # Its deletion, which is the last step, was interrupted.
        lifecycle.delete_topic(lake, temporary, dry_run=False)
        return
    if PLAN not in stored:
        return
    plan = PLAN.read(stored)
    name = plan["topic"]
    if plan["uuid"] in (lake.get_registered_uuid(name), read_topic_uuid(lake.spark, lake.root, name)):
        lifecycle.delete_topic(lake, name, dry_run=False, keeps_views=True)
    # The copy gets its published table afterwards, so that no rule of that table can stop it.
    rebuilt = _copy(lake, temporary, name, reserved=target.resolve(lake.spark, lake.root, name, plan["published"]))
    table_properties.change(lake.spark, rebuilt.bronze, plan["properties"])
    lifecycle.delete_topic(lake, temporary, dry_run=False)


def _copy(lake: LakeContext, old: str, new: str, **options: Any) -> TopicContext:
    # They are about what stays with the old name, such as the quality suites.
    with omit_warnings(about=[old]):
        return copying.copy_topic(lake, old, new, is_replica=True, **options)


def _format_side(side: str, topic: TopicContext, renamed: Mapping[str, str], retyped: Mapping[str, DataType]) -> str:
    fields = flatten_type(side, getattr(topic.types, side))
    return format_ddl(build_struct({renamed.get(name, name): retyped.get(name, old) for name, old in fields.items()}))


def _build_conversion_sql(column: str, old: DataType, new: DataType) -> str:
    """Return Spark SQL that converts a value as well as it can. The next load brings the database's own result."""
    from pyspark.sql.types import ArrayType

    source = format_ddl(old)
    target = format_ddl(new)
    if source == target:
        return column
    if isinstance(old, ArrayType) and isinstance(new, ArrayType):
        return f"transform({column}, item -> {_build_conversion_sql('item', old.elementType, new.elementType)})"
    if isinstance(new, ArrayType):
        return f"CAST(NULL AS {target})"
    if all(is_number(ddl) or ddl == "boolean" for ddl in (source, target)):
        return f"try_cast({column} AS {target})"
    return f"try_cast({'hex' if source == 'binary' else 'string'}({column}) AS {target})"
