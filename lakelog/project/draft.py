"""Add a section to lakelog.toml, keeping the user's text and comments."""

from __future__ import annotations

import os
import tempfile
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, NotReady
from lakelog.model.toml_editing import edit_section, remove_section
from lakelog.model.toml_text import format_key, format_value
from lakelog.project.settings import CONFIG_FILE, Settings, find_config_file, get_root_override, load


class ConfigDraft:
    """lakelog.toml with a change that is not written yet.

    Attributes:
        file: The existing file, or a new one in the working directory.
        content: What the file has now.
        addition: The text to add, or an empty string.
        settings: The settings that the file will have.
    """

    def __init__(self, *, root: str | None, config: str | None) -> None:
        named = config or os.environ.get("LAKELOG_CONFIG")
        self.file = Path(named).absolute() if named else find_config_file(Path.cwd()) or Path.cwd() / CONFIG_FILE
        self._root = root
        self._before = load(root=root, config=str(self.file)) if self.file.exists() else Settings()
        self._text = self.file.read_text(encoding="utf-8") if self.file.exists() else ""
        self.content = tomllib.loads(self._text)
        self.addition = ""
        if "root" not in self.content:
            line = f"root = {format_value(get_root_override(root) or self._before.root or './lake')}\n"
            self._text = "\n".join(filter(None, (line, self._text)))
        self.settings = load(root=root, config=str(self.file), text=self._text)

    def put(self, kind: str, name: str, section: Mapping[str, Any], comments: Mapping[str, str] | None = None) -> None:
        """Add ``[kind.name]`` at the end, in place of any section of that name. A comment goes above its setting.

        Raises:
            InvalidConfig: The section is invalid, or the old one is written in a way that cannot be removed.
        """
        lines = [f"[{kind}.{format_key(name)}]"]
        for setting, value in section.items():
            if comments and setting in comments:
                lines += [f"# {line}" for line in comments[setting].splitlines()]
            lines.append(f"{setting} = {format_value(value)}")
        self.addition = "\n".join(lines) + "\n"
        rest = self._remove_section(kind, name) if name in self.content.get(kind, {}) else self._text
        self._text = f"{rest.rstrip()}\n\n{self.addition}"
        self.settings = load(root=self._root, config=str(self.file), text=self._text)

    def update(self, kind: str, name: str, section: Mapping[str, Any], comments: Mapping[str, str]) -> None:
        """Do what `put` does, but leave an existing section in its place and keep the user's comments."""
        before = self._text
        self.put(kind, name, section, comments)
        edited = edit_section(before, (kind, name), section)
        # A section that has no header yet is added at the end.
        if _parse(edited) == _parse(self._text):
            self._text = edited
            self.settings = load(root=self._root, config=str(self.file), text=self._text)

    def _remove_section(self, kind: str, name: str) -> str:
        """Return the text without a section and its subsections. Comments above the next section stay."""
        text = remove_section(self._text, (kind, name))
        expected = tomllib.loads(self._text)
        del expected[kind][name]
        if {kind: {}} | (_parse(text) or {}) != expected:
            raise InvalidConfig(
                f"{kind}.{name} cannot be replaced, because it has no section of its own in {self.file}.",
                effect=NOTHING_WRITTEN,
                fix="Remove it from the file, and repeat the command.",
                setting=f"{kind}.{name}",
            )
        return text

    def write(self) -> None:
        """Replace the file in one step, unless there is nothing to add."""
        if not self.addition:
            return
        target = self.file.resolve()
        try:
            with tempfile.NamedTemporaryFile("w", encoding="utf-8", dir=target.parent, delete=False) as pending:
                pending.write(self._text)
            os.chmod(pending.name, target.stat().st_mode if target.exists() else 0o644)
            os.replace(pending.name, target)
        except OSError as error:
            raise NotReady(
                f"{self.file} cannot be written: {error.strerror}.", fix="Choose another with --config."
            ) from error


def _parse(text: str) -> dict[str, Any] | None:
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return None
