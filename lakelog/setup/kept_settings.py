"""Combine the section that ``init --replace`` has derived with the settings that the topic had. No I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

from lakelog.api.operations.topics.inheritance import Inheritance
from lakelog.ingest.columns import fold_name
from lakelog.model import topic_defaults
from lakelog.model.config import AUTO_VECTORS, INFERRED, format_setting
from lakelog.model.input_settings import ALIASES, ALLOWED_HAZARDS, HAZARD_POLICY, format_aliases, parse_aliases
from lakelog.model.mapping import find_references
from lakelog.model.names import quote_literal
from lakelog.model.targets import TABLE_SETTINGS, follows_name
from lakelog.model.toml_tables import flatten_table
from lakelog.model.topic_properties import GIVEN_HAZARDS
from lakelog.publishing import target
from lakelog.setup.init import NONE
from lakelog.setup.topic_setup import SetupRequest
from lakelog.sources.databases.config import REPLICA_OF

STRATEGY = "compaction.strategy"
ORDERING = (STRATEGY, "compaction.strategy.column", "compaction.strategy.header", "compaction.header.encoding")
# What `init` sets only as a starting point. Its other settings follow from the sample or the user's choices.
STARTING_POINTS = {name: format_setting(value) for name, value in topic_defaults.INIT.items()}
LITERAL = r"'(?:[^'\\]|\\.)*'"
COLUMN_NAME = re.compile(r"`((?:[^`]|``)*)`(?=\s)|(\w+)(?=\s)")


class Kept(NamedTuple):
    """The new section, and the settings that stay in the lake, whether it declares them or not."""

    section: dict[str, Any]
    stored: dict[str, str]


def keep_settings(
    request: SetupRequest,
    derived: Mapping[str, Any],
    existing: Mapping[str, Any],
    old: Inheritance,
    *,
    had_gaps: bool = False,
) -> Kept:
    """Add what still applies of a topic and its ``existing`` section to a ``derived`` one.

    Where the two disagree, the section wins as in ``apply``, unless it only has what ``init`` once put there.

    Args:
        had_gaps: The topic has read Kafka or JSON. ``init`` does not choose ``input.hazards=fail`` for those, so that
            value is the user's. Its own ``fail`` is relaxed if the files have come to differ in their columns.
    """
    declared = {name: _join(value) for name, value in flatten_table(existing.get("settings", {}))}
    earlier = combine_settings(declared, old)
    for name, start in STARTING_POINTS.items():
        initial = (start, topic_defaults.HAZARDS_WITH_GAPS) if name == HAZARD_POLICY else (start,)
        if format_setting(declared.get(name)) in initial and old.settings.get(name, start) != start:
            earlier[name] = old.settings[name]
    is_given = old.properties.get(GIVEN_HAZARDS) == "fail"
    if had_gaps and not is_given and declared.get(HAZARD_POLICY) == topic_defaults.HAZARDS_WITH_GAPS:
        earlier[HAZARD_POLICY] = old.settings.get(HAZARD_POLICY, topic_defaults.HAZARDS_WITH_GAPS)
    deliberate = [HAZARD_POLICY] if had_gaps or is_given else []
    settings = dict(derived.get("settings", {}))
    has_new_order = "order_by" in derived or STRATEGY in settings or request.choices.order_by == NONE
    outdated = [INFERRED, REPLICA_OF, ALIASES]
    if has_new_order or earlier.get(STRATEGY) == "column":
        outdated += ORDERING
    for name, value in earlier.items():
        is_changed = name in STARTING_POINTS and format_setting(value) != STARTING_POINTS[name]
        if name in settings and (is_changed or name in deliberate):
            settings[name] = value
        elif name in declared and name not in outdated:
            settings.setdefault(name, value)
    if ALLOWED_HAZARDS in settings:
        allowed = f"{earlier.get(ALLOWED_HAZARDS, '')},{settings[ALLOWED_HAZARDS]}".replace(" ", "").split(",")
        settings[ALLOWED_HAZARDS] = ",".join(dict.fromkeys(filter(None, allowed)))
    # Without a published table, other tools read the latest table, and may not support deletion vectors.
    if AUTO_VECTORS not in earlier and not target.is_enabled(settings.get(target.SETTING, True)):
        settings.pop(AUTO_VECTORS, None)
    aliases = _keep_aliases(request, derived, parse_aliases(earlier.get(ALIASES, "")))
    if aliases:
        settings[ALIASES] = format_aliases(aliases)

    section = {**derived, "settings": {**settings, **request.settings}}
    for side in ("key", "value"):
        section[side] = _edit_columns(derived[side], old.comments, omitted=aliases)
    if (partitions := existing.get("partitions", old.partitions)) != 1:
        section.setdefault("partitions", partitions)
    if "compare" in existing:
        section["compare"] = existing["compare"]
    # A table that the request moves is no longer one that the new topic has to keep.
    outdated += [name for name in TABLE_SETTINGS if name in request.settings]
    stored = {name: text for name, text in old.settings.items() if name not in outdated}
    if aliases:
        stored[ALIASES] = format_aliases(aliases)
    return Kept(section, stored)


def combine_settings(declared: Mapping[str, Any], old: Inheritance) -> dict[str, Any]:
    """Combine a section's settings with those of its topic. The section wins, unless it would abandon a table.

    A published table that the topic names stays if the section only has the ``true`` of a setup. The table that a copy
    has taken over also stays if the section's value contains ``{topic}``, as it does in ``apply``.
    """
    combined = {**old.settings, **declared}
    for name in TABLE_SETTINGS:
        stored_table = old.settings.get(name, "")
        declared_table = format_setting(declared.get(name, ""))
        is_named = target.is_enabled(stored_table) and not follows_name(stored_table)
        if is_named and (declared_table == "true" or (old.is_copy and follows_name(declared_table))):
            combined[name] = stored_table
    return combined


def record_given(request: SetupRequest) -> dict[str, str]:
    """Return the properties of the log that `keep_settings` needs from a setup."""
    return {GIVEN_HAZARDS: "fail"} if request.settings.get(HAZARD_POLICY) == "fail" else {}


def _join(value: Any) -> Any:
    return ",".join(map(str, value)) if isinstance(value, list) else value


def _keep_aliases(request: SetupRequest, derived: Mapping[str, Any], earlier: Mapping[str, str]) -> dict[str, str]:
    """Return the derived aliases, and the earlier ones whose column exists and whose name no choice refers to."""
    aliases = parse_aliases(derived.get("settings", {}).get(ALIASES, ""))
    if ALIASES in request.settings:
        return {}
    keys = _split_columns(derived["key"])
    columns = keys | _split_columns(derived["value"])
    named = {*keys, *(fold_name(path[0]) for path in find_references(request.types, _join(derived.get("order_by"))))}
    named |= set(map(fold_name, [*aliases, *aliases.values()]))
    return aliases | {
        alias: column
        for alias, column in earlier.items()
        if fold_name(column) in columns and fold_name(alias) not in named
    }


def _edit_columns(declaration: str, comments: Mapping[str, str], *, omitted: Collection[str]) -> str:
    """Give the columns of a declaration their comments, and leave some out."""
    columns = _split_columns(declaration)
    for name, comment in comments.items():
        if fold_name(name) in columns:
            bare = re.sub(rf" COMMENT {LITERAL}$", "", columns[fold_name(name)])
            columns[fold_name(name)] = f"{bare} COMMENT {quote_literal(comment)}"
    return ", ".join(text for name, text in columns.items() if name not in map(fold_name, omitted)) or declaration


def _split_columns(declaration: str) -> dict[str, str]:
    """Return the text of each column that ``init`` has declared, by `fold_name`. A plain type has none."""
    texts = [""]
    depth = 0
    for token in re.findall(rf"`[^`]*`|{LITERAL}|.", declaration, re.DOTALL):
        if token in ("<", "("):
            depth += 1
        elif token in (">", ")"):
            depth -= 1
        if token == "," and not depth:
            texts.append("")
        else:
            texts[-1] += token
    matches = [COLUMN_NAME.match(text.strip()) for text in texts]
    return {fold_name(match[2] or match[1].replace("``", "`")): match.string for match in matches if match}
