"""Parse ``[session.config]``: Spark's settings, from which delta-rs takes its access to object stores too."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from lakelog.errors import InvalidConfig
from lakelog.ingest.messages.credentials import resolve_references
from lakelog.model.environment import expand
from lakelog.storage.session import has_launcher

# In other settings, such as spark.sql.warehouse.dir, ``file:`` starts a URI.
SECRET_SETTING = re.compile(r"(?i)(password|secret|token|(secret|access|private)\.key)$|\.account\.key\.")


def parse_session_config(table: Mapping[str, Any], where: str) -> dict[str, str]:
    """Return the settings as text, with the values of their references.

    Raises:
        InvalidConfig: A reference has no value. Where a launcher provides the session, its setting is left out instead.
    """
    settings = {}
    for name, value in table.items():
        text = str(value).lower() if isinstance(value, bool) else str(value)
        try:
            if SECRET_SETTING.search(name):
                settings[name] = resolve_references({name: text}, where).get(name, text)
            else:
                settings[name] = expand(text, f"{where}: {name}")
        except InvalidConfig:
            if not has_launcher():
                raise
    return settings
