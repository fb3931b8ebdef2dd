"""Topic settings, named as in Kafka: descriptions, defaults, validation and effective values.

A value comes from the topic, then the lake's default (under Kafka's broker name), then the table below. Values are
validated when set, individually and in combination. Only settings that have an effect are accepted.
"""

from __future__ import annotations

import difflib
import os
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from lakelog.errors import InvalidConfig
from lakelog.model import history_settings, input_settings, soft_deletes
from lakelog.model.hints import copy_hint
from lakelog.model.names import resolve_folder, resolve_root

LONG_MAX = 2**63 - 1
Value = str | int | float | bool
POLICIES = ("compact", "delete")
INFERRED = "inferred.columns"
MIN_LAG = "min.compaction.lag.ms"
MAX_LAG = "max.compaction.lag.ms"
MAINTENANCE_INTERVAL = "maintenance.interval.ms"
QUARANTINE_RAW = "quarantine.raw"
QUARANTINE_RETENTION = "quarantine.retention.ms"
LATEST_VECTORS = "deletion.vectors"
AUTO_VECTORS = "deletion.vectors.auto"
PUBLISHED_VECTORS = "publish.deletion.vectors"
KEPT_COLUMNS = "keep.columns"
INSERT_ONLY_COLUMNS = "insert.only.columns"
CHANGE_ONLY_COLUMNS = "change.only.columns"
HISTORY_COLUMNS = "history.columns"
HISTORY_TABLE = "publish.history.table"
UNPUBLISHED_COLUMNS = "publish.exclude.columns"
PUBLISHED_LAYOUT = "publish.layout"
MERGE_PLAN = "merge.plan"
# The settings that --deletion-vectors stands for.
ALL_VECTORS: Mapping[str, bool] = {LATEST_VECTORS: True, PUBLISHED_VECTORS: True}
STRATEGIES = ("offset", "timestamp", "header", "column")


@dataclass(frozen=True)
class Setting:
    """A setting's name, default, parser and description, and its broker name for lake-wide defaults."""

    name: str
    default: Value
    parse: Callable[[str], Value]
    description: str
    broker: str = ""
    fixed: bool = False
    folder: bool = False  # A relative path is made absolute when set.
    table: bool = False  # Likewise, but a value without a slash is not a path.

    def resolve(self, text: str, base: str | os.PathLike[str] = "") -> str:
        """Make a value that is a relative path absolute, from ``base`` or the working directory."""
        if self.folder and text.strip():
            return resolve_folder(text.strip(), base)
        return resolve_root(text.strip(), base) if self.table else text

    @property
    def lake_name(self) -> str:
        """The name of the lake-wide default: Kafka's broker synonym, else the topic-level name."""
        return self.broker or self.name


def _build_int_parser(least: int, most: int = LONG_MAX) -> Callable[[str], int]:
    def parse(text: str) -> int:
        try:
            number = int(text)
        except ValueError:
            raise ValueError("must be an integer") from None
        if not least <= number <= most:
            raise ValueError(f"must be from {least} to {most}")
        return number

    return parse


def _parse_boolean(text: str) -> bool:
    if text.strip().lower() not in ("true", "false"):
        raise ValueError("must be true or false")
    return text.strip().lower() == "true"


def _build_choice_parser(*choices: str, blank: str | None = None, any_case: bool = False) -> Callable[[str], str]:
    def parse(text: str) -> str:
        if blank is not None and not text.strip():
            return blank
        for choice in choices:
            if text == choice or (any_case and text.strip().lower() == choice.lower()):
                return choice
        raise ValueError(f"must be one of {', '.join(choices)}")

    return parse


def _parse_hazard_policy(text: str) -> str:
    # Setups have written this spelling of ``fail`` into users' lakelog.toml files.
    return "fail" if text == "fail_except_missing" else _build_choice_parser("fail", "warn", "ignore")(text)


def _parse_fraction(text: str) -> float:
    try:
        number = float(text)
    except ValueError:
        raise ValueError("must be a number from 0 to 1") from None
    if not 0 <= number <= 1:
        raise ValueError("must be a number from 0 to 1")
    return number


def _parse_policies(text: str) -> str:
    """Parse a list of cleanup policies into Kafka's order, without duplicates."""
    policies = {policy.strip() for policy in text.split(",")}
    if not policies <= set(POLICIES):
        raise ValueError(f"must be a list of {', '.join(POLICIES)}")
    return ",".join(policy for policy in POLICIES if policy in policies)


def _parse_replica(text: str) -> str:
    if text and not re.fullmatch(r"[\w-]+/.+", text, re.DOTALL):
        raise ValueError("must be blank, or like shop/public.orders")
    return text


def _parse_column(text: str) -> str:
    if not re.fullmatch(r"\w*", text.strip()):
        raise ValueError("must be a column name of letters, digits and underscores")
    return text.strip()


def _parse_table(text: str) -> str:
    """Parse a path, a name with its schema, or a boolean."""
    text = text.strip()
    if text.lower() in ("", "true", "false"):
        return text.lower()
    if "/" not in text and not re.fullmatch(r"[\w-]+(\.[\w-]+){1,2}", text.replace("{topic}", "t")):
        raise ValueError("must be true, false, a path that contains a / or a name such as main.sales.orders")
    return text


SETTINGS: Mapping[str, Setting] = {
    setting.name: setting
    for setting in (
        Setting(
            "compaction.strategy",
            "offset",
            _build_choice_parser(*STRATEGIES, blank="offset", any_case=True),
            "how the latest record of a key is chosen: offset, timestamp, header or column (KIP-280)",
            "log.cleaner.compaction.strategy",
        ),
        Setting(
            "compaction.strategy.header",
            "",
            str,
            "exact name of the version header; its last occurrence is used; blank = order by offset",
            "log.cleaner.compaction.strategy.header",
        ),
        Setting(
            "compaction.strategy.column",
            "",
            str,
            "value fields that form the version under the column strategy; compared in order, NULL lowest",
        ),
        Setting(
            "compaction.header.encoding",
            "int64",
            _build_choice_parser("int64", "varlong", "text"),
            "how the version header is encoded: int64 (8 bytes, big-endian, signed),"
            " varlong (zig-zag) or text (decimal)",
        ),
        Setting(
            "compaction.header.invalid",
            "absent",
            _build_choice_parser("absent", "reject"),
            "how to handle an invalid version header: absent (treat as missing and count it) or reject (fail)",
        ),
        Setting(
            "compaction.header.required",
            False,
            _parse_boolean,
            "reject a blank compaction.strategy.header under the header strategy instead of falling back to offset",
        ),
        Setting(
            "tombstone.unversioned",
            "",
            _build_choice_parser("lose", "win_by_offset", blank=""),
            "rank of a delete without a version: lose (ignored and counted; default under header) or win_by_offset"
            " (beats earlier records, loses to later ones; default under column)",
        ),
        Setting(
            "tombstone.skip.older",
            False,
            _parse_boolean,
            "after a delete without a version, skip a source's records that are not newer than the deleted row",
        ),
        Setting("tombstone.strict", False, _parse_boolean, "reject a null value without the tombstone flag"),
        Setting(
            "tombstone.version.retention.ms",
            -1,
            _build_int_parser(-1),
            "how long a deleted key's version outlives its tombstone, to block late records; -1 = forever",
        ),
        Setting(
            "unknown.columns",
            "fail",
            _build_choice_parser("fail", "ignore", "add"),
            "how to handle input columns that the topic lacks: fail, ignore, or add them to the value",
        ),
        Setting(
            INFERRED,
            "",
            str,
            "columns with guessed types; `*` = all, also new ones, except each `-NAME`. Value columns widen to fit"
            " the input, and one that the topic lacks is added with its first value",
        ),
        Setting(
            input_settings.ALIASES,
            "",
            lambda text: input_settings.format_aliases(input_settings.parse_aliases(text)),
            "other names under which flat input may have a column, as in title=name,sku=id",
        ),
        Setting(
            KEPT_COLUMNS,
            "",
            str,
            "value columns that keep their current value if a record lacks them or has NULL; an adopted topic lists"
            " the columns that its source lacks",
        ),
        Setting(
            INSERT_ONLY_COLUMNS, "", str, "value columns that are set when a key is inserted, and that updates ignore"
        ),
        Setting(
            CHANGE_ONLY_COLUMNS,
            "",
            str,
            "value columns that keep their current value unless another column changes, such as the time of an update",
        ),
        Setting(
            "input.hazards",
            "fail",
            _parse_hazard_policy,
            "how to handle valid input that would probably give wrong rows: fail (stop before the write), warn or"
            " ignore",
        ),
        Setting(
            input_settings.ALLOWED_HAZARDS,
            "",
            input_settings.normalize_hazards,
            f"hazards that are not checked: any of {', '.join(input_settings.ALLOWABLE_HAZARDS)}",
        ),
        Setting(
            "adopt.late.keys",
            "warn",
            _build_choice_parser("warn", "reject", "ignore"),
            "how to handle a new key with a version older than the newest adopted row: warn, reject or ignore",
        ),
        Setting(
            "sync.max.delete.ratio",
            0.5,
            _parse_fraction,
            "a sync that would delete more than this fraction of the live rows needs confirmation",
        ),
        Setting(
            "check.expected.offsets",
            True,
            _parse_boolean,
            "check expected offsets on append (KIP-27); if false they are ignored, and the result reports that",
        ),
        Setting(
            "check.expected.offsets.scope",
            "partition",
            _build_choice_parser("partition", "key"),
            "partition: the expected offset must equal the record's offset; key: it must exceed the key's last offset"
            " (late records count until they are cleaned)",
        ),
        Setting(
            "producer.id.expiration.ms",
            604800000,
            _build_int_parser(1),
            "how long tokens are remembered",
            "producer.id.expiration.ms",
        ),
        Setting(
            "offsets.retention.ms",
            604800000,
            _build_int_parser(1),
            "how long after its last commit a consumer group's position blocks truncation",
        ),
        Setting(
            "segment.ms",
            604800000,
            _build_int_parser(1),
            "a segment older than this is closed at the next append",
            "log.roll.ms",
        ),
        Setting(
            "segment.bytes",
            1073741824,
            _build_int_parser(14),
            "a segment that would grow past this is closed at the next append",
            "log.segment.bytes",
        ),
        Setting(
            "cleanup.policy",
            "compact",
            _parse_policies,
            "compact: the cleaner removes superseded records; delete: it drops old segments; or both, as a list",
            "log.cleanup.policy",
        ),
        Setting(
            "history.keep",
            False,
            _parse_boolean,
            "keep every record for the topic's history: the cleaner removes nothing, regardless of cleanup.policy",
        ),
        Setting(
            HISTORY_COLUMNS,
            "",
            str,
            "value columns whose changes start a new period in the history; other columns show their last value in"
            " the period; blank = all; `*,-NAME` = all except each `-NAME`, also new ones",
        ),
        Setting(
            history_settings.TIME,
            False,
            _parse_boolean,
            "bound the history's periods by times, also if the records are not ordered by one: the date of a record's"
            " file, or else its timestamp",
        ),
        Setting(
            history_settings.NAMES,
            "",
            history_settings.normalize_names,
            "other names for the columns that the history adds, as in _valid_from=start_at,_valid_to=end_at",
        ),
        Setting(
            history_settings.OPEN_END,
            "",
            history_settings.normalize_open_end,
            "the end of a current period in the history, such as 9999-12-31; blank = NULL",
        ),
        Setting(
            "delete.retention.ms",
            86400000,
            _build_int_parser(0),
            "how long a tombstone is kept after the first clean that retains it",
            "log.cleaner.delete.retention.ms",
        ),
        Setting(
            MIN_LAG,
            0,
            _build_int_parser(0),
            "a segment with a record younger than this is not cleaned, nor are later segments",
            "log.cleaner.min.compaction.lag.ms",
        ),
        Setting(
            MAX_LAG,
            2592000000,
            _build_int_parser(1),
            "a closed segment older than this is cleaned regardless of the dirty ratio; if unset, at least as long as"
            " min.compaction.lag.ms and snapshot.retention.ms; Kafka's default is 9223372036854775807",
            "log.cleaner.max.compaction.lag.ms",
        ),
        Setting(
            "min.cleanable.dirty.ratio",
            0.5,
            _parse_fraction,
            "a partition is cleaned when more than this fraction of its closed segments is dirty",
            "log.cleaner.min.cleanable.ratio",
        ),
        Setting(
            "retention.ms",
            604800000,
            _build_int_parser(-1),
            "under the delete policy, drop closed segments whose newest record is older than this; -1 = never",
            "log.retention.ms",
        ),
        Setting(
            "retention.bytes",
            -1,
            _build_int_parser(-LONG_MAX - 1),
            "under the delete policy, drop closed segments while the partition is larger than this; negative = never",
            "log.retention.bytes",
        ),
        Setting(
            "max.message.bytes",
            1048588,
            _build_int_parser(0),
            "maximum record size in bytes, counting key, value and headers",
            "message.max.bytes",
        ),
        Setting(
            "message.timestamp.type",
            "CreateTime",
            _build_choice_parser("CreateTime", "LogAppendTime"),
            "source of a record's timestamp: CreateTime (the producer) or LogAppendTime (the append)",
            "log.message.timestamp.type",
        ),
        Setting(
            "message.timestamp.before.max.ms",
            LONG_MAX,
            _build_int_parser(0),
            "how much earlier than the append a record's timestamp may be",
            "log.message.timestamp.before.max.ms",
        ),
        Setting(
            "message.timestamp.after.max.ms",
            LONG_MAX,
            _build_int_parser(0),
            "how much later than the append a record's timestamp may be",
            "log.message.timestamp.after.max.ms",
        ),
        # Delta stores this as an interval in microseconds, which sets the upper limit.
        Setting(
            "snapshot.retention.ms",
            2592000000,
            _build_int_parser(-1, LONG_MAX // 1000),
            "how long versions of the latest table (time travel) and unnamed snapshots are kept; -1 = forever",
        ),
        Setting(
            "snapshot.retention.count",
            -1,
            _build_int_parser(-1),
            "maximum number of unnamed snapshots; -1 = unlimited",
        ),
        Setting(
            "max.snapshot.interval.ms",
            0,
            _build_int_parser(0),
            "a merge takes a snapshot when the last one is older than this; 0 = off",
            "metadata.log.max.snapshot.interval.ms",
        ),
        Setting(
            "max.record.bytes.between.snapshots",
            0,
            _build_int_parser(0),
            "a merge takes a snapshot once this many bytes have been merged since the last one; 0 = off",
            "metadata.log.max.record.bytes.between.snapshots",
        ),
        Setting(
            "quality.suites",
            "",
            str,
            "directory of quality suites (<topic>/append.json, merge.json, table.json); blank = no quality checks",
            folder=True,
        ),
        Setting(
            "quality.on.failure",
            "refuse",
            _build_choice_parser("refuse", "quarantine"),
            "how to handle records that fail a critical row rule: refuse (reject the batch) or quarantine",
        ),
        Setting(
            QUARANTINE_RAW,
            "mapped",
            _build_choice_parser("input", "mapped", blank="mapped"),
            "what the quarantine keeps of an invalid record if select drops or computes columns: input, or mapped (the"
            " mapped values and the place in the source)",
        ),
        Setting(
            QUARANTINE_RETENTION,
            -1,
            _build_int_parser(-1),
            "maintenance drops the records that have been in the quarantine for longer than this; -1 = never",
        ),
        Setting(
            "scratch.directory",
            "",
            str,
            "directory for temporary files on serverless compute; blank = inside the lake, or a volume in its schema",
            folder=True,
        ),
        Setting(
            "quality.deletes",
            "check",
            _build_choice_parser("check", "exempt"),
            "whether rules on value columns apply to deletes: check or exempt",
        ),
        Setting(
            MERGE_PLAN,
            "auto",
            _build_choice_parser("auto", "plain"),
            "statements of merges, publishes and reverts: auto (the cheapest that Spark accepts) or plain (only MERGE"
            " and ordinary joins)",
        ),
        Setting(
            "merge.due.records",
            100000,
            _build_int_parser(1),
            "a merge is due once this many records are unmerged",
        ),
        Setting(
            "merge.due.ms",
            3600000,
            _build_int_parser(0),
            "a merge is due once a record has been unmerged for this long",
        ),
        Setting(
            MAINTENANCE_INTERVAL,
            86400000,
            _build_int_parser(0),
            "a run also maintains the tables after this long; 0 = never",
        ),
        Setting(
            "max.staleness.ms",
            0,
            _build_int_parser(0),
            "status reports the topic as stale if no run has succeeded for this long; 0 = no limit",
        ),
        Setting(
            "run.retention.ms",
            2592000000,
            _build_int_parser(-1),
            "how long the lake keeps run records; -1 = forever. Only the lake-wide value counts",
        ),
        Setting(
            LATEST_VECTORS,
            False,
            _parse_boolean,
            "use deletion vectors in the latest table; merges are cheaper, but readers must support them",
        ),
        Setting(
            AUTO_VECTORS,
            False,
            _parse_boolean,
            "unless deletion.vectors is set, a merge turns it on once the latest table exceeds 8 MiB; init, replicate"
            " and adopt set this",
        ),
        Setting(
            PUBLISHED_VECTORS,
            True,
            _parse_boolean,
            "use deletion vectors in the published and the history table; readers must support them. If unset, a table"
            " that lakelog creates has them, and any other keeps its own property",
        ),
        Setting(
            "publish.table",
            "",
            _parse_table,
            "plain Delta table for the live rows: a path or a catalog name, in which {topic} is the topic's name;"
            " true = beside the topic; blank or false = none",
            table=True,
        ),
        Setting(
            HISTORY_TABLE,
            "",
            _parse_table,
            "plain Delta table for the history (type 2), named like publish.table; implies history.keep; true ="
            " TOPIC/history under a path, or TOPIC_periods in a catalog; blank or false = none",
            table=True,
        ),
        Setting(
            "publish.time.column",
            "",
            _parse_column,
            "column of the published table for the time of the publish that last changed the row; blank = none",
        ),
        Setting(
            soft_deletes.SETTING,
            "",
            soft_deletes.normalize,
            "keep deleted rows in the published table, and flag them in this BOOLEAN column; as `NAME TIMESTAMP`, the"
            " column has the time of the delete; blank = remove deleted rows",
        ),
        Setting(
            soft_deletes.VALUES,
            soft_deletes.SOURCE,
            _build_choice_parser(*soft_deletes.CHOICES, blank=soft_deletes.SOURCE, any_case=True),
            "values of a row that the source flags in soft.delete.column: source = those of the flagged record, and its"
            " time; stored = those that the row had; fail = stop at such a row, until you choose",
        ),
        Setting(
            UNPUBLISHED_COLUMNS,
            "",
            str,
            "value columns that are not published, such as an ordering column that an adopted table lacks",
        ),
        Setting(
            PUBLISHED_LAYOUT,
            "key",
            _build_choice_parser("key", "keep"),
            "key: maintenance sorts the published table by key, unless it is partitioned, clustered or Z-ordered;"
            " keep: it never does; adopt sets keep",
        ),
        Setting(
            "replica.of",
            "",
            _parse_replica,
            "the table that feeds the topic, as DATABASE/TABLE for [databases.DATABASE] in lakelog.toml; set when"
            " lakelog creates the topic",
        ),
        Setting(
            "silver.buckets", 1, _build_int_parser(1, 4096), "number of hash buckets in the latest table", fixed=True
        ),
    )
}
RULE_SETTINGS = (
    "compaction.strategy",
    "compaction.strategy.header",
    "compaction.strategy.column",
    "compaction.header.encoding",
    "tombstone.unversioned",
)


@dataclass(frozen=True)
class EffectiveSetting:
    """A setting's effective value and its origin: ``topic``, ``lake`` or ``default``."""

    name: str
    value: Value
    origin: str
    description: str


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Return `` Did you mean X?`` or an empty string. A word that differs only in case or spaces is preferred."""
    words = list(known)
    matches = [
        candidate for candidate in words if candidate.strip().lower() == word.strip().lower()
    ] or difflib.get_close_matches(word, words, n=1, cutoff=0.6)
    return f" Did you mean {matches[0]}?" if matches else ""


def _suggest_name(name: str, known: Mapping[str, Setting]) -> str:
    """Suggest a name for an unknown setting: its topic or lake-wide synonym, or else the closest match."""
    for setting in SETTINGS.values():
        if name in (setting.name, setting.lake_name) and setting in known.values():
            synonym = next(alias for alias, candidate in known.items() if candidate is setting)
            return f" {'Lake-wide' if synonym == setting.lake_name else 'For a topic'} it is called {synonym}."
        if name == setting.name and setting.fixed:
            return " It is set per topic, at creation."
    return did_you_mean(name, known)


def format_setting(value: Any) -> str:
    """Return a setting's value as it is stored."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def parse(settings: Mapping[str, Any], *, lake: bool = False) -> dict[str, str]:
    """Validate each setting and return its stored text. Relative directories are resolved from the current one.

    Args:
        settings: Name to value (string, number or boolean).
        lake: The names are Kafka's broker names, used for lake-wide defaults.

    Raises:
        InvalidConfig: A name is unknown or a value is invalid.
    """
    known = {
        setting.lake_name if lake else name: setting
        for name, setting in SETTINGS.items()
        if not (lake and setting.fixed)
    }
    stored: dict[str, str] = {}
    for name, value in settings.items():
        if name not in known:
            raise InvalidConfig(
                f"There is no {'lake-wide default' if lake else 'setting'} {name!r}.{_suggest_name(name, known)}",
                setting=name,
            )
        text = format_setting(value)
        try:
            parsed = known[name].parse(text)
        except ValueError as error:
            raise InvalidConfig(f"{name}={text}: {error}.", setting=name, value=text) from error
        if lake and known[name].table and parsed not in ("", "true", "false") and "{topic}" not in text:
            raise InvalidConfig(f"{name}={text}: a lake-wide default must contain {{topic}}.", setting=name, value=text)
        stored[name] = known[name].resolve(format_setting(parsed))
    return stored


class TopicConfig:
    """The effective configuration of a topic: typed values by name, each with its origin."""

    def __init__(self, topic: Mapping[str, str], lake: Mapping[str, str] | None = None) -> None:
        """Combine the stored settings of the topic and the lake (broker names), skipping unknown ones."""
        self._effective: dict[str, EffectiveSetting] = {}
        for name, setting in SETTINGS.items():
            value = setting.default
            origin = "default"
            if lake and setting.lake_name in lake:
                value = setting.parse(lake[setting.lake_name])
                origin = "lake"
            if name in topic:
                value = setting.parse(topic[name])
                origin = "topic"
            self._effective[name] = EffectiveSetting(name, value, origin, setting.description)
        if not self._effective["tombstone.unversioned"].value:
            unversioned = "win_by_offset" if self.text("compaction.strategy") == "column" else "lose"
            self._effective["tombstone.unversioned"] = EffectiveSetting(
                "tombstone.unversioned", unversioned, "default", SETTINGS["tombstone.unversioned"].description
            )
        if not self.is_set(MAX_LAG):
            # A revert needs the records that its load has superseded, so the default leaves at least this much time.
            lag = max(self.number(MAX_LAG), self.number(MIN_LAG), self.number("snapshot.retention.ms"))
            self._effective[MAX_LAG] = EffectiveSetting(MAX_LAG, lag, "default", SETTINGS[MAX_LAG].description)
        # The published history is computed from the log, so the cleaner must leave the log alone.
        if self.text(HISTORY_TABLE) not in ("", "false") and not self.flag("history.keep"):
            self._effective["history.keep"] = EffectiveSetting(
                "history.keep", True, self._effective[HISTORY_TABLE].origin, SETTINGS["history.keep"].description
            )

    def text(self, name: str) -> str:
        """Return a string setting."""
        return str(self._effective[name].value)

    def names(self, name: str) -> list[str]:
        """Return a setting that lists names between commas."""
        return [item.strip() for item in self.text(name).split(",") if item.strip()]

    def number(self, name: str) -> int:
        """Return an integer setting."""
        return int(self._effective[name].value)

    def share(self, name: str) -> float:
        """Return a setting between 0 and 1."""
        return float(self._effective[name].value)

    def policy(self, name: str) -> bool:
        """Return whether ``cleanup.policy`` includes a policy."""
        return name in self.text("cleanup.policy").split(",")

    def cleans_by(self, policy: str) -> bool:
        """Return whether the cleaner applies a policy. ``history.keep`` suspends all of them."""
        return self.policy(policy) and not self.flag("history.keep")

    def roll_ms(self) -> int:
        """Return the age at which a segment is closed. Under compaction, ``max.compaction.lag.ms`` caps it."""
        lag = self.number(MAX_LAG) if self.policy("compact") else LONG_MAX
        return min(self.number("segment.ms"), lag)

    def flag(self, name: str) -> bool:
        """Return a boolean setting."""
        return bool(self._effective[name].value)

    def is_set(self, name: str) -> bool:
        """Return whether the topic or the lake gives a setting a value."""
        return self._effective[name].origin != "default"

    def effective(self) -> list[EffectiveSetting]:
        """List every setting with its value and origin, in reference order."""
        return list(self._effective.values())

    def warnings(self) -> dict[str, str]:
        """Return a warning, by setting name, for each value that is valid but probably unintended."""
        if self.text("compaction.strategy") == "header" and not self.text("compaction.strategy.header").strip():
            warning = "compaction.strategy=header without a header name: records are ordered by offset."
            return {"compaction.strategy.header": warning}
        return {}

    def check(self) -> None:
        """Raise `InvalidConfig` if two settings contradict each other."""
        if self.text("compaction.strategy") == "column" and not self.text("compaction.strategy.column").strip():
            raise InvalidConfig(
                "compaction.strategy=column needs compaction.strategy.column: the value fields that order records."
            )
        if self.warnings() and self.flag("compaction.header.required"):
            raise InvalidConfig(
                "compaction.strategy=header needs compaction.strategy.header (compaction.header.required is set)."
            )
        if self.number(MIN_LAG) > self.number(MAX_LAG):
            raise InvalidConfig("min.compaction.lag.ms must not be greater than max.compaction.lag.ms.")


def apply_changes(
    stored: Mapping[str, str], settings: Mapping[str, Any], lake: Mapping[str, str] | None = None
) -> tuple[TopicConfig, dict[str, str | None]]:
    """Compute a topic's configuration after a change of settings.

    Args:
        stored: The topic's stored settings.
        settings: Name to new value; None removes the setting.
        lake: The lake's defaults, by broker name.

    Returns:
        The new configuration, and the changes to store (None for a removal).

    Raises:
        InvalidConfig: A setting is unknown, invalid or fixed, or contradicts another.
    """
    fixed = [name for name in settings if name in SETTINGS and SETTINGS[name].fixed]
    if fixed:
        hint = copy_hint(settings={fixed[0]: settings[fixed[0]]})
        raise InvalidConfig(f"{fixed[0]} is fixed when a topic is created. To change it, copy the topic with {hint}.")
    if "partitions" in settings:
        raise InvalidConfig(
            "The partition count is fixed when a topic is created. To change it, copy the topic with"
            f" {copy_hint(partitions=settings['partitions'])}.",
            setting="partitions",
        )
    parse({name: "" for name in settings if name not in SETTINGS})
    parsed = parse({name: value for name, value in settings.items() if value is not None})
    texts: dict[str, str | None] = {name: parsed.get(name) for name in settings}
    after = TopicConfig({name: text for name, text in {**stored, **texts}.items() if text is not None}, lake)
    after.check()
    return after, {name: text for name, text in texts.items() if text != stored.get(name)}
