"""What a topic remembers in the ``lakelog.topic.*`` properties of its log, and which operations pass it on. No I/O.

Five operations give a topic a new log. Each starts from `select_kept`, and adds the values that it derives. So a
property cannot be added without deciding what each of them does with it.

The ``#:`` comment of a declaration is its description in the manual.
"""

from __future__ import annotations

import enum
import json
from collections.abc import Callable, Mapping
from typing import Any

from lakelog.errors import Damaged, InvalidConfig

PREFIX = "lakelog."
TOPIC_PREFIX = f"{PREFIX}topic."


class Operation(enum.Enum):
    """An operation that gives a topic a new log."""

    REPLACE = "replace"  # A backfill, whose new topic loads the sources again.
    COPY = "copy"  # ``topic copy``, which leaves the old topic in place.
    EXPORT = "export"  # An export and its import, perhaps into another lake.
    REBUILD = "rebuild"  # A replica's change of columns: two copies, which end under the old name.
    REPAIR = "repair"  # The repair of a lost log, from the copy of the properties in the last run's report.


class Rule(enum.Enum):
    """What an operation does with a property."""

    KEEP = "keep"  # The new log gets the old value.
    DERIVE = "derive"  # The operation computes the new value, if there is to be one.
    DROP = "drop"  # The new log starts without it.


KEEP = Rule.KEEP
DERIVE = Rule.DERIVE
DROP = Rule.DROP


class TopicProperty[T](str):
    """The stored name of a property, with its parser and its rules. It serves as a key like any other string."""

    parse: Callable[[str], T]
    rules: Mapping[Operation, Rule]

    def read(self, properties: Mapping[str, str], topic: object = "The topic's log") -> T:
        """Parse the value among a log's properties. A missing one gives the parser's empty value.

        Raises:
            Damaged: The value is invalid.
        """
        return parse_property(topic, {self: properties.get(self, "")}, self, self.parse, optional=True)

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        # A copied or pickled key needs only the name.
        return str, (str(self),)


PROPERTIES: dict[str, TopicProperty[Any]] = {}


def _declare[T](
    name: str, parse: Callable[[str], T], *, replace: Rule, copy: Rule, export: Rule, rebuild: Rule, repair: Rule
) -> TopicProperty[T]:
    """Declare a property. A name that ends with a dot stands for all names that start with it."""
    declared: TopicProperty[T] = TopicProperty(TOPIC_PREFIX + name)
    declared.parse = parse
    declared.rules = dict(zip(Operation, (replace, copy, export, rebuild, repair), strict=True))
    assert declared not in PROPERTIES, declared
    PROPERTIES[declared] = declared
    return declared


def find_declaration(name: str) -> TopicProperty[Any] | None:
    """Return the declaration of a stored name, or None if it is not a topic's property in this release."""
    return PROPERTIES.get(name) or PROPERTIES.get(name.rpartition(".")[0] + ".")


def select_kept(operation: Operation, properties: Mapping[str, str]) -> dict[str, str]:
    """Select the properties of a log that an operation passes on unchanged."""
    return {
        name: text
        for name, text in properties.items()
        if (declared := find_declaration(name)) and declared.rules[operation] is KEEP
    }


def parse_property[T](
    table: object, stored: Mapping[str, str], name: str, parse: Callable[[str], T], *, optional: bool = False
) -> T:
    """Parse a lakelog table property. Set ``optional`` if it has a default, so the error suggests unsetting it.

    Raises:
        Damaged: The property is missing or invalid.
    """
    try:
        return parse(stored[name])
    except (AttributeError, InvalidConfig, LookupError, StopIteration, TypeError, ValueError) as error:
        problem = f"has the invalid value {stored[name]!r}" if name in stored else "is missing"
        remedy = (
            f"To use the default instead, run ALTER TABLE … UNSET TBLPROPERTIES ('{name}')"
            if optional
            else "DESCRIBE HISTORY shows the previous value"
        )
        raise Damaged(
            f"{table}: the property {name} {problem}. Restore its previous value with ALTER TABLE … SET TBLPROPERTIES"
            f" ('{name}' = '…'). {remedy}."
        ) from error


def _parse_object(text: str) -> dict[str, Any]:
    stored = json.loads(text or "{}")
    if not isinstance(stored, dict):
        raise TypeError("not a JSON object")
    return stored


def _parse_list(text: str) -> list[Any]:
    stored = json.loads(text or "[]")
    if not isinstance(stored, list):
        raise TypeError("not a JSON list")
    return stored


def _parse_awaited(text: str) -> list[Any]:
    return [] if text == "true" else _parse_list(text)


def _parse_words(text: str) -> list[str]:
    return text.split()


def _parse_columns(text: str) -> list[str]:
    return list(dict.fromkeys(filter(None, text.split(","))))


def _parse_number(text: str) -> int | None:
    return int(text) if text else None


# The definition. Reports are printed and kept for weeks, so for a repair they do not keep what may quote a user's text.

#: The topic's id, which each of its tables carries.
IDENTITY = _declare("uuid", str, replace=DERIVE, copy=DERIVE, export=DERIVE, rebuild=DERIVE, repair=KEEP)
#: The types of key and value, as Spark's JSON for a struct of the two.
TYPES = _declare("types", _parse_object, replace=DERIVE, copy=DERIVE, export=DERIVE, rebuild=DERIVE, repair=DERIVE)
#: The number of partitions.
PARTITIONS = _declare(
    "partitions", _parse_number, replace=DERIVE, copy=DERIVE, export=DERIVE, rebuild=DERIVE, repair=KEEP
)
#: The comments, by column.
COMMENTS = _declare("comments", _parse_object, replace=DERIVE, copy=DERIVE, export=KEEP, rebuild=DERIVE, repair=DROP)
#: The ``reason`` of a pause, and its start in ``since_ms``. A repair pauses for a reason of its own.
PAUSED = _declare("paused", _parse_object, replace=KEEP, copy=DROP, export=DROP, rebuild=KEEP, repair=DERIVE)
#: The ids of the hazards that ``resume --accept`` has accepted, oldest first.
ACCEPTED = _declare("accepted", _parse_words, replace=KEEP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP)
#: The retention that maintenance chose for the log and the published table. Any other on those tables is the user's.
CHOSEN_RETENTION = _declare("chosen.retention", str, replace=KEEP, copy=KEEP, export=DROP, rebuild=KEEP, repair=KEEP)

# How the topic came to be.

#: A digest of the copy's ``request``, and a digest of the old log's ``end`` at that time.
COPIED = _declare("copied", _parse_object, replace=DROP, copy=DERIVE, export=DROP, rebuild=DERIVE, repair=KEEP)
#: The id of the topic whose export this one was imported from.
ORIGINAL = _declare("original", str, replace=DROP, copy=DROP, export=DERIVE, rebuild=DROP, repair=KEEP)
#: The table version that holds the imported snapshot, and the export's identity.
IMPORTED = _declare("imported", _parse_words, replace=DROP, copy=DROP, export=DERIVE, rebuild=DROP, repair=KEEP)
#: Set on a rebuild's temporary topic: the old ``topic``, its ``uuid``, its ``published`` table's setting, and the table
#: ``properties`` of the copy that replaces it.
REBUILD_PLAN = _declare("rebuilds", _parse_object, replace=DROP, copy=DROP, export=DROP, rebuild=DROP, repair=KEEP)
#: The topic whose backfill has built or replaced this log. Under that name followed by ``__backfill`` or ``__undo``,
#: the log is a side topic.
BELONGS_TO = _declare("belongs.to", str, replace=DERIVE, copy=DROP, export=DROP, rebuild=DROP, repair=KEEP)
#: The files that `revert --reload` has taken out, and that the publish waits for. Release 0.10.0 and earlier set it to
#: ``true`` until a replacement had loaded all its sources.
RELOADING = _declare("reloading", _parse_awaited, replace=DROP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP)
#: By source, the version at which a backfill starts to read a table of events. A repaired log is long past it.
TABLE_STARTS = _declare(
    "table.starts", _parse_object, replace=DERIVE, copy=KEEP, export=KEEP, rebuild=KEEP, repair=DROP
)
#: Set if the replaced topic has handed over its quarantine table.
HAS_REPLACED_ROWS = _declare("replaced.rows", bool, replace=DERIVE, copy=DROP, export=DROP, rebuild=DROP, repair=KEEP)

# What the setup settled.

#: From `Lake.init`: by the source's kind, the settings that the first call settled, and the last call's ``options``.
SETTLED = _declare("init", _parse_object, replace=DERIVE, copy=KEEP, export=KEEP, rebuild=KEEP, repair=DROP)
#: Written by release 0.10.0 and earlier, and no longer read.
STATED = _declare("stated.options", _parse_words, replace=DROP, copy=DROP, export=DROP, rebuild=DROP, repair=DROP)
#: Written by release 0.10.0 and earlier, and no longer read.
GIVEN_HAZARDS = _declare("given.hazards", str, replace=DROP, copy=DROP, export=DROP, rebuild=DROP, repair=DROP)
#: One for each Delta source: whether its ``removed_rows`` was guessed or confirmed, and the value.
REMOVED_ROWS = _declare("removed.rows.", _parse_words, replace=KEEP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP)
#: The key's columns, if ``init`` guessed them from files. It has no effect once the key has other columns.
GUESSED_KEY_COLUMNS = _declare(
    "guessed.key", _parse_columns, replace=KEEP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP
)
#: Set by the upgrade if ``init`` may have given a source ``file_order = "arrival"`` without the user choosing it.
GUESSED_ARRIVAL = _declare("guessed.arrival", bool, replace=KEEP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP)

# How the sources were read.

#: The directory of ``lakelog.toml`` at the first load. Sources with relative paths keep the names that they had there.
CHECKOUT = _declare("checkout", str, replace=KEEP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP)
#: For each of the ``sources``, the read options, mappings and transforms that it was loaded with. ``is_complete``
#: says that the record has been kept since the first load. ``replaced`` and ``undone`` have those that must not
#: load again without an acceptance.
LOADED_WITH = _declare("loaded.with", _parse_object, replace=DROP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=DROP)
NOTHING_LOADED = json.dumps({"is_complete": True, "sources": {}})

# Input that must stay out.

#: By source, the reverted Kafka loads and table versions that the log itself no longer shows.
SKIPPED_INPUT = _declare(
    "skipped.input", _parse_object, replace=DERIVE, copy=DERIVE, export=DERIVE, rebuild=DERIVE, repair=DERIVE
)
#: By source, the reverted files that the ledger may lack. A load enters them.
REVERTED_FILES = _declare(
    "reverted.files", _parse_object, replace=DERIVE, copy=KEEP, export=KEEP, rebuild=KEEP, repair=DERIVE
)
#: The last read of each Delta table by the topic that this one has replaced, by the id that erasures know it by.
INHERITED_READS = _declare(
    "table.reads", _parse_object, replace=DERIVE, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP
)
#: The ids of the topics that this one was made from or has replaced. Their erasures apply. An import adds its original.
ANCESTORS = _declare("ancestors", _parse_words, replace=DERIVE, copy=DERIVE, export=KEEP, rebuild=DERIVE, repair=KEEP)
#: By ancestor, the current name of each of its key columns. Set only once a copy has renamed a key column.
RENAMED_KEYS = _declare(
    "ancestors.keys", _parse_object, replace=DERIVE, copy=DERIVE, export=KEEP, rebuild=DERIVE, repair=KEEP
)
#: The number of the ancestors' erasures that the lake's list had when the topic was created.
INHERITED_ERASURES = _declare(
    "ancestors.erasures", _parse_number, replace=DERIVE, copy=DERIVE, export=DERIVE, rebuild=DERIVE, repair=KEEP
)

# Checks that some records need. A replacement has none of those records, and its own turn the checks on again.

#: Set once a sync has given a delete the version of its row.
TIED_DELETES = _declare("tied.deletes", bool, replace=DROP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP)
#: Set with the first delete without a version.
HAS_BARRIERS = _declare("barriers", bool, replace=DROP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP)

# An adoption.

#: The state of an adoption. Its fields about the sources' positions hold only for the log that has the positions.
TAKEOVER = _declare("takeover", _parse_object, replace=DERIVE, copy=DERIVE, export=KEEP, rebuild=DERIVE, repair=KEEP)
#: The table that ``adopt --from`` started the topic from. While the topic publishes elsewhere, it is a trial.
ADOPTED_TABLE = _declare("adopted.table", str, replace=KEEP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP)
#: By source, a digest of each code that its transform has had during the trial.
TRIAL_CODE = _declare("trial.code", _parse_object, replace=DROP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP)
#: The columns that a transform returns and the adopted table lacks, of which the user has been told.
UNSTORED_COLUMNS = _declare(
    "unstored.columns", _parse_list, replace=KEEP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP
)
#: The newest adopted version: the name, type and text of each ordering column. A replacement loads the older records
#: too, which would all count as late.
NEWEST_ADOPTED = _declare("adopted", _parse_list, replace=DROP, copy=DERIVE, export=KEEP, rebuild=DERIVE, repair=KEEP)
#: The columns that the table has gained during the trial, until the switch is complete.
GAINED_COLUMNS = _declare(
    "gained.columns", _parse_columns, replace=KEEP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP
)
#: The columns that a comparison with the old job's table leaves out, with their ``reasons``. ``is_proposed`` says that
#: the sources were examined, and ``is_declined`` that the user emptied the list.
IGNORED_COLUMNS = _declare(
    "ignored.columns", _parse_object, replace=KEEP, copy=KEEP, export=KEEP, rebuild=KEEP, repair=KEEP
)

# The published table. It stays with the old topic unless a copy takes it over.

#: The Delta id of the table that the topic owns.
OWNED_TABLE = _declare("published", str, replace=KEEP, copy=DERIVE, export=DROP, rebuild=KEEP, repair=KEEP)
#: The ``uuid``, ``origin`` and ``time_columns`` of the publishes to that table.
PUBLISHER = _declare("publisher", _parse_object, replace=KEEP, copy=DERIVE, export=DROP, rebuild=KEEP, repair=KEEP)
#: The tables that the topic published to before the recorded one. An erasure searches them.
FORMER_TABLES = _declare("former.tables", _parse_list, replace=KEEP, copy=DROP, export=DROP, rebuild=KEEP, repair=KEEP)
#: The ids of the topics that this one has replaced under the same name, and whose table it may take over.
PREDECESSORS = _declare(
    "predecessors", _parse_words, replace=DERIVE, copy=DROP, export=DROP, rebuild=DERIVE, repair=KEEP
)
#: The columns that those topics published.
FORMER_COLUMNS = _declare(
    "former.columns", _parse_list, replace=DERIVE, copy=DROP, export=DROP, rebuild=DERIVE, repair=KEEP
)
#: The new names of those that were renamed.
RENAMED_COLUMNS = _declare(
    "renamed.columns", _parse_object, replace=DERIVE, copy=DROP, export=DROP, rebuild=DERIVE, repair=KEEP
)
#: The roots between which the user has moved the table. One lake that two hosts mount at different paths has this list
#: under both, so both may publish. The original of a copied lake does not have it.
ACCEPTED_ROOTS = _declare("roots", _parse_list, replace=KEEP, copy=KEEP, export=DROP, rebuild=KEEP, repair=KEEP)

# The history table.

#: Like ``published``, for the history table.
OWNED_HISTORY = _declare("periods.table", str, replace=KEEP, copy=DERIVE, export=DROP, rebuild=KEEP, repair=KEEP)
#: Like ``publisher``, for the history table. It also has the ``period_columns``.
HISTORY_PUBLISHER = _declare(
    "periods.publisher", _parse_object, replace=KEEP, copy=DERIVE, export=DROP, rebuild=KEEP, repair=KEEP
)
#: Like ``former.tables``, for the history table.
FORMER_HISTORY_TABLES = _declare(
    "periods.former.tables", _parse_list, replace=KEEP, copy=DROP, export=DROP, rebuild=KEEP, repair=KEEP
)
