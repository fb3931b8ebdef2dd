"""``lakelog doctor``: diagnose the installation and the lake. It works without any optional dependency."""

from __future__ import annotations

import contextlib
import importlib.util
import shutil
import sys
import tempfile
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from importlib import metadata
from pathlib import Path
from typing import TYPE_CHECKING

from lakelog.api.binding.access import get_context
from lakelog.api.operations.recovery.integrity import require_whole
from lakelog.cli.console import output
from lakelog.cli.console import root as lake_root
from lakelog.errors import UNSUPPORTED_FEATURE, LakelogError, NotReady
from lakelog.model.checks import Check, build_report, list_failed
from lakelog.model.hints import cli_hint
from lakelog.model.names import get_scheme
from lakelog.model.text import Diagnosis, format_count, format_size, hints_for_topic
from lakelog.project.settings import Settings
from lakelog.sources.kafka.diagnosis import check_source
from lakelog.sources.kafka.settings import KafkaSettings
from lakelog.storage import databricks_connect, object_store, single_writer
from lakelog.storage.deltars import stores
from lakelog.storage.local_spark import class_archive, log_store, prerequisites
from lakelog.storage.local_spark.startup import can_archive_classes
from lakelog.storage.location import is_connect_session
from lakelog.storage.object_store import LOG_STORE_PREFIXES, S3_SCHEMES
from lakelog.storage.session import get_launcher_session, has_launcher, is_running, read_store_settings
from lakelog.storage.versions import TESTED_VERSIONS, require_supported_spark
from lakelog.storage.workarounds.stopping import stop_session

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from lakelog.cli.console.context import CommandContext

# The packages that local Spark needs, with the release series that lakelog is tested with.
PACKAGES: Mapping[str, Sequence[str]] = {
    "pyspark": sorted({spark.rpartition(".")[0] for spark, _ in TESTED_VERSIONS}),
    "delta-spark": sorted({delta.rpartition(".")[0] for _, delta in TESTED_VERSIONS}),
    "pandas": ["2", "3"],
    "pyarrow": [],
}
MIN_FREE_BYTES = 1 << 30
INSTALL_LOCAL = "Run `pip install '.[local]'` in a lakelog checkout."
# Seconds to wait for the JVM to exit and write its class archive.
SHUTDOWN_TIMEOUT_SECONDS = 300.0
STATE_LABELS = {"ok": "ok  ", "warn": "warn", "fail": "FAIL", "skip": "skip"}


def run_checks(settings: Callable[[], Settings], *, spark: bool = False) -> list[Check]:
    """Run all checks, prerequisites first.

    Args:
        settings: Loads the settings. An error in lakelog.toml is reported as a failed check.
        spark: Also start Spark, write and read a small Delta table, and contact the brokers of the Kafka sources.
    """
    checks = [check_python()]
    if has_launcher():
        checks += [Check("platform", "ok", "Databricks or spark-submit provides Java, Spark and Delta"), check_native()]
    elif version := databricks_connect.find_version():
        checks.append(Check("platform", "ok", f"databricks-connect {version} uses a workspace's Java, Spark and Delta"))
    else:
        checks += [check_java(), *check_packages(), check_native(), check_jars(), *check_kafka(), check_class_archive()]
    try:
        loaded = settings()
    except LakelogError as error:
        return [*checks, Check("settings", "fail", str(error), "Correct the file.")]
    checks.append(Check("settings", "ok", str(loaded.file) if loaded.file else "no lakelog.toml here or above"))
    try:
        checks += check_lake(loaded)
    except LakelogError as error:
        checks.append(_to_failed_check("root", error))
    sources = [source for listed in loaded.sources.values() for source in listed if isinstance(source, KafkaSettings)]
    # The brokers come first, because a running session cannot get the Kafka connector.
    start_spark = loaded.with_sources(sources).open_session if spark and not list_failed(checks) else None
    checks += [check_source(source, start_spark) for source in sources]
    if spark:
        checks.append(_check_blocked("spark", checks) or check_spark(loaded))
    return checks


def add_self_test(setup: Sequence[Check], call: CommandContext, files_dir: str | None) -> Iterator[Check]:
    """Yield the checks of the setup and then, if none failed, those of the self-test."""
    # The self-test opens a root that the setup has skipped.
    yield from (check for check in setup if (check.name, check.state) != ("root", "skip"))
    if blocked := _check_blocked("self-test", setup):
        yield blocked
        return
    from lakelog.job.commands.self_test import run_self_test

    try:
        yield from run_self_test(call.lake(creating=True), files_dir, debug=call.debug)
    except LakelogError as error:
        yield _to_failed_check("self-test", error)


def _check_blocked(name: str, earlier: Sequence[Check]) -> Check | None:
    """Return a failed check if an earlier failure makes this one pointless."""
    failed = list_failed(earlier)
    return Check(name, "fail", f"not tried: fix {', '.join(failed)} first", "See above.") if failed else None


def _to_failed_check(name: str, error: LakelogError | Diagnosis) -> Check:
    return Check(name, "fail", error.problem.removesuffix("."), error.fix)


def print_checks(checks: Iterable[Check], *, as_json: bool) -> list[Check]:
    """Print the findings as they arrive, or as one JSON object, and return them."""
    results = []
    for check in checks:
        results.append(check)
        if not as_json:
            output.print_line(f"{STATE_LABELS[check.state]}  {check.name:<12} {check.found}")
            if check.todo:
                output.print_line(f"      {'':<12} -> {check.todo}")
            output.flush()
    if as_json:
        output.print_json(build_report(results))
    return results


def check_python() -> Check:
    """Report the Python version."""
    version = ".".join(map(str, sys.version_info[:3]))
    return Check("python", "ok", f"{version} ({sys.executable})")


def check_java() -> Check:
    """Check the Java runtime that Spark would start."""
    try:
        major = prerequisites.check_java()
    except NotReady as error:
        return _to_failed_check("java", error)
    return Check("java", "ok", f"{major} ({prerequisites.find_java()})")


def check_packages() -> Iterator[Check]:
    """Check the packages of the ``local`` extra."""
    for name, tested in PACKAGES.items():
        try:
            version = metadata.version(name)
            if name == "pyspark":
                require_supported_spark(version)
        except metadata.PackageNotFoundError:
            yield Check(name, "fail", "not installed", INSTALL_LOCAL)
            continue
        except NotReady as error:
            yield _to_failed_check(name, error)
            continue
        matches = not tested or any(version.startswith(f"{series}.") for series in tested)
        self_test = cli_hint("doctor", self_test=True)
        fix = "" if matches else f"lakelog is tested with {', '.join(tested)}. Run {self_test}."
        yield Check(name, "ok" if matches else "warn", version, fix)


def check_native() -> Check:
    """Check the packages of the ``native`` extra, which let read-only commands run without Java."""
    versions = {}
    for name in ("deltalake", "duckdb", "pyarrow"):
        with contextlib.suppress(metadata.PackageNotFoundError):
            versions[name] = metadata.version(name)
    missing = [name for name in ("deltalake", "duckdb", "pyarrow") if name not in versions]
    if missing:
        return Check(
            "native reads",
            "warn",
            f"{' and '.join(missing)} not installed: read-only commands will start Java",
            "Run `pip install '.[native]'` in a lakelog checkout.",
        )
    return Check("native reads", "ok", ", ".join(f"{name} {version}" for name, version in versions.items()))


def check_jars() -> Check:
    """Check for the Delta jars in the cache."""
    try:
        folder = prerequisites.get_delta_jar_dir()
    except NotReady as error:
        return Check("delta jars", "fail", "unknown until pyspark and delta-spark are installed", str(error))
    cached = prerequisites.list_cached_jars(folder)
    if cached:
        return Check("delta jars", "ok", f"{len(cached)} in {folder}")
    return Check(
        "delta jars",
        "warn",
        f"not yet in {folder}",
        "They are downloaded when Spark first starts: lakelog doctor --spark",
    )


def check_kafka() -> Iterator[Check]:
    """Report the Kafka connector jars and the Avro library, which only Kafka sources need."""
    with contextlib.suppress(NotReady):
        cached = prerequisites.list_cached_jars(prerequisites.get_kafka_jar_dir())
        missing = "no fastavro (run `pip install '.[avro]'` in a lakelog checkout)"
        avro = "fastavro" if importlib.util.find_spec("fastavro") else missing
        jars = f"{format_count(len(cached), 'jar')}," if cached else "no jars yet (downloaded on first use);"
        yield Check("kafka", "ok", f"{jars} {avro}")


def check_lake(settings: Settings) -> Iterator[Check]:
    """Check the root, its topics, and whether concurrent writers are safe there."""
    if not settings.root:
        yield Check(
            "root",
            "warn",
            "no lake root is set",
            "Pass --root, set LAKELOG_ROOT, or set root in lakelog.toml.",
        )
        return
    root = settings.root
    if get_scheme(root) in S3_SCHEMES:
        yield from check_s3_writers(settings)
    error = lake_root.find_root_error(settings)
    if error is not None:
        yield _to_failed_check("root", error)
        return
    folder = settings.get_local_directory()
    if folder is None:
        yield Check("root", "skip", f"{root} (not opened; check it with {cli_hint('topic list')})")
        if stores.is_object_store(root) and not has_launcher():
            yield check_native_access(settings)
        return
    if lake_root.is_lake(folder):
        yield Check("root", "ok", f"{root} is a lake")
        yield from check_topics(settings)
    elif not folder.exists():
        yield Check("root", "ok", f"{root} does not exist yet; {cli_hint('init')} makes it a lake")
    elif not any(folder.iterdir()):
        yield Check("root", "ok", f"{root} is empty; {cli_hint('init')} makes it a lake")
    else:
        yield _to_failed_check("root", lake_root.explain_not_a_lake(root, folder))
    reason = lake_root.explain_not_writable(folder)
    if reason:
        yield Check("writable", "fail", reason, lake_root.NOT_WRITABLE)
    yield check_disk(folder)


def check_s3_writers(settings: Settings) -> Iterator[Check]:
    """Check that several processes may write to a lake on S3, and show how other sessions get the same LogStore."""
    root = settings.lake_root()
    conf = _read_launcher_conf() if has_launcher() else settings.build_store_settings()
    scheme = get_scheme(root)
    store = object_store.get_log_store(root, conf.get)
    risk = object_store.describe_concurrency_risk(root, conf.get)
    if store == log_store.LOG_STORE:
        problem = object_store.explain_unconditional_spark(root, conf) or _probe_store(settings)
        risk = object_store.describe_unconditional_commits(root, problem) if problem else None
    if risk and single_writer.is_declared():
        yield Check("two writers", "ok", f"a single writer is declared with {single_writer.VARIABLE}")
    elif risk:
        yield Check("two writers", "fail", risk.problem.removesuffix("."), risk.fix)
    else:
        yield Check("two writers", "ok", f"{scheme}:// with {store}")
    if store == log_store.LOG_STORE and not has_launcher():
        yield check_log_store(scheme)


def _read_launcher_conf() -> dict[str, str]:
    spark = get_launcher_session()
    return {} if spark is None or is_connect_session(spark) else read_store_settings(spark, LOG_STORE_PREFIXES)


def _probe_store(settings: Settings) -> str:
    """Return the store's problem with conditional puts, if delta-rs can reach it. Otherwise the first commit warns."""
    root = settings.lake_root()
    name = f"_doctor-{uuid.uuid4().hex}"
    if has_launcher() or not settings.connect_store():
        return ""
    problem = stores.explain_unconditional(root, name)
    with contextlib.suppress(Exception):  # without write access, there is nothing to delete
        stores.connect(None, root).delete(f"{stores.get_key(root)}/{name}".lstrip("/"))
    return problem


def check_log_store(scheme: str) -> Check:
    """Name the jar and the setting that give lakelog's LogStore to sessions that it does not start."""
    try:
        delta_jars = prerequisites.list_cached_jars(prerequisites.get_delta_jar_dir())
        if not delta_jars:
            return Check("log store", "ok", "not built yet: run `lakelog doctor --spark`, and then this check again")
        jar = log_store.build_jar(delta_jars)
    except NotReady as error:
        return _to_failed_check("log store", error)
    setting = f"spark.delta.logStore.{scheme}.impl={log_store.LOG_STORE}"
    return Check("log store", "ok", f"other Spark sessions that write here need --jars {jar} --conf {setting}")


def check_native_access(settings: Settings) -> Check:
    """Check whether idle runs and read-only commands can do without Java on an object store."""
    if settings.connect_store():
        return Check("native access", "ok", "delta-rs reaches the store")
    reason = stores.explain_unreachable(settings.lake_root()) or f"{stores.READER_VARIABLE} is spark"
    return Check("native access", "warn", f"every command starts Java: {reason}", "See the guide to clusters and S3.")


def check_topics(settings: Settings) -> Iterator[Check]:
    """Check that the lake's tables open and have all their files. Skipped if they cannot be read without Spark."""
    from lakelog.publishing.state import read_state as read_published_state
    from lakelog.publishing.target import list_published
    from lakelog.recovery.repair import damage

    if reason := lake_root.explain_spark_required(settings):
        yield Check("topics", "skip", f"not checked: {reason}", f"Run {cli_hint('verify', all=True)}.")
        return
    try:
        opened = settings.open_native()
        damage.require_undamaged(damage.find_damage(None, opened.root, None).values())
        names = opened.topics()
    except LakelogError as error:
        yield _to_failed_check("topics", error)
        return
    findings = []
    for name in names:
        try:
            with hints_for_topic(name):
                damage.require_undamaged(damage.find_damage(None, opened.root, name).values())
                topic = get_context(opened.topic(name))
                require_whole(topic)
                for aimed, published in list_published(topic.log):
                    read_published_state(aimed, published)
        except LakelogError as error:
            if error.name in (UNSUPPORTED_FEATURE, "NEEDS_SPARK"):
                reason = "not fully checked: one of its tables needs Spark"
                findings.append(Check(f"topic {name}", "skip", reason, f"Run {cli_hint('verify', name)}."))
            else:
                findings.append(_to_failed_check(f"topic {name}", error))
    yield from findings or [Check("topics", "ok", format_count(len(names), "topic"))]


def check_disk(root: Path) -> Check:
    """Check the free disk space under the root."""
    existing = next(folder for folder in (root, *root.absolute().parents) if folder.exists())
    free = shutil.disk_usage(existing).free
    if free < MIN_FREE_BYTES:
        return Check(
            "disk", "warn", f"{format_size(free)} free at {existing}", "Free up space for merges and time travel."
        )
    return Check("disk", "ok", f"{format_size(free)} free at {existing}")


def check_class_archive() -> Check:
    """Report the JVM class archive, which speeds up Spark's start."""
    try:
        archive = class_archive.locate_archive(
            class_archive.exclude_bundled_jars(prerequisites.list_cached_jars(prerequisites.get_delta_jar_dir()))
        )
    except NotReady:
        return Check("class archive", "skip", "unknown until pyspark and delta-spark are installed")
    if archive is None:
        return Check("class archive", "ok", f"disabled ({class_archive.ENABLE_VARIABLE}), or Java is not installed")
    if archive.exists:
        return Check("class archive", "ok", f"{format_size(archive.file.stat().st_size)}, {archive.file}")
    return Check(
        "class archive",
        "ok",
        "not built yet: `lakelog doctor --spark` or the first command that starts Spark builds it",
    )


def check_spark(settings: Settings) -> Check:
    """Start Spark, and write and read a small Delta table. Build the class archive if it is missing."""
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="lakelog-doctor-"))
        try:
            if databricks_connect.find_version() and not has_launcher():
                # The workspace cannot write to this machine's temporary directory.
                return Check("spark", "ok", f"connected to Spark {settings.open_session().version}")
            recording = stack.enter_context(_record_class_archive(settings))
            session = settings.open_session()
            session.range(3).write.format("delta").save(f"{folder}/table")
            rows = session.read.format("delta").load(f"{folder}/table").count()
            version = session.version
            if recording:
                exercise_lake(session, f"{folder}/lake")
                stop_session(session, patience=SHUTDOWN_TIMEOUT_SECONDS)
        except LakelogError as error:
            return Check("spark", "fail", str(error), "See above.")
        except Exception as error:
            first_line = next(iter(str(error).splitlines()), type(error).__name__)
            return Check(
                "spark", "fail", first_line, f"See the JVM's output in {prerequisites.get_cache_dir() / 'spark.log'}."
            )
        return Check("spark", "ok" if rows == 3 else "fail", f"Spark {version} wrote and read a Delta table")


@contextlib.contextmanager
def _record_class_archive(settings: Settings) -> Iterator[bool]:
    """Make a JVM started in the block write the class archive. Yield False if it exists or cannot be built here."""
    if is_running():
        yield False
        return
    jars = prerequisites.fetch_delta_jars(output.print_message)
    archive = class_archive.locate_archive(class_archive.exclude_bundled_jars(jars))
    if archive is None or archive.exists or not can_archive_classes(settings.master, settings.spark):
        yield False
        return
    with archive.recording() as recording:
        if recording:
            output.print_message("lakelog: building the Spark class archive (once, about a minute)")
        yield recording


def exercise_lake(spark: SparkSession, root: str) -> None:
    """Run the main operations on a small lake, so that the classes they load end up in the archive."""
    from lakelog.api.base_lake import BaseLake

    lake = BaseLake(spark, root)
    topic = lake.create_topic(
        "orders", key="id BIGINT", value="name STRING, at TIMESTAMP", settings={"compaction.strategy": "timestamp"}
    )
    topic.append([{"key": {"id": number}, "value": {"name": "a", "at": None}} for number in range(3)])
    topic.merge()
    topic.snapshot("first")
    topic.latest().count()
    topic.read().count()
    lake.sql("SELECT name, count(*) AS n FROM orders GROUP BY 1 ORDER BY 2").count()
    topic.status()
