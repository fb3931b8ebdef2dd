"""The settings that follow from how a topic is set up. The settings reference lists them.

Every default that decides a row or hides a value is in `config.SETTINGS`, and so applies to all topics, however and
whenever they were created. If one of those changes, `maintenance.upgrade.rules` must list it. The settings here depend
on who reads the tables, or on whether the types were inferred. They are stored with a new topic.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from lakelog.model import history_settings
from lakelog.model.config import (
    AUTO_VECTORS,
    HISTORY_TABLE,
    PUBLISHED_LAYOUT,
    Value,
)

PUBLISH = "publish.table"
UNKNOWN_COLUMNS = "unknown.columns"
MAX_MESSAGE_BYTES = "max.message.bytes"

# For a topic whose latest table only lakelog reads. Other tools may not support deletion vectors.
PRIVATE_LATEST: Mapping[str, Value] = {AUTO_VECTORS: True}

# For a topic whose types were inferred from a sample, which may have lacked some columns.
INFERRED_TYPES: Mapping[str, Value] = {UNKNOWN_COLUMNS: "add"}

INIT: Mapping[str, Value] = {PUBLISH: True, **PRIVATE_LATEST, **INFERRED_TYPES}

ADOPT: Mapping[str, Value] = {**PRIVATE_LATEST, PUBLISHED_LAYOUT: "keep"}
# With a source, an adoption starts from the settings of init. The adopted table keeps its columns.
ADOPT_WITH_SOURCE: Mapping[str, Value] = {UNKNOWN_COLUMNS: "ignore"}

REPLICATE: Mapping[str, str] = {UNKNOWN_COLUMNS: "add", PUBLISH: "true"}
# A replica takes rows of any size that a database sends.
REPLICATE_OVER_JDBC: Mapping[str, str] = {MAX_MESSAGE_BYTES: str(1 << 30)}

# The settings that --history stands for.
HISTORY: Mapping[str, Value] = {history_settings.KEEP: True, history_settings.TIME: True, HISTORY_TABLE: True}

# For the reference: all that each command may set, and when a value differs.
BY_COMMAND: Mapping[str, Mapping[str, Value]] = {
    "init": INIT,
    "adopt": {**INIT, **ADOPT, **ADOPT_WITH_SOURCE, PUBLISH: "TABLE"},
    "topic create": INFERRED_TYPES,
    "replicate": {**REPLICATE, **PRIVATE_LATEST, **REPLICATE_OVER_JDBC},
}
EXCEPTIONS = {
    AUTO_VECTORS: "Not set if the topic has no published table, except by `init` in a catalog.",
    UNKNOWN_COLUMNS: "Not set by `adopt` without a source, or by `topic create` without a sample.",
    MAX_MESSAGE_BYTES: "Only over JDBC.",
}


def choose_for_init(given: Mapping[str, Any], *, is_latest_private: bool) -> dict[str, Any]:
    """Return the `INIT` settings of a new topic, apart from those in the ``given`` settings and defaults.

    ``is_latest_private`` means that readers have a published table or a view, and so do not read the latest table.
    """
    settings = dict(INIT)
    if not is_latest_private:
        del settings[AUTO_VECTORS]
    return {name: value for name, value in settings.items() if name not in given}


def choose_for_history(earlier: Mapping[str, Any]) -> dict[str, Any]:
    """Return the `HISTORY` settings. A table that the ``earlier`` settings or defaults name stays where it is."""
    table = str(earlier.get(HISTORY_TABLE, "")).strip()
    is_named = table.lower() not in ("", "true", "false")
    return {name: value for name, value in HISTORY.items() if not (is_named and name == HISTORY_TABLE)}
