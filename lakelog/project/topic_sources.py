"""Sources that read another topic of the same lake: ``{topic = "orders"}`` is that topic's published table."""

from __future__ import annotations

import itertools
import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, InvalidRequest
from lakelog.model.declarations import TopicDeclaration
from lakelog.model.environment import PREFIX
from lakelog.model.names import TableRef, check_topic_name, resolve_root
from lakelog.model.targets import CURRENT, TARGETS, Target
from lakelog.publishing import target
from lakelog.sources.configured import SOURCE_TYPES
from lakelog.sources.table.settings import DELETE

TOPIC = "topic"
TABLE = "table"


@dataclass(frozen=True)
class PublishedTables:
    """Where the topics of a file publish.

    Attributes:
        root: The root in use.
        own_root: The root that the file names, which a command may have overridden.
        folder: The base of the file's relative paths.
        is_root_variable: The file takes its root from the environment, so no lake in the checkout is always its own.
    """

    root: str | None
    own_root: str | None
    topics: Mapping[str, TopicDeclaration]
    folder: Path
    is_root_variable: bool = False

    def replace_topic(self, entry: Any, reader: str, where: str) -> Any:
        """Return an entry of the sources of the topic ``reader``, with a table in place of a topic that it names."""
        if not isinstance(entry, Mapping) or TOPIC not in entry:
            return entry
        name = entry[TOPIC]
        setting = f"{where}.{TOPIC}"
        if others := [kind for kind in SOURCE_TYPES if kind in entry]:
            fix = "A Kafka topic is named by kafka." if "kafka" in others else "Remove one of them."
            raise InvalidConfig(f"{where} has both {TOPIC} and {others[0]}.", fix=fix, setting=setting)
        try:
            check_topic_name(name)
        except InvalidRequest as error:
            raise InvalidConfig(f"{setting}: {error}", setting=setting) from None
        if name == reader:
            raise InvalidConfig(f"{setting}: {name} cannot read itself.", fix="Name another topic.", setting=setting)
        if not self.root:
            raise InvalidConfig(f"{setting} needs the lake's root.", fix="Set root, or pass --root.", setting=setting)
        table = locate_published(self.topics, name, self.root)
        if table is None:
            raise InvalidConfig(
                f"{setting}: {name} has no published table to read.",
                fix=f"Set {CURRENT.setting} = true in its settings.",
                setting=setting,
            )
        location = str(table)
        if table.path is not None and Path(location).is_relative_to(self.folder):
            # It moves with the file, and so keeps its identity only as a relative path.
            location = f"./{os.path.relpath(location, self.folder)}"
        # A published table has current rows, so a row that leaves it is a delete, whatever its history shows.
        defaults = {TABLE: location, "removed_rows": DELETE}
        return defaults | {key: value for key, value in entry.items() if key != TOPIC}

    def locate_named(self, entries: list[Any]) -> dict[str, TableRef]:
        """Return the table that is read for each topic that valid entries name."""
        tables = {}
        for entry in entries:
            if isinstance(entry, Mapping) and TOPIC in entry and self.root:
                if table := locate_published(self.topics, entry[TOPIC], self.root):
                    tables[entry[TOPIC]] = table
        return tables

    def find_foreign(self, entries: list[Any], where: str) -> InvalidConfig | None:
        """Return the error for a source that spells out a topic's table in the file's lake, if another is in use."""
        for index, entry in enumerate(entries if self.root else ()):
            written = entry.get(TABLE) if isinstance(entry, Mapping) and "jdbc" not in entry else None
            if not isinstance(written, str) or written.startswith(PREFIX):
                continue
            if found := self._find_other_lake(written):
                name, lake, kind = found
                fix = f'Give the table as "{PREFIX}NAME", so that each environment names its own.'
                if kind == CURRENT:
                    fix = (
                        f'To read {name} of the lake in use, write {TOPIC} = "{name}" in place of {TABLE}. To read'
                        f' the other lake, give its table as "{PREFIX}NAME".'
                    )
                return InvalidConfig(
                    f"{where}[{index}] reads {written}, which is {name} in the lake {lake}, but the lake in use is"
                    f" {self.root}.",
                    effect=NOTHING_WRITTEN,
                    fix=fix,
                    setting=f"{where}[{index}].{TABLE}",
                )
        return None

    def _find_other_lake(self, written: str) -> tuple[str, str, Target] | None:
        """Return the topic, the root and the kind of a table that depends on a root, unless that root is in use."""
        location = resolve_root(written, self.folder)
        table = TableRef(path=location) if "/" in location else TableRef(name=tuple(location.split(".")))
        names = list(self.topics)
        lake = self.own_root
        if location != written.rstrip("/") and Path(location).name in (kind.directory for kind in TARGETS):
            # A relative path leads to a lake in the checkout, which also has the topics that the file does not declare.
            names.append(Path(location).parent.name)
            if self.is_root_variable:
                lake = str(Path(location).parent.parent)
        for name, kind in itertools.product(names if lake else (), TARGETS):
            is_in_lake = target.is_same(table, locate_published(self.topics, name, str(lake), kind))
            if is_in_lake and not target.is_same(table, locate_published(self.topics, name, str(self.root), kind)):
                return name, str(lake), kind
        return None


def locate_published(
    topics: Mapping[str, TopicDeclaration], name: str, root: str, kind: Target = CURRENT
) -> TableRef | None:
    """Return the table that a topic is declared to publish to, or else the one beside it."""
    text = str(topics.get(name, TopicDeclaration()).settings.get(kind.setting, True))
    if text.lower() in ("true", "false"):
        text = text.lower()
    return target.resolve(None, root, name, text, kind)
