"""Add a database to lakelog.toml, as ``lakelog replicate`` does."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import unquote

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.model.config import parse
from lakelog.model.hints import cli_hint
from lakelog.model.toml_text import format_value
from lakelog.project.draft import ConfigDraft
from lakelog.setup.keywords import parse_topic_settings
from lakelog.sources.jdbc.connection import JdbcConnection

# The variables from which each database's own client takes its password.
PASSWORD_VARIABLES = {"postgresql": "PGPASSWORD", "mysql": "MYSQL_PWD", "mariadb": "MYSQL_PWD"}
# The form of URL that psql and most libraries take.
CLIENT_URL = re.compile(r"(?:jdbc:)?(postgres(?:ql)?|mysql|mariadb)://(?:([^:@/]+)@)?([^@]*)")


def build_section(url: str, settings: Mapping[str, Any], environment: Mapping[str, str] = os.environ) -> dict[str, Any]:
    """Build the section for a URL and the settings that are given. Raises `InvalidConfig` for an inline secret."""
    section = {"jdbc": url, **{name: value for name, value in settings.items() if value}}
    if match := CLIENT_URL.fullmatch(url):
        scheme = "postgresql" if match[1] == "postgres" else match[1]
        section["jdbc"] = f"jdbc:{scheme}://{match[3]}"
        if match[2]:
            section.setdefault("user", unquote(match[2]))
        if environment.get(PASSWORD_VARIABLES[scheme]):
            section.setdefault("password", f"env:{PASSWORD_VARIABLES[scheme]}")
    if section.get("password", "").startswith("file:"):
        section["password"] = f"file:{os.path.abspath(section['password'].removeprefix('file:'))}"
    JdbcConnection.parse(section, "replicate")
    return section


def choose_name(section: Mapping[str, Any]) -> str:
    """Name a database after the end of its URL's path."""
    match = re.search(r"//[^/]*/([^?;]+)", section["jdbc"])
    return re.sub(r"[^A-Za-z0-9_-]+", "_", match[1]) if match else "db"


class Draft(ConfigDraft):
    """lakelog.toml with one more database. There is no addition if the file has the database already."""

    def __init__(self, name: str, section: Mapping[str, Any], *, root: str | None, config: str | None) -> None:
        super().__init__(root=root, config=config)
        if "settings" in section:
            section = {**section, "settings": parse_topic_settings(section["settings"], self.file.parent.resolve())}
        existing = self.content.get("databases", {}).get(name)
        if existing is None:
            self.put("databases", name, section)
        elif any(existing.get(setting) != value for setting, value in section.items() if setting != "settings"):
            raise InvalidConfig(
                f"{self.file} already has [databases.{name}] with other settings.",
                effect=NOTHING_WRITTEN,
                fix=f"Edit that section and run {cli_hint('run', all=True)}, or add another database with --name.",
                setting=f"databases.{name}",
            )
        elif not _has_settings(self.settings.databases[name].section, section.get("settings", {})):
            raise InvalidConfig(
                f"{self.file} already has [databases.{name}] with other topic settings.",
                effect=NOTHING_WRITTEN,
                fix=f"Add `settings = {format_value(section['settings'])}` to that section, and run"
                f" {cli_hint('apply')}.",
                setting=f"databases.{name}",
            )


def _has_settings(section: Mapping[str, Any], wanted: Mapping[str, Any]) -> bool:
    """Return whether a section has these topic settings, in whatever spelling: ``true`` in TOML, or text of --set."""
    return parse(wanted).items() <= parse(section["settings"]).items()
