"""The kinds of source, and their definitions in ``lakelog.toml`` and on the command line. No I/O."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from lakelog.errors import InvalidConfig
from lakelog.model.environment import expand_locations
from lakelog.model.mapping import MAPPING_OPTIONS, RowMapping
from lakelog.model.toml_tables import NonEmpty, SettingType, validate_table
from lakelog.model.transform import TRANSFORM_SETTINGS, Transform
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.jdbc.source import JdbcSource
from lakelog.sources.kafka.source import KafkaSource
from lakelog.sources.protocol import Source as Source
from lakelog.sources.protocol import normalize_location
from lakelog.sources.table import TableSource

# The directory stays first: --from asks the kinds in reverse order, and any text can name a directory.
SOURCE_TYPES: dict[str, type[Source]] = {
    kind.KIND: kind for kind in (DirectorySource, TableSource, KafkaSource, JdbcSource)
}
# `RowMapping` checks the mapping options.
COMMON_SETTINGS: dict[str, SettingType] = {"name": NonEmpty, **dict.fromkeys(MAPPING_OPTIONS, object)}
SETTING_TYPES: dict[str, SettingType] = {
    **dict.fromkeys(SOURCE_TYPES, NonEmpty),
    **{name: expected for kind in SOURCE_TYPES.values() for name, expected in kind.SETTINGS.items()},
    **COMMON_SETTINGS,
}


@dataclass(frozen=True)
class Lookup:
    """Where a topic's sources were looked up.

    Attributes:
        file: The lakelog.toml that was read, if any.
        missing: Why no entry for the topic was found. None if there is one, even an empty one, or without a lookup.
    """

    file: str | None = None
    missing: str | None = None


def parse_sources(entries: Any, *, where: str, folder: Any) -> tuple[Source, ...]:
    """Parse a topic's ``sources`` list. Each entry is a directory path or a table of settings.

    Args:
        where: The setting's name, for errors.
        folder: The base for relative paths.
    """
    if not isinstance(entries, list):
        raise InvalidConfig(
            f'{where} must be a list of sources: ["./in"], or [{{directory = "./in", pattern = "*.csv"}}].',
            setting=where,
        )
    sources = tuple(
        parse_source({"directory": item} if isinstance(item, str) else item, f"{where}[{index}]", folder)
        for index, item in enumerate(entries)
    )
    require_distinct(sources, where)
    declared = tuple(source.identity for source in sources)
    return tuple(
        replace(source, declared=declared) if isinstance(source, (DirectorySource, TableSource)) else source
        for source in sources
    )


def require_distinct(sources: Sequence[Source], where: str) -> None:
    """Raise `InvalidConfig` if two sources have the same key in the ledger."""
    known: set[str] = set()
    for source in sources:
        if source.identity in known:
            raise InvalidConfig(f"{where}: {source.identity} is listed twice.", fix="Name each once.", setting=where)
        known.add(source.identity)


def parse_source(settings: Any, where: str, folder: Any) -> Source:
    """Parse one source's table of settings. Raises `InvalidConfig` if it is invalid."""
    if not isinstance(settings, Mapping):
        raise InvalidConfig(f"{where} must be a directory, or a table of settings.", setting=where)
    kind = _choose_kind(settings, where)
    types = {kind.KIND: NonEmpty, **kind.SETTINGS, **COMMON_SETTINGS}
    for name in settings:
        if name in SETTING_TYPES and name not in types:
            raise InvalidConfig(f"{where}.{name} does not apply to a {kind.KIND} source.", setting=f"{where}.{name}")
    validate_table(settings, types, where)
    settings = expand_locations(settings, where)
    mapping = RowMapping.of(*(settings.get(name) for name in MAPPING_OPTIONS), prefix=f"{where}.")
    own = {name: value for name, value in settings.items() if name not in (*MAPPING_OPTIONS, *TRANSFORM_SETTINGS)}
    source = kind.parse(own, where, folder).with_mapping(mapping)
    if os.path.isabs(str(source)) and not os.path.isabs(os.path.expanduser(settings[kind.KIND])):
        source = replace(source, checkout=os.path.abspath(folder or ""))
    transform = Transform.parse(settings, where, folder)
    return source if transform is None else replace(source, transform=transform)


def _choose_kind(settings: Mapping[str, Any], where: str) -> type[Source]:
    """Return the kind that the settings name. One kind's name may be a setting of another, like a database's table."""
    named = [kind for name, kind in SOURCE_TYPES.items() if name in settings]
    kinds = [kind for kind in named if not any(kind.KIND in other.SETTINGS for other in named)]
    if len(kinds) == 1:
        return kinds[0]
    # A misspelled name is the likelier mistake.
    validate_table(settings, SETTING_TYPES, where)
    *others, last = SOURCE_TYPES
    raise InvalidConfig(f"{where} needs exactly one of {', '.join(others)} and {last}.", setting=where)


def resolve_sources(location: str, configured: Sequence[Source], folder: Any) -> tuple[Source, ...]:
    """Resolve a value of ``--from``. Configured sources at that location are preferred, to keep their ledger keys."""
    named = next(filter(None, (kind.parse_location(location, folder) for kind in reversed(SOURCE_TYPES.values()))))
    matches = tuple(
        source
        for source in configured
        if source.KIND == named.KIND and normalize_location(str(source)) == normalize_location(str(named))
    )
    return matches or (named,)
