"""Report what a transform did in an append: its rows in and out, and new columns that an adopted table ignores."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from lakelog.errors import LakelogError
from lakelog.ingest.columns import clean_name, fold_name
from lakelog.ingest.inputs.drift import fill_untyped
from lakelog.ingest.inputs.tabular import flatten_type, flatten_types
from lakelog.model.hints import spell_command
from lakelog.model.names import quote_identifier
from lakelog.model.records import FLAT_FIELDS, format_ddl, make_nullable
from lakelog.model.results import Appended
from lakelog.model.results.writes import TransformedAppend
from lakelog.model.retry import retry_on_conflict
from lakelog.model.text import choose_source_hint
from lakelog.model.topic_defaults import UNKNOWN_COLUMNS
from lakelog.model.topic_properties import TAKEOVER, UNSTORED_COLUMNS
from lakelog.model.transform import Returned, Transform
from lakelog.storage import table_properties

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

    from lakelog.api.binding.context import TopicContext


def report_transform(
    topic: TopicContext, transform: Transform, appended: Appended, returned: Returned
) -> TransformedAppend:
    """Add what the function did to the result of its append. Cost: none, but one commit with a warning."""
    result = TransformedAppend(**vars(appended), rows_in=returned.rows_in, rows_out=returned.rows_out)
    properties = topic.properties
    if TAKEOVER not in properties or topic.config.text(UNKNOWN_COLUMNS) != "ignore":
        return result
    mentioned = UNSTORED_COLUMNS.read(properties, topic.name)
    known = set(map(fold_name, [*flatten_types(topic.types), *FLAT_FIELDS, *mentioned]))
    new = {name: data_type for name, data_type in returned.columns.items() if fold_name(name) not in known}
    if not new:
        return result
    changes: dict[str, str] = {UNSTORED_COLUMNS: json.dumps([*mentioned, *new])}
    # The records are committed. If this fails, the next append only warns again.
    with contextlib.suppress(LakelogError):
        retry_on_conflict(topic.bronze, lambda: table_properties.change(topic.spark, topic.bronze, changes))
        topic.refresh()
    return replace(result, warnings={**result.warnings, _describe_ignored(topic, transform, new): 0})


def _declare(columns: Mapping[str, DataType]) -> str:
    return ", ".join(
        f"{quote_identifier(clean_name(name))} {format_ddl(make_nullable(fill_untyped(data_type)))}"
        for name, data_type in columns.items()
    )


def _describe_ignored(topic: TopicContext, transform: Transform, columns: Mapping[str, DataType]) -> str:
    value = _declare({**flatten_type("value", topic.types.value), **columns})
    fix = choose_source_hint(
        f"call lake.topic({topic.name!r}).configure(value={value!r})",
        f'add "{_declare(columns)}" to the value of {topic.name} in lakelog.toml, and run `{spell_command("apply")}`',
    )
    return (
        f"The transform {transform} now returns {', '.join(columns)}, which the adopted table lacks and ignores"
        f" ({UNKNOWN_COLUMNS}=ignore). To store that from then on, {fix}. This warning is not repeated."
    )
