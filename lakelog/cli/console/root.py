"""Check a lake root before Spark starts, and choose the engine that reads it."""

from __future__ import annotations

import contextlib
import os
import stat
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from lakelog.cli.console.input import require_choice
from lakelog.errors import InvalidConfig, InvalidRequest, LakelogError, NotFound, NotReady, TopicNotFound
from lakelog.model.config import did_you_mean
from lakelog.model.hints import cli_hint
from lakelog.model.names import TableRef, check_root, get_scheme
from lakelog.model.side_topics import SUFFIXES, find_owner, list_side_names
from lakelog.model.text import Diagnosis
from lakelog.project.settings import Settings
from lakelog.storage import databricks_connect
from lakelog.storage.deltars.stores import explain_unreadable
from lakelog.storage.local_spark.prerequisites import FETCHED_SCHEMES, describe_missing_connector
from lakelog.storage.session import has_launcher

ENGINES = ("auto", "native", "spark")
NOT_WRITABLE = "Make it writable for the current user, or use another root."


def find_root_error(settings: Settings, *, spark: bool = True) -> LakelogError | None:
    """Return the error that makes the root unusable, or None.

    Checks its name and that it is not a file. With ``spark``, also checks its catalog or file system connector,
    unless a platform supplies Spark: lakelog.toml does not describe that session.
    """
    root = settings.lake_root()
    spark = spark and not has_launcher()
    try:
        check_root(root)
        if spark and databricks_connect.find_version():
            databricks_connect.require_catalog_root(root)
            return None
    except (InvalidRequest, NotReady) as error:
        return error
    if "/" not in root:
        return _check_catalog_persistence(root, settings) if spark else None
    missing = describe_missing_connector(get_scheme(root), settings.spark) if spark else None
    if missing and get_scheme(root) not in FETCHED_SCHEMES:
        return NotReady(f"{root}: {missing.problem}", fix=missing.fix)
    folder = settings.get_local_directory()
    if folder is not None and os.path.exists(folder) and not os.path.isdir(folder):
        return InvalidRequest(f"{root} is a file.", fix="The lake root must be a directory.", name="NOT_A_LAKE")
    return None


def validate_lake(
    settings: Settings, topics: Sequence[str] = (), *, creating: bool = False, writing: bool = False, spark: bool = True
) -> None:
    """Fail early on problems that are visible in the local file system.

    Args:
        topics: Topics that must exist.
        creating: Whether the command may create the lake.
        writing: Whether the command changes tables.
        spark: Whether Spark will open the lake.

    Raises:
        LakelogError: The root is unusable or not a lake, a topic is missing, or a directory to write is read-only.
    """
    error = find_root_error(settings, spark=spark)
    if error is not None:
        raise error
    root = settings.lake_root()
    folder = settings.get_local_directory()
    # A platform's session may resolve the path against another file system.
    if folder is None or (spark and has_launcher()):
        return
    if creating or writing:
        reason = explain_not_writable(folder)
        if reason:
            raise NotReady(f"{root}: {reason}.", fix=NOT_WRITABLE)
    if not is_lake(folder):
        if creating:
            return
        diagnosis = explain_not_a_lake(root, folder)
        error = NotFound(diagnosis.problem, fix=diagnosis.fix, name="NOT_A_LAKE")
        if not os.path.exists(folder):
            settings.suggest_apply(error)
        elif has_topic_tables(settings):
            error.details = {"repairable": True}
        raise error
    for name in topics:
        if not _is_directory(folder / name / "bronze" / "_delta_log"):
            from lakelog.sources.jdbc.rebuild import is_in_progress

            existing = sorted(list_topic_directories(folder))
            # A run finishes the rebuild of a replica, in the middle of which the topic does not exist.
            if writing and settings.databases and is_in_progress(name, existing):
                continue
            if any(_is_directory(folder / side) for side in list_side_names(name)):
                # A backfill may be moving its tables, which the lake can tell.
                continue
            _require_unlisted(settings, name)
            hint = f"{did_you_mean(name, existing)} Topics: {', '.join(existing) or 'none'}."
            error = TopicNotFound(f"There is no topic {name} in {root}.{hint}", existing=existing)
            settings.suggest_apply(error, name)
            raise error
        reason = explain_not_writable(folder / name / "silver" / "_delta_log") if writing else ""
        if reason:
            raise NotReady(f"{name}: {reason}.", fix=NOT_WRITABLE)


def is_lake(folder: Path) -> bool:
    """Return whether a directory contains a lake. Raises `NotReady` if it cannot be accessed."""
    return _is_directory(folder / "_lakelog" / "runs" / "_delta_log")


def has_topic_tables(settings: Settings, topics: Sequence[str] = ()) -> bool:
    """Return whether a local root has a table of one of these topics, or by default of any."""
    folder = settings.get_local_directory()
    entries = [] if folder is None else _list_directory(folder)
    return any(_is_topic(entry) for entry in entries if not topics or entry.name in topics)


def _is_directory(path: Path) -> bool:
    try:
        return stat.S_ISDIR(os.stat(path).st_mode)
    except (FileNotFoundError, NotADirectoryError):
        return False
    except OSError as error:
        raise NotReady(
            f"Cannot access {path} ({error.strerror}).",
            fix="Make it readable for the current user, or use another root.",
        ) from error


def explain_not_a_lake(root: str, folder: Path) -> Diagnosis:
    """Explain why a directory is not a lake and how to fix that."""
    if not os.path.exists(folder):
        return Diagnosis(
            f"{root} is not a lake: the directory does not exist.", f"Run {cli_hint('init')} to create a lake there."
        )
    topics = sorted(name for name in list_topic_directories(folder) if _is_topic(folder / name))
    if topics:
        return Diagnosis(
            f"{root} is no longer a lake: it contains the topic {topics[0]}, but _lakelog/runs, which lists the topics,"
            " is missing.",
            f"Run {cli_hint('repair', all=True)} to list them again.",
        )
    inside = sorted(entry.name for entry in _list_directory(folder) if is_lake(entry))
    if inside:
        return Diagnosis(
            f"{root} is not a lake, but its subdirectory {inside[0]} is.", f"Use {folder / inside[0]} as the root."
        )
    if is_lake(folder.parent):
        return Diagnosis(f"{root} is not a lake, but is inside one.", f"Use {folder.parent} as the root.")
    if any(_list_directory(folder)):
        return Diagnosis(
            f"{root} is not a lake and is not empty.", "Use the root of an existing lake, or a new or empty directory."
        )
    return Diagnosis(f"{root} is not a lake: it is empty.", f"Run {cli_hint('init')} to create a lake there.")


def list_topic_directories(folder: Path) -> Iterator[str]:
    """Yield the names of the topic directories under a root."""
    for entry in _list_directory(folder):
        if _is_directory(entry / "bronze" / "_delta_log") and not _is_side_topic(entry):
            yield entry.name


def _is_side_topic(folder: Path) -> bool:
    if not folder.name.endswith(SUFFIXES):
        return False
    from lakelog.storage.reader import read_properties_without_spark

    try:
        properties = read_properties_without_spark(TableRef(path=str(folder.absolute() / "bronze")))
    except LakelogError:
        return False
    return find_owner(folder.name, properties or {}) is not None


def _is_topic(folder: Path) -> bool:
    """Return whether a recent commit of the directory's log or latest table is lakelog's."""
    commits = [
        file for table in ("bronze", "silver") for file in sorted(folder.glob(f"{table}/_delta_log/*.json"))[-10:]
    ]
    try:
        return any('"lakelog' in file.read_text(errors="replace") for file in commits)
    except OSError:
        return False


def _list_directory(folder: Path) -> list[Path]:
    """List a directory. Return an empty list if it cannot be read."""
    try:
        return list(folder.iterdir())
    except OSError:
        return []


def _require_unlisted(settings: Settings, name: str) -> None:
    """Raise the more specific `TopicNotFound` of `Lake.topic` if a topic has no log but is still registered.

    That happens when the log was removed by hand or the topic's deletion was interrupted.
    """
    if explain_spark_required(settings):
        return
    lake = settings.open_native()
    listed: list[str] = []
    with contextlib.suppress(LakelogError):
        listed = lake.topics()
    if name in listed:
        lake.topic(name)


def explain_not_writable(folder: Path) -> str:
    """Return why a directory (or its nearest existing parent) is not writable, or an empty string if it is."""
    existing = next(path for path in (folder, *folder.parents) if path.exists())
    try:
        if os.access(existing, os.W_OK | os.X_OK):
            # Permission is not enough: some file systems never allow new directories.
            os.rmdir(tempfile.mkdtemp(prefix=".lakelog-", dir=existing))
            return ""
        reason = "Permission denied"
    except OSError as error:
        reason = error.strerror or str(error)
    return f"cannot write to {existing} ({reason})"


def _check_catalog_persistence(root: str, settings: Settings) -> LakelogError | None:
    """Return an error if the root is in an in-memory catalog, which forgets its tables at exit but leaves the files."""
    catalog = root.split(".")[0] if "." in root else "spark_catalog"
    if catalog.lower() == "spark_catalog":
        if settings.spark.get("spark.sql.catalogImplementation") == "hive":
            return None
        setting = '"spark.sql.catalogImplementation" = "hive" (a Hive metastore, or a local one beside that file)'
    else:
        if f"spark.sql.catalog.{catalog}" in settings.spark:
            return None
        setting = f'"spark.sql.catalog.{catalog}" = "…" (the catalog\'s implementation class)'
    return InvalidConfig(
        f"{root} is a catalog schema, but Spark has no persistent catalog, so its tables would be lost when the command"
        " ends.",
        fix=f"For a directory, use ./{root}. For a catalog, add this to lakelog.toml under [session.config]:"
        f" {setting}.",
        root=root,
    )


def choose_engine(settings: Settings, engine: str) -> str:
    """Resolve ``--engine`` to ``native`` or ``spark``.

    ``auto`` chooses native where both engines are sure to see the same data: in a local directory, or in an object
    store that delta-rs reaches with the settings that Spark would get.

    Raises:
        InvalidRequest: The engine or the root is invalid.
        NotReady: ``native`` was requested but cannot read this root.
    """
    require_choice("--engine", engine, ENGINES)
    check_root(settings.lake_root())
    if engine == "spark":
        return engine
    if engine == "auto" and "/" in settings.lake_root():
        if has_launcher() or (settings.get_local_directory() is None and not settings.connect_store()):
            return "spark"
    reason = explain_spark_required(settings)
    if reason and engine == "native":
        raise NotReady(f"{settings.lake_root()} cannot be read without Spark: {reason}. Use --engine spark.")
    return "spark" if reason else "native"


def explain_spark_required(settings: Settings) -> str:
    """Return why the lake cannot be read without Spark, or an empty string if it can."""
    root = settings.lake_root()
    if "/" in root and settings.get_local_directory() is None and ":" not in root:
        return "the path has no scheme, and Spark's default file system is not the local one"
    return explain_unreadable(root)


def require_spark_engine(engine: str, feature: str) -> str:
    """Return the engine for a feature that requires Spark. Raises `NotReady` if ``native`` was requested."""
    require_choice("--engine", engine, ENGINES)
    if engine == "native":
        raise NotReady(f"Spark is required for {feature}. Use --engine spark.")
    return "spark"
