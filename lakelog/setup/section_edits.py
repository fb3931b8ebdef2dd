"""Make ``topic configure`` and ``topic copy --take-published`` in a declared topic's section, which owns it."""

from __future__ import annotations

import copy
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from lakelog.api.operations.topics import configuration
from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.model import config
from lakelog.model.environment import PREFIX
from lakelog.model.names import quote_identifier
from lakelog.model.ordering import add_order_by
from lakelog.model.records import format_ddl
from lakelog.model.targets import TARGETS
from lakelog.model.toml_text import format_key, format_value
from lakelog.model.type_text import list_leaves, parse_leaves
from lakelog.project.draft import ConfigDraft
from lakelog.project.settings import Settings
from lakelog.publishing import target
from lakelog.setup.keywords import parse_topic_settings

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.model.results import TopicDescription

ORDERING = ("compaction.strategy", "compaction.strategy.column")


def configure_topic(
    settings: Settings,
    name: str,
    changes: Mapping[str, str | None],
    value: str | None,
    open_topic: Callable[[], TopicContext],
) -> TopicDescription:
    """Change a topic in the lake, and in the file if that declares it. None resets a setting.

    Other differences between the two stay, so that an outdated checkout changes nothing that was not asked for.

    Raises:
        InvalidConfig: A change is invalid, or the file is read-only.
    """
    if settings.file is None or name not in settings.topics:
        config.parse({setting: text for setting, text in changes.items() if text is not None})
        return configuration.configure_topic(open_topic(), changes, value=value)
    draft = _open_draft(settings)
    before = draft.content["topics"][name]
    written = _spell_settings(changes, draft)
    section = _change_settings(before, written)
    if value is not None:
        section["value"] = value
    if section != before:
        draft.put("topics", name, section)
        _require_writable(draft, name, _describe_edits(written, value))
    # A setting that the section no longer has may still be among the file's defaults.
    declared = draft.settings.topics[name].settings
    described = configuration.configure_topic(
        open_topic(), {setting: declared.get(setting) for setting in changes}, value=value
    )
    draft.write()
    return described


def hand_over_section(
    settings: Settings, old: TopicContext, name: str, make_copy: Callable[[], TopicContext]
) -> TopicContext:
    """Make a copy that takes over a topic's published tables, and give it the topic's section, if there is one.

    Raises:
        InvalidConfig: The file is read-only.
    """
    if settings.file is None or settings.topics.keys().isdisjoint({old.name, name}):
        return make_copy()
    draft = _open_draft(settings)
    sections = draft.content["topics"]
    lines = [f"rename the section to [topics.{name}], and give it the copy's types"]
    for kind in TARGETS:
        if (table := target.locate(old.log.aim_at(kind))) is not None:
            lines.append(f"set {format_key(kind.setting)} = {format_value(str(table))}")
    _require_writable(draft, old.name, lines)
    new = make_copy()
    if name not in sections:
        draft.rename("topics", old.name, name)
    elif old.name in sections:
        old.refresh()
        draft.put("topics", old.name, _follow_topic(sections[old.name], draft, old))
    draft.put("topics", name, _follow_topic(sections.get(name, sections.get(old.name)), draft, new))
    draft.write()
    return new


def _open_draft(settings: Settings) -> ConfigDraft:
    return ConfigDraft(root=settings.root, config=str(settings.file), adds_root=False)


def _require_writable(draft: ConfigDraft, name: str, edits: list[str]) -> None:
    if not draft.is_writable:
        raise InvalidConfig(
            f"{draft.file} declares {name}, and is read-only.",
            effect=NOTHING_WRITTEN,
            fix=f"Edit [topics.{name}] where the file is maintained: {'; '.join(edits)}. Then deploy it, and run"
            f" {draft.settings.apply_hint}.",
            file=str(draft.file),
            edits=edits,
        )


def _describe_edits(settings: Mapping[str, Any], value: str | None) -> list[str]:
    edits = [] if value is None else [f"set value = {format_value(value)}"]
    for setting, item in settings.items():
        if item is None:
            edits.append(f"remove {format_key(setting)} from its settings")
        else:
            edits.append(f"put {format_key(setting)} = {format_value(item)} in its settings")
    return edits


def _spell_settings(changes: Mapping[str, str | None], draft: ConfigDraft) -> dict[str, Any]:
    """Validate settings, and return them as they would be written in the file by hand."""
    literal = {name: text for name, text in changes.items() if text is not None and not text.startswith(PREFIX)}
    written: dict[str, Any] = {**changes, **parse_topic_settings(literal, draft.file.parent.resolve())}
    for name, text in written.items():
        if text in ("true", "false"):
            written[name] = text == "true"
        elif isinstance(text, str) and text.removeprefix("-").isdecimal() and str(int(text)) == text:
            written[name] = int(text)
    return written


def _change_settings(section: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of a section with other settings. None removes one."""
    changed = copy.deepcopy(dict(section))
    settings = changed.get("settings", {})
    if "order_by" in changed and not changes.keys().isdisjoint(ORDERING):
        changes = {**add_order_by({}, changed.pop("order_by")), **changes}
    for name, value in changes.items():
        table, key = _find_entry(settings, name) or (settings, name)
        if value is None:
            table.pop(key, None)
        else:
            table[key] = value
    if settings:
        changed["settings"] = settings
    return changed


def _find_entry(table: dict[str, Any], name: str) -> tuple[dict[str, Any], str] | None:
    """Return the table and the key of a setting, whose dotted name TOML may have read as nested tables."""
    for key, value in table.items():
        if not isinstance(value, dict):
            if key == name:
                return table, key
        elif name.startswith(f"{key}.") and (found := _find_entry(value, name.removeprefix(f"{key}."))):
            return found
    return None


def _follow_topic(section: Mapping[str, Any], draft: ConfigDraft, topic: TopicContext) -> dict[str, Any]:
    """Return a section in which everything that it declares is as the topic has it."""
    declared = config.TopicConfig(config.parse(draft.settings.topics[topic.name].settings))
    changes = {}
    for setting in draft.settings.topics[topic.name].settings:
        if declared.text(setting) != topic.config.text(setting):
            changes[setting] = topic.config.text(setting)
    followed = _change_settings(section, _spell_settings(changes, draft))
    for side in ("key", "value"):
        data_type = getattr(topic.types, side)
        if side in section and parse_leaves(section[side]) != list_leaves(data_type):
            followed[side] = _declare_type(data_type)
    if "partitions" in section:
        followed["partitions"] = topic.partitions
    return followed


def _declare_type(data_type: Any) -> str:
    if data_type.typeName() != "struct":
        return format_ddl(data_type)
    return ", ".join(f"{quote_identifier(field.name)} {format_ddl(field.dataType)}" for field in data_type.fields)
