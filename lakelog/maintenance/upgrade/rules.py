"""The rules that change when a topic of format 1 or 2 is upgraded, and the properties that change with them. No I/O.

To add one, write a function that yields `Change` objects, and list it in `RULES`. ``lake upgrade``, an import and a
repair all apply it. After an interruption, it is called again with the properties that it has already changed.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from lakelog.model import soft_deletes
from lakelog.model.config import LONG_MAX, MAINTENANCE_INTERVAL, MAX_LAG, QUARANTINE_RAW, SETTINGS, TopicConfig
from lakelog.model.hints import name_option
from lakelog.model.input_settings import HAZARD_POLICY
from lakelog.model.topic_properties import (
    ADOPTED_TABLE,
    ANCESTORS,
    COPIED,
    GUESSED_ARRIVAL,
    IDENTITY,
    IGNORED_COLUMNS,
    INHERITED_ERASURES,
    ORIGINAL,
    OWNED_TABLE,
    PREFIX,
    PUBLISHER,
    TAKEOVER,
)
from lakelog.publishing.ownership import Publisher
from lakelog.publishing.target import TIME_SETTING

DAY_MS = 86_400_000
RUN_RETENTION = "run.retention.ms"


@dataclass(frozen=True)
class OldTopic:
    """A topic as an earlier release left it.

    Attributes:
        properties: The properties of its log, by their stored names.
        lake_defaults: The defaults that its lake sets.
        now: The time of the upgrade.
    """

    name: str
    properties: Mapping[str, str]
    lake_defaults: Mapping[str, str]
    now: int

    @cached_property
    def config(self) -> TopicConfig:
        """Its settings under the current defaults. `TopicConfig.is_set` tells a default from a stored value."""
        stored = {name: self.properties[PREFIX + name] for name in SETTINGS if PREFIX + name in self.properties}
        return TopicConfig(stored, self.lake_defaults)


@dataclass(frozen=True)
class Change:
    """One change to a topic.

    Attributes:
        text: What changes and how to keep the old behavior, starting with the rule's name. It must say so if data will
            be deleted. Empty for a conversion that users do not notice.
        properties: The properties of the log to set, by their stored names. None removes one.
    """

    text: str = ""
    properties: Mapping[str, str | None] = field(default_factory=dict)


def change_hazard_policy(topic: OldTopic) -> Iterator[Change]:
    """List the hazards that only warned. A topic whose user chose to be warned keeps that."""
    stored = topic.properties.get(PREFIX + HAZARD_POLICY)
    if not topic.config.is_set(HAZARD_POLICY):
        yield Change(f"{HAZARD_POLICY}: warn -> fail. Input that would publish wrong rows stops before the write.")
    elif stored == "fail_except_missing":
        yield Change(
            f"{HAZARD_POLICY}: {stored} -> fail. A CSV or Parquet file that lacks a column with values now stops. An"
            " omitted JSON field is still NULL."
        )
    if topic.config.is_set(HAZARD_POLICY) and topic.config.text(HAZARD_POLICY) not in ("warn", "ignore"):
        yield Change(
            "hazards: input that only warned now stops if it would publish a wrong row, such as a dump that lacks keys"
            " without sync, a file that is cut off, tied rows that differ, an update that a filter skips, NULL as CSV"
            " text, or a row that is marked as deleted without delete_when."
        )


def hold_flagged_rows(topic: OldTopic) -> Iterator[Change]:
    """Make a topic with soft deletes choose a rule for flagged rows, because its stored rows follow the old one."""
    if not topic.config.text(soft_deletes.SETTING):
        return
    text = (
        f"{soft_deletes.VALUES}: stored -> fail. A load stops at the first row that the source has flagged and that"
        " has values, until you choose source (publish it as it arrives) or stored (as before)."
    )
    if not _has_value(topic, soft_deletes.VALUES):
        yield Change(text, {PREFIX + soft_deletes.VALUES: soft_deletes.FAIL})
    elif topic.config.text(soft_deletes.VALUES) == soft_deletes.FAIL:
        yield Change(text)


def may_have_guessed_arrival(properties: Mapping[str, str]) -> bool:
    """Return whether ``init`` may have set the topic up, which took ``--order-by none`` for the order of arrival.

    It stored a hazard policy, unlike the other ways to create a topic. An adoption needs the old job's order.
    """
    return PREFIX + HAZARD_POLICY in properties and ADOPTED_TABLE not in properties


def mark_guessed_arrival(topic: OldTopic) -> Iterator[Change]:
    """Make a late file stop although its source has ``arrival``. `sources.upgrade` describes that for each source."""
    if may_have_guessed_arrival(topic.properties) and GUESSED_ARRIVAL not in topic.properties:
        yield Change(properties={GUESSED_ARRIVAL: "true"})


def mask_quarantined_input(topic: OldTopic) -> Iterator[Change]:
    """List that the quarantine no longer keeps what a mapping hides."""
    if not _has_value(topic, QUARANTINE_RAW):
        yield Change(
            f"{QUARANTINE_RAW}: input -> mapped. A new invalid record no longer keeps the columns that its source drops"
            " or hashes. Records that are quarantined already stay as they are."
        )


def limit_compaction_lag(topic: OldTopic) -> Iterator[Change]:
    """List the cleans and purges that a maximum lag starts."""
    if topic.config.is_set(MAX_LAG):
        return
    removed = "the rows that deletion vectors hide"
    if topic.config.cleans_by("compact"):
        removed = f"the log's superseded records, and {removed}"
    days = topic.config.number(MAX_LAG) // DAY_MS
    yield Change(
        f"{MAX_LAG}: unlimited -> {days} days. DELETES DATA: after that time, runs remove {removed}. To keep them, set"
        f" it to {LONG_MAX}."
    )


def start_maintenance(topic: OldTopic) -> Iterator[Change]:
    """List the maintenance that a lake without an interval never had."""
    if not topic.config.is_set(MAINTENANCE_INTERVAL):
        yield Change(
            f"{MAINTENANCE_INTERVAL}: never -> one day. DELETES DATA: the next run expires unnamed snapshots and"
            " vacuums the files of versions that are past their retention. To keep them, set it to 0."
        )
    if RUN_RETENTION not in topic.lake_defaults and topic.lake_defaults.get(MAINTENANCE_INTERVAL, "0") == "0":
        yield Change(
            f"{RUN_RETENTION}: forever -> 30 days. DELETES DATA: runs remove older run reports. To keep them, set it"
            " to -1 for the lake."
        )


def record_publisher(topic: OldTopic) -> Iterator[Change]:
    """Describe the publishes to a table of which only the id was recorded."""
    if OWNED_TABLE in topic.properties and PUBLISHER not in topic.properties:
        publisher = Publisher(topic.properties[IDENTITY], [topic.config.text(TIME_SETTING)])
        yield Change(properties={PUBLISHER: json.dumps(publisher._asdict())})


def count_inherited_erasures(topic: OldTopic) -> Iterator[Change]:
    """Store the count that a replacement left out. It recorded its ancestors only if they had an erasure."""
    stored = topic.properties
    is_replacement = ANCESTORS in stored and COPIED not in stored and ORIGINAL not in stored
    if is_replacement and INHERITED_ERASURES not in stored:
        yield Change(properties={INHERITED_ERASURES: "1"})


def name_volatile_columns(topic: OldTopic) -> Iterator[Change]:
    """Name the columns that a trial of release 0.8.0 left out of its comparisons, partly by mistake."""
    columns: set[str] = set()
    for names in TAKEOVER.read(topic.properties).get("volatile", {}).values():
        columns.update(names)
    if columns and IGNORED_COLUMNS not in topic.properties:
        yield Change(
            f"compare: {', '.join(sorted(columns))} are left out only if the source's input shows that they come from"
            f" the clock. If it has no input left, name such columns with {name_option('ignore_columns')}."
        )


def _has_value(topic: OldTopic, setting: str) -> bool:
    """Return whether a setting was chosen. Earlier releases took a blank value for none."""
    return topic.config.is_set(setting) and topic.properties.get(PREFIX + setting) != ""


RULES: Sequence[Callable[[OldTopic], Iterable[Change]]] = (
    change_hazard_policy,
    hold_flagged_rows,
    mark_guessed_arrival,
    mask_quarantined_input,
    limit_compaction_lag,
    start_maintenance,
    record_publisher,
    count_inherited_erasures,
    name_volatile_columns,
)


def list_changes(topic: OldTopic) -> list[Change]:
    """Apply each of the `RULES`."""
    changes: list[Change] = []
    for rule in RULES:
        changes += rule(topic)
    return changes


def list_texts(changes: Iterable[Change]) -> list[str]:
    """List the changes that users notice."""
    return [change.text for change in changes if change.text]


def combine_properties(changes: Iterable[Change]) -> dict[str, str | None]:
    """Return all properties that some changes set or remove."""
    combined: dict[str, str | None] = {}
    for change in changes:
        combined |= change.properties
    return combined
