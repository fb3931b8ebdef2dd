"""Translate between the options of ``lakelog init`` and the keywords of `Lake.init`."""

from __future__ import annotations

import math
import os
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, InvalidRequest
from lakelog.ingest.messages.decoding import normalize_decode
from lakelog.model import config, soft_deletes
from lakelog.model.config import did_you_mean
from lakelog.model.toml_tables import SettingType, flatten_table
from lakelog.model.toml_text import format_value
from lakelog.model.transform import TRANSFORM_ARGS
from lakelog.project.settings import to_toml_types
from lakelog.project.source_options import parse_decode_option
from lakelog.setup.init import NONE
from lakelog.sources.configured import COMMON_SETTINGS
from lakelog.sources.files.options import FOLDER_OPTIONS
from lakelog.sources.files.settings import DirectorySettings
from lakelog.sources.kafka.settings import KafkaSettings
from lakelog.sources.table.settings import TableSettings

# The keywords that become settings of the source. Its location and the choices have arguments of their own.
SOURCE_KEYWORDS: dict[str, SettingType] = {
    name: expected
    for name, expected in {
        **DirectorySettings.SETTINGS,
        **TableSettings.SETTINGS,
        **KafkaSettings.SETTINGS,
        **COMMON_SETTINGS,
    }.items()
    if name not in ("bootstrap_servers", "sync", "delete_when")
} | {"partial": bool, "ignore_nulls": bool}
KEYWORDS: dict[str, SettingType] = {
    **dict.fromkeys(("key_columns", "order_by", "delete_when", "types", "soft_delete"), str),
    **dict.fromkeys(("sync", "replace", "confirm", "yes", "dry_run", "deletion_vectors", "history"), bool),
    "settings": dict,
    **SOURCE_KEYWORDS,
}


def parse_location(source: object) -> str:
    """Return the text of a source's path or URI. Raises `InvalidRequest` for anything else, such as a DataFrame."""
    if not isinstance(source, (str, os.PathLike)) or source == "":
        raise InvalidRequest(
            f"source is {source!r:.60}.",
            effect=NOTHING_WRITTEN,
            fix="Name a directory, a Delta table or kafka://HOST:PORT/TOPIC. To load a DataFrame, use"
            " create_topic() and append().",
        )
    return os.fsdecode(source)


def parse_source_keywords(keywords: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of a source for the keywords that were given. Raises `InvalidRequest` for an unknown one."""
    settings: dict[str, Any] = {}
    for name, value in keywords.items():
        if name not in SOURCE_KEYWORDS:
            raise InvalidRequest(
                f"init has no argument {name}.{did_you_mean(name, KEYWORDS)}",
                effect=NOTHING_WRITTEN,
                fix=f"Use one of {', '.join(KEYWORDS)}.",
            )
        is_negatable = name in FOLDER_OPTIONS and FOLDER_OPTIONS[name].negatable
        if value is not None and (value is not False or is_negatable):
            settings |= to_toml_types({name: value})
    if isinstance(decode := settings.get("decode"), str):
        settings["decode"] = parse_decode_option(decode, Path.cwd())
    elif decode is not None:
        settings["decode"] = normalize_decode(decode, "decode", Path.cwd())
    return settings


def parse_source_assignments(assignments: Mapping[str, str | None]) -> dict[str, Any]:
    """Return the keywords for ``--source-option NAME=VALUE``. ``options.kafka.client.id`` is an entry of a table."""
    keywords: dict[str, Any] = {}
    for path, text in assignments.items():
        name, _, entry = path.partition(".")
        expected = int if name == "starting_offsets" else SOURCE_KEYWORDS.get(name)
        if name == TRANSFORM_ARGS and entry and isinstance(keywords.setdefault(name, {}), dict):
            _assign_argument(keywords[name], entry, text or "")
            continue
        value: object = text
        if expected is bool and text in ("true", "false"):
            value = text == "true"
        elif expected is int and text and text.isdecimal():
            value = int(text)
        if entry and isinstance(keywords.setdefault(name, {}), dict):
            keywords[name][entry] = value
        else:
            keywords[name] = value
    return keywords


def _assign_argument(arguments: dict[str, Any], path: str, text: str) -> None:
    """Set one of a transform's arguments. ``renames.zip`` is an entry of the table ``renames``."""
    name, _, entry = path.partition(".")
    if not entry:
        arguments[name] = _parse_argument(text)
    elif isinstance(arguments.setdefault(name, {}), dict):
        _assign_argument(arguments[name], entry, text)
    else:
        raise InvalidConfig(f"{TRANSFORM_ARGS}: {name} is given both a value and the entry {entry}.", setting=name)


def _parse_argument(text: str) -> object:
    """Read TOML's booleans, numbers, arrays, tables and quoted strings. Anything else is text, such as 007 or 1.10."""
    try:
        value = tomllib.loads(f"value = {text}")["value"]
    except tomllib.TOMLDecodeError:
        return text
    is_exact_number = isinstance(value, (int, float)) and math.isfinite(value) and format_value(value) == text
    return value if is_exact_number or isinstance(value, (str, list, dict)) else text


def parse_topic_settings(settings: object, folder: Path) -> dict[str, Any]:
    """Validate topic settings, and return them for a configuration whose relative paths start at ``folder``.

    Raises:
        InvalidConfig: A name is unknown or a value is invalid.
    """
    if not isinstance(settings, (Mapping, type(None))):
        raise InvalidRequest(
            f"settings is {settings!r}.",
            effect=NOTHING_WRITTEN,
            fix="Give a mapping, such as {'input.hazards': 'warn'}.",
        )
    given = {
        name: ",".join(map(str, value)) if isinstance(value, list) else value
        for name, value in flatten_table(to_toml_types(settings or {}))
    }
    resolved = config.parse(given)
    # The flag stays as it was given, because it has no type to infer if it says BOOLEAN.
    flag = {name: given[name] for name in given.keys() & {soft_deletes.SETTING}}
    return given if folder == Path.cwd() else {**resolved, **flag}


def join_names(keyword: str, names: object) -> str | None:
    """Return columns as an option would name them. An empty list declines the proposal."""
    if names is None or isinstance(names, str):
        return names
    if not isinstance(names, Sequence) or not all(isinstance(name, str) for name in names):
        raise InvalidRequest(
            f"{keyword} is {names!r}.", effect=NOTHING_WRITTEN, fix="Give a column's name, or a list of names."
        )
    return ",".join(names) or NONE


def check_types(**keywords: object) -> None:
    """Raise `InvalidRequest` for a keyword of the wrong type, such as a notebook widget's text "false" for a flag."""
    for name, value in keywords.items():
        if value is not None and not isinstance(value, KEYWORDS[name]):
            expected = "True or False" if KEYWORDS[name] is bool else "a string"
            raise InvalidRequest(f"{name} is {value!r}.", effect=NOTHING_WRITTEN, fix=f"Give {expected}.")
