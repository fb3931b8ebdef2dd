"""Change in a topic's section what an ``init --replace`` names, and nothing else. No I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

from lakelog.backfill.staging import ORDERING, STRATEGY
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import fold_name
from lakelog.model import soft_deletes
from lakelog.model.config import ALL_VECTORS, AUTO_VECTORS, HISTORY_COLUMNS, INFERRED, UNPUBLISHED_COLUMNS
from lakelog.model.delete_signs import list_delete_words
from lakelog.model.hints import name_option
from lakelog.model.input_settings import (
    ALIASES,
    ALL_COLUMNS,
    ALLOWED_HAZARDS,
    EXCEPT,
    IGNORED_DELETE,
    format_aliases,
    parse_aliases,
)
from lakelog.model.records import UNUSED_FIELD
from lakelog.model.toml_tables import flatten_table
from lakelog.model.topic_defaults import UNKNOWN_COLUMNS
from lakelog.model.transform import INPUT_TYPES, TRANSFORM, TRANSFORM_ARGS, TRANSFORM_SETTINGS
from lakelog.setup.init import NONE, Choices, split_names
from lakelog.setup.kept_options import LOCATION, find_source, list_sources
from lakelog.setup.topic_setup import SetupRequest
from lakelog.sources.configured import COMMON_SETTINGS, SOURCE_TYPES

LITERAL = r"'(?:[^'\\]|\\.)*'"
COLUMN_NAME = re.compile(r"`((?:[^`]|``)*)`(?=[\s:])|(\w+)(?=[\s:])")
COMMENT = re.compile(rf"(?i)\s+COMMENT\s+{LITERAL}$")
# The options of a source that decide which columns the topic has.
SHAPING = ("select", "preset", "decode", TRANSFORM, TRANSFORM_ARGS)
# What a sample could only guess for a source. An edit takes these from the request or from the section.
GUESSES = ("sync", "delete_when", "removed_rows", "file_order")


class SectionEdit:
    """An existing section, and the request that edits it.

    Args:
        earlier: The section's source that the request edits, if it has one.

    Attributes:
        source: That source with the request's options.
    """

    def __init__(self, request: SetupRequest, existing: Mapping[str, Any], earlier: dict[str, Any] | None) -> None:
        self._request = request
        self._existing = existing
        self._earlier = earlier
        self._settings = dict(flatten_table(existing.get("settings", {})))
        self._keys = split_columns(existing["key"])
        self._columns = self._keys | split_columns(existing["value"])
        self._types = split_columns(request.types or "")
        self.source = self._edit_source()
        options = (self.source.keys() | (earlier or {}).keys()) - {"name"}
        self._changed = {name for name in options if self.source.get(name) != (earlier or {}).get(name)}

    def _edit_source(self) -> dict[str, Any]:
        """Apply the request's options. A source at another location keeps those of its options that still apply."""
        request = self._request
        earlier = self._earlier or {}
        if find_source(request, [earlier] if earlier else []) is not None:
            # The section may spell the location with a variable.
            options = {name: value for name, value in request.source_table.items() if name not in LOCATION}
            return replace(request, source_table=options).override(earlier)
        known = {*SOURCE_TYPES[request.source.KIND].SETTINGS, *COMMON_SETTINGS, *TRANSFORM_SETTINGS} - {*LOCATION}
        kept = {name: value for name, value in earlier.items() if name in known}
        return {**request.source_table, **request.override(kept)}

    def needs_sample(self) -> bool:
        """Return whether the edit can change the source's columns, or names one that the topic lacks."""
        request = self._request
        is_flag_open = bool(request.infers_flag_type)
        return bool(self._changed or self._list_named() - self._columns.keys()) or request.history or is_flag_open

    def is_empty(self) -> bool:
        """Return whether the request changes nothing in the section."""
        return self.apply(None) == {**self._existing, "sources": list_sources(self._existing)}

    def is_declared_in_full(self) -> bool:
        """Return whether no type was inferred, so that another sample would change none."""
        return not any(map(self._is_inferred, self._columns))

    def complete_request(self) -> SetupRequest:
        """Return the request for a sample. It makes every choice, so that nothing is proposed."""
        request = self._request
        given = request.choices
        # The key of a message may be the topic's key without being a column.
        keys = None if request.source.KIND == "kafka" else ",".join(map(_get_name, self._keys.values()))
        choices = Choices(
            key_columns=given.key_columns or keys or None,
            order_by=given.order_by or _join(self._existing.get("order_by")) or NONE,
            delete_when=self.source.get("delete_when", NONE),
            sync=self.source.get("sync", False) if request.source.KIND == "directory" else None,
        )
        options = {name: value for name, value in self.source.items() if name not in ("sync", "delete_when", *LOCATION)}
        if TRANSFORM in self._changed and INPUT_TYPES not in request.source_table:
            options.pop(INPUT_TYPES, None)
        location = {name: value for name, value in request.source_table.items() if name in LOCATION}
        return replace(request, choices=choices, source_table={**location, **options})

    def apply(self, derived: Mapping[str, Any] | None) -> dict[str, Any]:
        """Return the edited section. ``derived`` is what a sample for `complete_request` gives, if one was taken."""
        source = dict(self.source)
        for name, value in derived["sources"][0].items() if derived else ():
            is_detected = name in ("decode", INPUT_TYPES) or name not in source
            if is_detected and name not in (*GUESSES, *LOCATION):
                source[name] = value
        sources = [source if item == self._earlier else item for item in list_sources(self._existing)] or [source]
        section = {**self._existing, **self._edit_types(derived), "sources": sources}
        settings = self._edit_settings(derived)
        if (order := self._request.choices.order_by) is not None:
            was_ordered = section.pop("order_by", None) or settings.get(STRATEGY, "offset") != "offset"
            settings = {name: value for name, value in settings.items() if name not in ORDERING}
            if names := split_names(order):
                section["order_by"] = names[0] if len(names) == 1 else names
            elif was_ordered or STRATEGY in self._settings:
                settings[STRATEGY] = "offset"
        settings |= self._request.settings
        if settings != self._settings:
            section["settings"] = settings
        return section

    def _list_named(self) -> set[str]:
        choices = self._request.choices
        return {*map(fold_name, [*split_names(choices.key_columns), *split_names(choices.order_by)]), *self._types}

    def _is_inferred(self, name: str) -> bool:
        items = [fold_name(item.strip()) for item in _join(self._settings.get(INFERRED)).split(",")]
        return EXCEPT + name not in items and (ALL_COLUMNS in items or name in items)

    def _edit_types(self, derived: Mapping[str, Any] | None) -> dict[str, str]:
        """Return the key and the value where they change."""
        columns = self._merge_columns(derived)
        keys = [fold_name(name) for name in split_names(self._request.choices.key_columns)] or list(self._keys)
        if not columns or (columns == self._columns and keys == list(self._keys)):
            return {}
        if missing := [name for name in keys if name not in columns]:
            raise InvalidRequest(
                f"The source no longer gives the key column {missing[0]}.",
                effect=NOTHING_WRITTEN,
                fix=f"Name the new key with {name_option('key_columns')}.",
            )
        values = [text for name, text in columns.items() if name not in (*keys, UNUSED_FIELD)]
        types = {"key": ", ".join(columns[name] for name in keys) or self._existing["key"]}
        if split_columns(self._existing["value"]):
            types["value"] = ", ".join(values) or f"{UNUSED_FIELD} BOOLEAN"
        return types

    def _merge_columns(self, derived: Mapping[str, Any] | None) -> dict[str, str]:
        """Return the text of each column. A declared type stays, and an inferred one follows the sample."""
        columns = dict(self._columns)
        if derived is not None:
            sampled = split_columns(derived["key"]) | split_columns(derived["value"])
            is_reshaped = not self._changed.isdisjoint(SHAPING)
            if is_reshaped:
                columns = {name: text for name, text in columns.items() if name in sampled}
            takes_new = is_reshaped or self._settings.get(UNKNOWN_COLUMNS) == "add"
            for name, text in sampled.items():
                if name in columns and self._is_inferred(name):
                    columns[name] = _keep_comment(text, columns[name])
                elif name not in columns and (takes_new or name in self._list_named()):
                    columns[name] = text
        for name, text in self._types.items():
            if name in columns:
                columns[name] = _keep_comment(text, columns[name])
        aliases = self._edit_aliases(derived)
        return {name: text for name, text in columns.items() if name not in map(fold_name, aliases)}

    def _edit_aliases(self, derived: Mapping[str, Any] | None) -> dict[str, str]:
        """Return the aliases. One that the request names as a column is a column of its own from now on."""
        aliases = parse_aliases(_join(self._settings.get(ALIASES)))
        if derived is not None:
            found = parse_aliases(derived.get("settings", {}).get(ALIASES, ""))
            aliases |= {alias: name for alias, name in found.items() if fold_name(alias) not in self._columns}
        return {alias: name for alias, name in aliases.items() if fold_name(alias) not in self._list_named()}

    def _edit_settings(self, derived: Mapping[str, Any] | None) -> dict[str, Any]:
        request = self._request
        settings = dict(self._settings)
        followed: Collection[str] = ()
        if request.history or request.infers_flag_type:
            followed = (HISTORY_COLUMNS, soft_deletes.SETTING, UNPUBLISHED_COLUMNS)
        for name, value in derived.get("settings", {}).items() if derived else ():
            if name in followed:
                settings[name] = value
        if declared := [_get_name(text) for name, text in self._types.items() if self._is_inferred(name)]:
            settings[INFERRED] = ",".join([_join(settings[INFERRED]), *(EXCEPT + name for name in declared)])
        if (aliases := self._edit_aliases(derived)) != parse_aliases(_join(settings.get(ALIASES))):
            settings[ALIASES] = format_aliases(aliases)
        allowed = split_names(_join(settings.get(ALLOWED_HAZARDS)))
        has_marks = any(map(list_delete_words, self._merge_columns(derived)))
        if request.choices.delete_when in (NONE, "") and has_marks and IGNORED_DELETE not in allowed:
            settings[ALLOWED_HAZARDS] = ",".join([*allowed, IGNORED_DELETE])
        if request.deletion_vectors:
            settings.pop(AUTO_VECTORS, None)
            settings |= ALL_VECTORS
        return settings


def split_columns(declaration: str) -> dict[str, str]:
    """Return the text of each column of a declaration, by `fold_name`. A plain type has none."""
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
    columns = [text.strip() for text in texts if COLUMN_NAME.match(text.strip())]
    return {fold_name(_get_name(text)): text for text in columns}


def _get_name(column: str) -> str:
    match = COLUMN_NAME.match(column)
    assert match is not None
    return match[2] or match[1].replace("``", "`")


def _keep_comment(column: str, earlier: str) -> str:
    comment = COMMENT.search(earlier)
    return column if comment is None else COMMENT.sub("", column) + comment[0]


def _join(value: Any) -> str:
    return ",".join(map(str, value)) if isinstance(value, list) else str(value or "")
