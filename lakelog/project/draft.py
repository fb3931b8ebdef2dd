"""Add or change a section of lakelog.toml, keeping the user's text and comments."""

from __future__ import annotations

import os
import stat
import tempfile
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from lakelog.errors import NotReady
from lakelog.model.toml_text import format_key, format_value
from lakelog.project.editing import put_section, rename_section
from lakelog.project.settings import CONFIG_FILE, Settings, find_config_file, get_root_override, load


class ConfigDraft:
    """lakelog.toml with a change that is not written yet.

    Attributes:
        file: The existing file, or a new one in the working directory.
        content: What the file has now.
        addition: The section that `put` was given, as TOML, or an empty string.
        settings: The settings that the file will have.
    """

    def __init__(self, *, root: str | None, config: str | None, adds_root: bool = True) -> None:
        named = config or os.environ.get("LAKELOG_CONFIG")
        self.file = Path(named).absolute() if named else find_config_file(Path.cwd()) or Path.cwd() / CONFIG_FILE
        self._root = root
        self._before = load(root=root, config=str(self.file)) if self.file.exists() else Settings()
        self._text = self.file.read_text(encoding="utf-8-sig") if self.file.exists() else ""
        self.content = tomllib.loads(self._text)
        self.addition = ""
        if adds_root and "root" not in self.content:
            line = f"root = {format_value(get_root_override(root) or self._before.root or './lake')}\n"
            self._text = "\n".join(filter(None, (line, self._text)))
        self.settings = load(root=root, config=str(self.file), text=self._text)

    @property
    def is_writable(self) -> bool:
        """Whether the file can be replaced. One that is marked as read-only is left alone, whoever could replace it."""
        target = self.file.resolve()
        if target.exists() and not (os.access(target, os.W_OK) and target.stat().st_mode & stat.S_IWUSR):
            return False
        return os.access(target.parent, os.W_OK)

    def put(self, kind: str, name: str, section: Mapping[str, Any], comments: Mapping[str, str] | None = None) -> None:
        """Give ``[kind.name]`` exactly the entries of ``section``.

        An existing section is edited in its place. A new one goes at the end, with each comment above its entry.

        Raises:
            InvalidConfig: The section is invalid.
        """
        lines = [f"[{kind}.{format_key(name)}]"]
        for setting, value in section.items():
            if comments and setting in comments:
                lines += [f"# {line}" for line in comments[setting].splitlines()]
            lines.append(f"{setting} = {format_value(value)}")
        self.addition = "\n".join(lines) + "\n"
        self._text = put_section(self._text, kind, name, section, self.addition)
        self.settings = load(root=self._root, config=str(self.file), text=self._text)

    def rename(self, kind: str, name: str, new: str) -> None:
        """Give a section another name. The file is written only after a `put`."""
        self._text = rename_section(self._text, kind, name, new)
        self.settings = load(root=self._root, config=str(self.file), text=self._text)

    def write(self) -> None:
        """Replace the file in one step, unless nothing was put."""
        if not self.addition:
            return
        target = self.file.resolve()
        newline = "\r\n" if target.exists() and b"\r\n" in target.read_bytes() else "\n"
        try:
            with tempfile.NamedTemporaryFile(
                "w", encoding="utf-8", newline=newline, dir=target.parent, delete=False
            ) as pending:
                pending.write(self._text)
            os.chmod(pending.name, target.stat().st_mode if target.exists() else 0o644)
            os.replace(pending.name, target)
        except OSError as error:
            raise NotReady(
                f"{self.file} cannot be written: {error.strerror}.", fix="Choose another with --config."
            ) from error
