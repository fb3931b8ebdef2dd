"""Settings from ``lakelog.toml``, the environment and the command line: the lake root, Spark options and topics.

::

    root = "./lake"              # a path with a "/" (relative to this file), or a schema such as spark_catalog.sales

    [session]                    # for local Spark; Databricks and spark-submit provide their own session
    master = "local[*]"
    memory = "4g"                # JVM heap size

    [session.config]             # passed to Spark
    "spark.sql.shuffle.partitions" = "8"

    [defaults.settings]          # for every topic below, unless it has its own value
    "publish.table" = true

    [topics.orders]
    key = "order_id BIGINT"      # key, value, partitions and settings take effect with `lakelog apply`
    value = "status STRING, updated_at TIMESTAMP"
    order_by = "updated_at"
    after = ["people"]           # topics whose tables its transform reads, and which a run loads first
    settings = {"unknown.columns" = "add"}
    sources = [
        "./in/orders",
        {directory = "./in/shop", name = "shop", pattern = "*.csv", delimiter = ";"},
        {table = "env:RAW/orders"},
        {topic = "returns"},
        {kafka = "orders", bootstrap_servers = "broker:9092", mirror = true, decode = {value = "json"}},
    ]

    [databases.shop]             # a topic for each table
    jdbc = "jdbc:postgresql://db:5432/shop"

    [alerts]                     # told when a topic's run starts to fail, and when it recovers
    webhook = "env:SLACK_WEBHOOK"

The command line overrides the environment (``LAKELOG_ROOT``, ``LAKELOG_CONFIG``), which overrides the file.
"""

from __future__ import annotations

import contextlib
import functools
import os
import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.access import get_context
from lakelog.errors import InvalidConfig, InvalidRequest, LakelogError, extend_message
from lakelog.ingest.messages.credentials import REFERENCE
from lakelog.model.config import SETTINGS, did_you_mean
from lakelog.model.declarations import TopicDeclaration
from lakelog.model.environment import PREFIX, expand, expand_locations
from lakelog.model.hints import command_hint
from lakelog.model.names import TableRef, get_scheme, resolve_root, to_local_path
from lakelog.model.ordering import add_order_by
from lakelog.model.targets import TABLE_SETTINGS, TARGETS
from lakelog.model.toml_tables import SettingType, flatten_table, validate_table
from lakelog.model.transform import TRANSFORM_ARGS
from lakelog.project.after import parse_after
from lakelog.project.session_config import parse_session_config
from lakelog.project.topic_sources import PublishedTables, locate_published
from lakelog.publishing import target
from lakelog.sources.configured import Lookup, Source, parse_source, parse_sources
from lakelog.sources.databases.config import Database, parse_database
from lakelog.sources.jdbc.source import JdbcSource
from lakelog.storage import databricks_connect
from lakelog.storage.deltars import stores
from lakelog.storage.local_spark.metastore import place_metastore
from lakelog.storage.local_spark.prerequisites import FETCHED_SCHEMES
from lakelog.storage.local_spark.startup import build_s3_defaults
from lakelog.storage.object_store import explain_foreign_commits, explain_spark_only_writes
from lakelog.storage.schemas import require_unmoved_warehouse
from lakelog.storage.session import get_launcher_session, local_session

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.api.base_lake import BaseLake
    from lakelog.api.binding.lake_context import LakeContext

CONFIG_FILE = "lakelog.toml"
# What messages call a configuration that was passed as a mapping.
MAPPING_NAME = "config"
FILE_TYPES = {"root": str, "session": dict, "defaults": dict, "topics": dict, "databases": dict, "alerts": dict}
SESSION_TYPES = {"master": str, "memory": str, "config": dict}
TOPIC_TYPES: Mapping[str, SettingType] = {
    "sources": list,
    "key": str,
    "value": str,
    "order_by": (str, list),
    "after": (list, str),
    "partitions": int,
    "settings": dict,
    "compare": dict,
}


@dataclass(frozen=True)
class _Origin:
    """Where a configuration comes from: its name in messages, and the base of its relative paths."""

    name: str
    folder: Path

    def __str__(self) -> str:
        return self.name


@dataclass(frozen=True)
class Settings:
    """The resolved settings.

    Attributes:
        root: The lake root, or None if it is not set.
        spark: Additional Spark configuration.
        file: The lakelog.toml that was read, if any.
        sources: The configured sources by topic.
        kafka: Whether the session needs Spark's Kafka connector.
        topics: The declaration of each configured topic, in file order.
        brief: Whether the process has little work for Spark; see `local_session`.
        databases: The sources that feed a topic for each of their tables.
        defaults: The topic settings for every topic in the file.
        compared: The database table that a declared topic is compared with.
        webhook: The reference to the URL that receives alerts, such as ``env:NAME``.
        s3: Whether the session needs the S3 connector for its input.
        is_mapping: Whether a Python caller passed the settings as a mapping instead of a file.
        after: The topics that a run loads before a topic, because it reads their tables.
        upstream: By topic, the topics that its sources name, each with the table that is read for it.
        foreign: By topic, the error for a source that reads the file's own lake although another is in use.
    """

    root: str | None = None
    master: str = "local[*]"
    memory: str = "4g"
    spark: Mapping[str, str] = field(default_factory=dict, repr=False)
    file: Path | None = None
    sources: Mapping[str, tuple[Source, ...]] = field(default_factory=dict)
    kafka: bool = False
    topics: Mapping[str, TopicDeclaration] = field(default_factory=dict)
    brief: bool = False
    databases: Mapping[str, Database] = field(default_factory=dict)
    defaults: Mapping[str, Any] = field(default_factory=dict)
    compared: Mapping[str, JdbcSource] = field(default_factory=dict)
    webhook: str | None = None
    s3: bool = False
    is_mapping: bool = False
    after: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    upstream: Mapping[str, Mapping[str, TableRef]] = field(default_factory=dict)
    foreign: Mapping[str, InvalidConfig] = field(default_factory=dict, compare=False)

    @property
    def origin(self) -> str:
        """The name of the file or the mapping in messages."""
        return MAPPING_NAME if self.is_mapping else str(self.file)

    @property
    def apply_hint(self) -> str:
        """The call or command that applies this configuration."""
        return command_hint(f"lake.apply({self._python_argument})", "apply")

    @property
    def _python_argument(self) -> str:
        return MAPPING_NAME if self.is_mapping else repr(str(self.file))

    def lake_root(self) -> str:
        """Return the lake root. Raises `InvalidRequest` if it is not set."""
        if not self.root:
            raise InvalidRequest(
                "No lake root is set.",
                fix=f'Pass --root PATH, set LAKELOG_ROOT, or add root = "./lake" to a {CONFIG_FILE} in this directory'
                " or above.",
            )
        return self.root

    def get_local_directory(self) -> Path | None:
        """Return the root's local directory, or None for a remote path or a catalog schema."""
        root = self.lake_root()
        path = to_local_path(root) if "/" in root else None
        if path is None or not path.startswith("/"):
            return None
        # Spark resolves a path without a scheme against its default file system.
        default = self.spark.get("spark.hadoop.fs.defaultFS", "file:///")
        return Path(path) if path != root or default.startswith("file:") else None

    def with_sources(self, sources: Sequence[Source]) -> Settings:
        """Return settings for a session that can read the given sources."""
        kafka = self.kafka or any("kafka" in source.CONNECTORS for source in sources)
        return replace(self, kafka=kafka).with_locations([str(source) for source in sources])

    def with_locations(self, locations: Sequence[str]) -> Settings:
        """Return settings for a session that can open the given paths or URIs."""
        return replace(self, s3=self.s3 or any(get_scheme(location) in FETCHED_SCHEMES for location in locations))

    def build_store_settings(self) -> dict[str, str]:
        """Return the Spark settings together with those that a local session adds for S3."""
        return {**build_s3_defaults(self.spark), **self.spark}

    def connect_store(self) -> bool:
        """Give delta-rs the access that a local session would have. Return whether it reaches the root's store."""
        root = self.lake_root()
        settings = self.build_store_settings()
        stores.use_settings(settings, s3_writer=explain_foreign_commits(root, settings.get))
        return os.environ.get(stores.READER_VARIABLE) != "spark" and stores.connect(None, root) is not None

    def has_own_sources(self, topic: str | None) -> bool:
        """Return whether a topic's section lists sources, so that no database feeds it."""
        return topic is not None and topic in self.topics and bool(self.sources.get(topic))

    def list_streams(self) -> list[Source]:
        """List the Kafka topics and directories of the databases."""
        return [database.stream for database in self.databases.values() if database.stream is not None]

    def list_all_sources(self) -> list[Source]:
        """List the sources of the topics and the streams of the databases."""
        return [*(source for listed in self.sources.values() for source in listed), *self.list_streams()]

    def lookup(self, topic: str) -> Lookup:
        """Describe where a topic's sources were looked up, for use in error messages."""
        hint = did_you_mean(topic, self.sources)
        if self.is_mapping:
            return Lookup(None, None if topic in self.sources else f'{self.origin}["topics"] has no {topic!r}.{hint}')
        if self.file is None:
            return Lookup(
                None, f"No {CONFIG_FILE} was found in {Path.cwd()} or above. Run from its directory, or pass --config."
            )
        if topic in self.sources:
            return Lookup(str(self.file))
        return Lookup(str(self.file), f"{self.file} has no [topics.{topic}] section.{hint}")

    def select_topics(self, name: str | None = None) -> Mapping[str, TopicDeclaration]:
        """Return the declaration of one topic, or of all. Raises `InvalidConfig` if there is none."""
        selected = {topic: declared for topic, declared in self.topics.items() if name in (None, topic)}
        if not selected:
            raise InvalidConfig(str(self.lookup(name or "NAME").missing))
        return selected

    def suggest_apply(self, error: LakelogError, topic: str | None = None) -> None:
        """If the file can create a missing topic or lake, say so once in its error, and mark that as ``declared``."""
        if error.details.get("declared"):
            return
        config = MAPPING_NAME if self.is_mapping else CONFIG_FILE
        if self.databases and topic not in self.topics:
            run = command_hint(f"lake.run({self._python_argument})", "run", all=True)
            advice = f"{run} creates the topics of the databases in {config}."
        elif any(declared.key for name, declared in self.topics.items() if topic in (None, name)):
            advice = f"Run {self.apply_hint} to create the topics that {config} declares."
        else:
            return
        extend_message(error, after=advice)
        error.details = {**error.details, "declared": True}

    def check_configured_topics(self, lake: LakeContext) -> list[str]:
        """Return a warning for each configured topic that does not exist. Reads the lake table if any is configured."""
        known: list[str] = []
        with contextlib.suppress(LakelogError):
            known = lake.list_topics() if self.sources else []
        if not known:
            # Opening a topic reports a missing or empty lake.
            return []
        missing = [name for name in self.sources if name not in known]
        declared = {name for name, declaration in self.topics.items() if declaration.key}
        return [
            f"{self.origin}: there is no topic {name} in {self.root}."
            + (f" Create it with {self.apply_hint}." if name in declared else did_you_mean(name, known))
            for name in missing
        ]

    def locate_published(self, topic: str) -> TableRef | None:
        """Return the published table of a topic, as far as the file tells."""
        return locate_published(self.topics, topic, self.lake_root())

    def open_session(self) -> SparkSession:
        """Return the Databricks, spark-submit or active session, or start a local one with these settings."""
        published = [str(topic.settings.get(name)) for topic in self.topics.values() for name in TABLE_SETTINGS]
        provided = get_launcher_session() or databricks_connect.connect(self.root or "")
        return provided or local_session(
            master=self.master,
            memory=self.memory,
            config=place_metastore(self.spark, self.file.absolute().parent) if self.file else self.spark,
            kafka=self.kafka,
            s3=self.with_locations([self.root or "", *published]).s3,
            brief=self.brief,
        )

    def open_lake(self) -> BaseLake:
        """Open the lake on the session from `open_session`.

        Raises:
            InvalidRequest: No root is set.
            NotReady: Spark cannot start, or a local metastore has been copied or moved.
        """
        root = self.lake_root()
        from lakelog.api.base_lake import BaseLake

        session = self.open_session()
        if self.file is not None:
            for table in (TableRef.of(root, "_lakelog", "runs"), *self._list_published()):
                require_unmoved_warehouse(session, table, self.file.absolute().parent)
        # A run that is interrupted by a signal is recorded without Spark.
        stores.use_settings(self.spark, s3_writer=explain_spark_only_writes(session, root))
        lake = BaseLake(session, root)
        get_context(lake).declared_sources.update(self.sources)
        return lake

    def open_context(self) -> LakeContext:
        """Do what `open_lake` does, for a caller that works with the operations."""
        return get_context(self.open_lake())

    def _list_published(self) -> list[TableRef]:
        tables = [
            target.resolve(None, self.lake_root(), name, str(topic.settings.get(kind.setting, "")), kind)
            for name, topic in self.topics.items()
            for kind in TARGETS
        ]
        return [table for table in tables if table is not None]

    def open_native(self) -> BaseLake:
        """Open the lake read-only, without a Spark session.

        Raises:
            InvalidRequest: No root is set, or it cannot be read without Spark.
        """
        from lakelog.api.base_lake import BaseLake

        stores.use_settings(self.spark)
        lake = BaseLake(None, self.lake_root())
        get_context(lake).declared_conf.update(self.spark)
        return lake


def load(
    *,
    root: str | None = None,
    config: str | None = None,
    folder: Path | None = None,
    environment: Mapping[str, str] = os.environ,
    text: str | None = None,
) -> Settings:
    """Combine the command line, the environment and lakelog.toml.

    Args:
        root: The value of ``--root``.
        config: The value of ``--config``. None searches for lakelog.toml in ``folder`` and its parents.
        folder: The base for that search and for a relative ``--root``. Defaults to the working directory.
        environment: The source of LAKELOG_ROOT and LAKELOG_CONFIG.
        text: The content to use instead of the file's.

    Raises:
        InvalidConfig: The file is missing, is not TOML, or has an unknown key or a value of the wrong type.
    """
    base = folder or Path.cwd()
    config_path = config or environment.get("LAKELOG_CONFIG")
    file = base / config_path if config_path else find_config_file(base)
    override = get_root_override(root, base, environment) or None
    if file is None:
        return Settings(root=override)
    content = _read(file, text)
    # Relative paths start at the file's directory, even if the file itself is a symlink. Symlinked directories are
    # resolved, as they are in the working directory's path, so a source has the same identity however it is reached.
    origin = _Origin(str(file), file.parent.resolve())
    validate_table(content, FILE_TYPES, file=origin)
    own_root = None
    # A variable that names the root need not be set where a command overrides it.
    if "root" in content and not (override and content["root"].startswith(PREFIX)):
        own_root = resolve_root(expand(content["root"], f"{origin}: root", environment), file.absolute().parent)
    return replace(_parse_content(content, origin, root=override or own_root, own_root=own_root), file=file)


def parse_mapping(content: Mapping[str, Any], root: str) -> Settings:
    """Parse a mapping in the shape of lakelog.toml. Its relative paths start at the working directory.

    Raises:
        InvalidConfig: The mapping has an unknown key or a value of the wrong type.
    """
    origin = _Origin(MAPPING_NAME, Path.cwd())
    content = to_toml_types(content)
    validate_table(content, FILE_TYPES, file=origin)
    return replace(_parse_content(content, origin, root=root, own_root=None), is_mapping=True)


def to_toml_types(value: Any) -> Any:
    """Copy a Python value as TOML would have it: with lists for tuples, text for paths, and no entry for None.

    The arguments of a transform stay as they are.
    """
    if isinstance(value, Mapping):
        entries = {str(name): item for name, item in value.items() if item is not None}
        return {name: item if name == TRANSFORM_ARGS else to_toml_types(item) for name, item in entries.items()}
    if isinstance(value, (list, tuple)):
        return [to_toml_types(item) for item in value]
    # Without a slash, a path would be taken for the name of a catalog table.
    return os.path.abspath(value) if isinstance(value, os.PathLike) else value


def _parse_content(content: Mapping[str, Any], origin: _Origin, *, root: str | None, own_root: str | None) -> Settings:
    session = content.get("session", {})
    validate_table(session, SESSION_TYPES, "session", file=origin)
    validate_table(content.get("defaults", {}), {"settings": dict}, "defaults", file=origin)
    declarations = _parse_declarations(origin, content)
    is_root_variable = content.get("root", "").startswith(PREFIX)
    published = PublishedTables(root, own_root, declarations, origin.folder, is_root_variable)
    sources = {}
    upstream = {}
    foreign = {}
    for name, section in content.get("topics", {}).items():
        where = f"{origin}: topics.{name}.sources"
        entries = section.get("sources", [])
        tables = [published.replace_topic(entry, name, f"{where}[{index}]") for index, entry in enumerate(entries)]
        sources[name] = parse_sources(tables, where=where, folder=origin.folder)
        describe_sources = functools.partial(_describe_sources, sources[name])
        follows_types = any(isinstance(source, JdbcSource) for source in sources[name])
        declarations[name] = replace(declarations[name], follows_types=follows_types, describe_sources=describe_sources)
        if named := published.locate_named(entries):
            upstream[name] = named
        if error := published.find_foreign(entries, where):
            foreign[name] = error
    return Settings(
        root=root,
        master=session.get("master", Settings.master),
        memory=session.get("memory", Settings.memory),
        spark=parse_session_config(session.get("config", {}), f"{origin}: session.config"),
        sources=sources,
        upstream=upstream,
        foreign=foreign,
        topics=declarations,
        databases=_parse_databases(origin, content.get("databases", {})),
        defaults=_parse_topic_settings(origin, content.get("defaults", {}), "defaults"),
        compared=_parse_compared(origin, content.get("topics", {})),
        webhook=_parse_webhook(origin, content.get("alerts", {})),
        after=parse_after(content.get("topics", {}), origin),
    )


def get_root_override(
    root: str | None, folder: str | os.PathLike[str] = "", environment: Mapping[str, str] = os.environ
) -> str:
    """Return the root from the command line or the environment, or an empty string if neither sets it."""
    return resolve_root(root or environment.get("LAKELOG_ROOT") or "", folder)


def find_config_file(folder: Path) -> Path | None:
    """Find the nearest lakelog.toml in a directory or its parents."""
    start = folder.absolute()
    return next((parent / CONFIG_FILE for parent in (start, *start.parents) if (parent / CONFIG_FILE).is_file()), None)


def _read(file: Path, text: str | None) -> dict[str, Any]:
    try:
        return tomllib.loads(file.read_text(encoding="utf-8-sig") if text is None else text)
    except OSError as error:
        raise InvalidConfig(f"{file} cannot be read: {error.strerror}.", file=str(file)) from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise InvalidConfig(f"{file} is not valid TOML: {error}.", file=str(file)) from error


def _describe_sources(sources: Sequence[Source]) -> dict[str, str]:
    from lakelog.sources import checkouts, loaded_with

    return checkouts.describe_checkout(sources) | loaded_with.start_record(sources)


def _parse_databases(origin: _Origin, sections: Mapping[str, Any]) -> dict[str, Database]:
    parse_settings = functools.partial(_parse_topic_settings, origin)
    databases = {}
    for name, section in sections.items():
        if isinstance(section, Mapping):
            section = expand_locations(section, f"{origin}: databases.{name}")
        databases[name] = parse_database(name, section, origin, origin.folder, parse_settings)
    return databases


def _parse_webhook(origin: _Origin, section: Mapping[str, Any]) -> str | None:
    validate_table(section, {"webhook": str}, "alerts", file=origin)
    webhook: str | None = section.get("webhook")
    if webhook is not None and not REFERENCE.fullmatch(webhook):
        raise InvalidConfig(
            f"{origin}: alerts.webhook is a secret and must be a reference.",
            fix='Use "env:NAME" for an environment variable or "file:/path" for a file. On Databricks, use'
            ' "secret:SCOPE/KEY".',
            setting="alerts.webhook",
            file=str(origin),
        )
    return webhook


def _parse_compared(origin: _Origin, topics: Mapping[str, Any]) -> dict[str, JdbcSource]:
    tables = {}
    for name, section in topics.items():
        if "compare" in section:
            where = f"{origin}: topics.{name}.compare"
            table = parse_source(section["compare"], where, origin.folder)
            if not isinstance(table, JdbcSource):
                raise InvalidConfig(f'{where} must be like {{jdbc = "URL", table = "NAME"}}.', setting=where)
            tables[name] = table
    return tables


def _parse_declarations(origin: _Origin, content: Mapping[str, Any]) -> dict[str, TopicDeclaration]:
    """Parse the declaration of each topic. Its types and settings are validated when it is applied."""
    declarations = {}
    defaults = _parse_topic_settings(origin, content.get("defaults", {}), "defaults")
    for name, section in content.get("topics", {}).items():
        validate_table(section, TOPIC_TYPES, f"topics.{name}", file=origin)
        partitions = section.get("partitions")
        if partitions is not None and not 1 <= partitions <= 10_000:
            raise InvalidConfig(
                f"{origin}: topics.{name}.partitions={partitions} must be from 1 to 10000.", file=str(origin)
            )
        own = _parse_topic_settings(origin, section, f"topics.{name}")
        try:
            settings = defaults | add_order_by(own, section.get("order_by"))
        except InvalidConfig as error:
            raise InvalidConfig(f"{origin}: topics.{name}: {error}", file=str(origin)) from error
        declarations[name] = TopicDeclaration(section.get("key"), section.get("value"), partitions, settings)
    return declarations


def _parse_topic_settings(origin: _Origin, section: Mapping[str, Any], where: str) -> dict[str, Any]:
    """Return a section's ``settings`` by their dotted names, with directories relative to the file."""
    settings = {}
    for setting, value in flatten_table(section.get("settings", {})):
        if isinstance(value, list):
            value = ",".join(map(str, value))
        if setting in settings:
            raise InvalidConfig(f"{origin}: {where}.settings has {setting} twice.", fix="Remove one.", file=str(origin))
        if setting in SETTINGS and (SETTINGS[setting].folder or SETTINGS[setting].table):
            location = expand(str(value), f"{origin}: {where}.settings.{setting}")
            value = SETTINGS[setting].resolve(location, origin.folder)
        settings[setting] = value
    return settings
