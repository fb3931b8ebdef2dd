"""Start a local Spark session with Delta, tuned for lakelog's work."""

from __future__ import annotations

import atexit
import contextlib
import os
import re
import sys
import tempfile
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from lakelog.errors import NotReady
from lakelog.storage.local_spark import log_store, prerequisites
from lakelog.storage.local_spark.class_archive import exclude_bundled_jars, locate_archive
from lakelog.storage.local_spark.prerequisites import (
    SPARK_ENV_VARIABLES,
    check_extras,
    check_java,
    fetch_delta_jars,
    fetch_kafka_jars,
    fetch_s3_jars,
    get_cache_dir,
)
from lakelog.storage.operation_conf import BATCH_ROWS, SMALL_BATCH
from lakelog.storage.store_settings import DEFAULT_REGION, HADOOP, S3_SCHEMES, build_s3_conf
from lakelog.storage.workarounds.jvm_lookups import cache_jvm_lookups

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

DELTA_CONF = {
    "spark.sql.extensions": "io.delta.sql.DeltaSparkSessionExtension",
    "spark.sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog",
}
# A small job spends most of its time JIT-compiling Spark's planner. These thresholds delay C2 compilation of methods,
# but not of hot loops. Repeated merges of 10,000 records into 4 million keys took 10% to 33% less time.
JAVA_OPTIONS = (
    "-XX:+UseParallelGC -XX:+IgnoreUnrecognizedVMOptions"
    " -XX:Tier4InvocationThreshold=50000 -XX:Tier4MinInvocationThreshold=6000 -XX:Tier4CompileThreshold=150000"
)
# A process with little data ends before the optimizing compiler, C2, has paid for itself. Without C2, Java would shrink
# its code cache to a size that Spark fills. The code that Spark generates to parse text is too long for Java's default
# limit, and would be interpreted.
BRIEF_JAVA_OPTIONS = (
    "-XX:+UseParallelGC -XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=240m -XX:-DontCompileHugeMethods"
)
# The files of a brief process are small, so skipping their pages saves less than the requests for it cost.
BRIEF_S3_CONF = {
    f"{HADOOP}parquet.filter.dictionary.enabled": "false",
    f"{HADOOP}parquet.filter.columnindex.enabled": "false",
    f"{HADOOP}fs.s3a.vectored.read.min.seek.size": "1M",
}
# Whether Spark may read this process's temporary copies of small files. They are then kept until it ends.
READS_COPIES = "spark.lakelog.readsCopies"
# Whether reads of a Kafka topic share their consumers, instead of leaving idle ones behind.
SHARES_CONSUMERS = "spark.lakelog.sharesConsumers"
# Defaults for a local session that stays up.
LASTING_SESSION = {
    # Spark remembers its last 1,000 queries, jobs and stages even without a UI, and 250 MB of file listings.
    "spark.sql.ui.retainedExecutions": "20",
    "spark.sql.streaming.ui.retainedQueries": "20",
    "spark.ui.retainedJobs": "100",
    "spark.ui.retainedStages": "100",
    "spark.sql.hive.filesourcePartitionFileCacheSize": "0",
    # It frees cached rows and shuffle files only after a full garbage collection, which it forces every 30 minutes.
    "spark.cleaner.periodicGC.interval": "2min",
    "spark.sql.streaming.forceDeleteTempCheckpointLocation": "true",
    # Java would slowly give a third of the heap to new objects, however few of them are in use. And glibc
    # would keep what the compiler has freed. A Java older than 17.0.9 cannot return that.
    "spark.driver.defaultJavaOptions": (
        "-XX:NewRatio=7 -XX:+IgnoreUnrecognizedVMOptions"
        " -XX:+UnlockExperimentalVMOptions -XX:TrimNativeHeapInterval=60000"
    ),
    # A shared consumer must not serve what it fetched minutes ago, because the Kafka topic may have been recreated.
    SHARES_CONSUMERS: "true",
    "spark.kafka.consumer.fetchedData.cache.timeout": "1ms",
    "spark.kafka.consumer.fetchedData.cache.evictorThreadRunInterval": "1s",
}
# A broadcast join keeps a memory page until the next full garbage collection. With Spark's pages of up to 64 MB, a
# process that stays up grows to its heap limit. A task can have only 8,192 pages, so a heap above 32 GB keeps them.
PAGE_MEGABYTES = 4
MAX_PAGES = 8192
LAUNCHER_OPTIONS = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xshare:auto"
LOG4J = """rootLogger.level = error
rootLogger.appenderRef.stderr.ref = console
appender.console.type = Console
appender.console.name = console
appender.console.target = SYSTEM_ERR
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = %d{HH:mm:ss} %p %c{1}: %m%n
"""
LOOPBACK = {"spark.driver.host": "127.0.0.1", "spark.driver.bindAddress": "127.0.0.1"}
# Rotate spark.log when it exceeds this many bytes.
MAX_LOG_BYTES = 16 * 1024 * 1024
# Prefixes of the lines in which Java reports a startup failure.
STARTUP_ERROR_PREFIXES = ("Error", "Invalid", "Unrecognized", "Conflicting", "Exception in thread", "Could not")
# Prefixes of the lines that Spark prints on every start.
STARTUP_NOISE_PREFIXES = (
    "WARNING: Using incubator",
    "WARNING: package sun.security.action not in java.base",
    "Using Spark's default",
    "Setting default log level",
    "To adjust logging level",
    "NOTE: Picked up",
)


@contextlib.contextmanager
def _redirect_output(log: Path) -> Iterator[None]:
    """Redirect stdout and stderr to a file, which a JVM started in this context inherits for its lifetime.

    This keeps the JVM from holding the command's output pipe open after the command exits.
    """
    sys.stdout.flush()
    sys.stderr.flush()
    saved = {}
    for descriptor in (1, 2):
        with contextlib.suppress(OSError):  # the stream is closed
            saved[descriptor] = os.dup(descriptor)
    try:
        with log.open("ab") as target:
            for descriptor in saved:
                os.dup2(target.fileno(), descriptor)
        yield
    finally:
        for descriptor, original in saved.items():
            os.dup2(original, descriptor)
            os.close(original)


@contextlib.contextmanager
def _use_launch_environment(last_jars: Sequence[Path] = ()) -> Iterator[None]:
    """Set up the environment for Spark's launch scripts, hiding the settings of other Spark installations.

    ``last_jars`` follow Spark's own on the class path, where they leave the class archive valid.
    """
    import pyspark

    names = (*SPARK_ENV_VARIABLES, "SPARK_LAUNCHER_OPTS", "SPARK_DIST_CLASSPATH", "MALLOC_ARENA_MAX")
    saved = {name: os.environ.pop(name, None) for name in names}
    if class_path := os.pathsep.join(filter(None, [saved["SPARK_DIST_CLASSPATH"], *map(str, last_jars)])):
        os.environ["SPARK_DIST_CLASSPATH"] = class_path
    # Setting SPARK_HOME saves starting Python to find it. The short-lived launcher JVM needs no optimizing compiler.
    os.environ |= {
        "SPARK_HOME": str(Path(pyspark.__file__).parent),
        "SPARK_LAUNCHER_OPTS": saved["SPARK_LAUNCHER_OPTS"] or LAUNCHER_OPTIONS,
        # As in Hadoop. Otherwise glibc keeps freed memory in up to eight pools for each core.
        "MALLOC_ARENA_MAX": saved["MALLOC_ARENA_MAX"] or "4",
    }
    try:
        yield
    finally:
        for name, before in saved.items():
            os.environ.pop(name, None)
            if before is not None:
                os.environ[name] = before


def _rotate_log(folder: Path) -> Path:
    """Return the JVM's log file, rotating it if it is too large.

    Running processes keep writing to the rotated file. A failed rotation (the file has vanished, or Windows has it
    locked) is ignored.
    """
    file = folder / "spark.log"
    with contextlib.suppress(OSError):
        if file.stat().st_size > MAX_LOG_BYTES:
            file.replace(folder / "spark.log.1")
    return file


def _describe_startup_failure(error: Exception, log: Path, log_offset: int) -> str:
    """Summarize a startup failure from the exception and the JVM's log output after byte ``log_offset``."""
    with log.open("rb") as stream:
        stream.seek(log_offset)
        lines = stream.read().decode(errors="replace").splitlines()
    messages = [line.strip() for line in lines if line.strip() and not line.startswith(STARTUP_NOISE_PREFIXES)]
    # Other processes write to the same file.
    messages = [line for line in messages if line.startswith(STARTUP_ERROR_PREFIXES)] or messages
    first = (str(error).strip().splitlines() or [type(error).__name__])[0]
    return " ".join(line if line.endswith(".") else f"{line}." for line in [first, *messages[:2]])


def _create_warehouse_dir() -> str:
    """Create a temporary warehouse directory, removed at exit if empty. Spark would use the working directory."""
    folder = os.path.join(tempfile.gettempdir(), f"lakelog-warehouse-{uuid.uuid4().hex}")

    def remove() -> None:
        with contextlib.suppress(OSError):
            os.rmdir(folder)

    atexit.register(remove)
    os.mkdir(folder, 0o700)  # create it last, so that a signal cannot leave it behind
    return folder


def _print_to_stderr(line: str) -> None:
    sys.stderr.write(line + "\n")


def local_session(
    app: str = "lakelog",
    *,
    master: str = "local[*]",
    memory: str = "4g",
    config: Mapping[str, str] | None = None,
    kafka: bool = False,
    s3: bool = False,
    brief: bool = False,
    say: Callable[[str], None] = _print_to_stderr,
) -> SparkSession:
    """Start a local Spark session with Delta, in UTC, or return the session that is already running.

    JVM output goes to ``spark.log`` in the cache directory. At startup, a log larger than 16 MiB is renamed to
    ``spark.log.1``. PySpark still raises query errors in this process but no longer prints them.

    Args:
        app: The application name.
        master: The Spark master, such as ``local[2]`` for two cores or ``spark://host:7077`` for a standalone cluster.
        memory: The driver's heap size (``spark.driver.memory``). In local mode the driver does all the work.
        config: Additional Spark settings. They override lakelog's, except that ``spark.api.mode`` is always classic.
        kafka: Include Spark's Kafka connector. Has no effect on a session that is already running.
        s3: Include the connector for ``s3://`` and ``s3a://``, and a LogStore that lets several processes write there.
            A ``config`` with ``fs.s3a`` settings or the hadoop-aws package implies it.
        brief: Tune Java for a process that handles little data and then ends. It takes less CPU to warm up, and
            runs large jobs several times more slowly.
        say: Called with a one-line message when jars are downloaded, which happens only on first use.

    Returns:
        The Spark session.

    Raises:
        NotReady: Java, a required package or the jars are missing, or the JVM failed to start.

    Example:
        >>> spark = local_session(master="local[2]", memory="2g")
        >>> lake = Lake(spark, "./lake")
    """
    check_extras()
    from pyspark.sql import SparkSession

    prerequisites.disable_query_error_logging()
    running = get_active_session()
    if running is not None:
        return running
    check_java()
    config = config or {}
    s3 = s3 or any("fs.s3a." in name or "hadoop-aws" in str(value) for name, value in config.items())
    jars = [*fetch_delta_jars(say), *(fetch_kafka_jars(say) if kafka else [])]
    s3_jars = _prepare_s3_jars(config, say) if s3 else []
    local_jars = [log_store.build_jar(fetch_delta_jars(say))] if log_store.LOCAL_LOG_STORE in config.values() else []
    store_jars = list(dict.fromkeys([*s3_jars, *local_jars]))
    first_jars, last_jars = (jars, store_jars) if can_archive_classes(master, config) else ([*jars, *store_jars], [])

    for name in prerequisites.CONNECT_MODE_VARIABLES:
        os.environ.pop(name, None)
    folder = get_cache_dir()
    log4j = folder / "log4j2.properties"
    if not log4j.exists() or log4j.read_text() != LOG4J:
        log4j.write_text(LOG4J)
    cores = os.cpu_count() or 2
    tuning = BRIEF_JAVA_OPTIONS if brief else JAVA_OPTIONS
    settings = {
        **DELTA_CONF,
        **_build_class_path_conf(first_jars, master, config, f"-Dlog4j2.configurationFile={log4j.as_uri()} {tuning}"),
        **(build_s3_defaults(config) if s3 else {}),
        **(BRIEF_S3_CONF if s3 and brief else {}),
        **({READS_COPIES: "true"} if brief and _is_single_jvm(master) else {}),
        "spark.driver.memory": memory,
        **(_build_page_conf(config.get("spark.driver.memory", memory)) if _is_single_jvm(master) else {}),
        **(LOOPBACK if _is_single_jvm(master) else {}),
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
        "spark.sql.session.timeZone": "UTC",
        "spark.sql.shuffle.partitions": str(max(2, cores)),
        "spark.sql.sources.parallelPartitionDiscovery.parallelism": str(cores),
        "spark.sql.execution.arrow.pyspark.enabled": "true",
        "spark.databricks.delta.snapshotPartitions": "2",
        # One append and one merge generate more classes than Spark's default cache of 100 holds.
        "spark.sql.codegen.cache.maxEntries": "1000",
        BATCH_ROWS: SMALL_BATCH,
        "spark.sql.catalogImplementation": "in-memory",
        # Capturing a column's call site for error messages costs more than building the column.
        "spark.python.sql.dataFrameDebugging.enabled": "false",
        # Also redact the credentials in Kafka source options.
        "spark.redaction.regex": "(?i)secret|password|token|access[.]?key|credential|jaas",
        **{name: value for name, value in config.items() if name != "spark.jars"},
        "spark.api.mode": "classic",  # overrides the environment and installed packages
    }
    if settings["spark.sql.catalogImplementation"] == "in-memory":
        settings.setdefault("spark.sql.warehouse.dir", _create_warehouse_dir())
    if _is_single_jvm(master):
        os.environ.setdefault("SPARK_LOCAL_IP", "127.0.0.1")
    os.environ.setdefault("PYSPARK_PYTHON", sys.executable)
    log_path = _rotate_log(folder)
    log_offset = log_path.stat().st_size if log_path.exists() else 0
    try:
        with _redirect_output(log_path), _use_launch_environment(last_jars):
            builder = SparkSession.builder.appName(app).master(master)
            for name, value in settings.items():
                builder = builder.config(name, value)
            return cache_jvm_lookups(builder.getOrCreate())
    except Exception as error:
        raise NotReady(
            f"Spark did not start: {_describe_startup_failure(error, log_path, log_offset)}",
            fix=f"See {log_path} and `lakelog doctor`.",
        ) from error


def _prepare_s3_jars(config: Mapping[str, str], say: Callable[[str], None]) -> list[Path]:
    """Return the jars of the S3 connector and the LogStore, except where the settings name others."""
    connector = [] if prerequisites.has_connector("s3a", config) else exclude_bundled_jars(fetch_s3_jars(say))
    is_used = log_store.LOG_STORE in {**build_s3_defaults(config), **config}.values()
    return [*connector, *([log_store.build_jar(fetch_delta_jars(say))] if is_used else [])]


def build_s3_defaults(config: Mapping[str, str]) -> dict[str, str]:
    """Return the settings that `local_session` adds for S3, which the user's ``config`` overrides."""
    defaults = build_s3_conf()
    endpoint = {**defaults, **config}.get(f"{HADOOP}fs.s3a.endpoint")
    if endpoint and "amazonaws." not in endpoint:
        # Without a region, the SDK asks the metadata service for one.
        defaults.setdefault(f"{HADOOP}fs.s3a.endpoint.region", DEFAULT_REGION)
    # Two writers that use different LogStores on one table are not safe, whichever scheme they write.
    chosen = {name.partition("delta.logStore.")[2]: value for name, value in config.items()}
    stores = map(chosen.get, ["class", *(f"{scheme}.impl" for scheme in S3_SCHEMES)])
    store = next(filter(None, stores), log_store.LOG_STORE)
    defaults["spark.sql.streaming.checkpointFileManagerClass"] = log_store.choose_checkpoint_manager(store)
    missing = [scheme for scheme in ("s3", "s3a") if chosen.keys().isdisjoint(("class", f"{scheme}.impl"))]
    return defaults | {f"spark.delta.logStore.{scheme}.impl": store for scheme in missing}


def _build_page_conf(memory: str) -> dict[str, str]:
    """Return the setting for small memory pages, if a task could fill the heap with them."""
    size = re.fullmatch(r"(\d+)([mg])b?", str(memory).lower())
    if size is None or int(size[1]) * (1024 if size[2] == "g" else 1) > PAGE_MEGABYTES * MAX_PAGES:
        return {}
    return {"spark.buffer.pageSize": f"{PAGE_MEGABYTES}m"}


def _is_single_jvm(master: str) -> bool:
    """Return whether Spark runs in one JVM. Otherwise executors must reach the driver and fetch its jars."""
    return master.startswith("local") and not master.startswith("local-cluster")


def can_archive_classes(master: str, config: Mapping[str, str]) -> bool:
    """Return whether these settings allow Delta on the JVM's own class path, which the class archive requires."""
    class_path_settings = ("spark.jars", "spark.driver.extra", "spark.driver.userClassPath")
    return _is_single_jvm(master) and not any(name.startswith(class_path_settings) for name in config)


def get_active_session() -> SparkSession | None:
    """Return the active session, or None.

    The JVM tracks the active session per Py4J connection. After `cancel` closes that connection, this falls back to the
    most recently created session.
    """
    from pyspark.errors import PySparkRuntimeError
    from pyspark.sql import SparkSession

    try:
        return SparkSession.active()
    except (PySparkRuntimeError, ImportError):  # ImportError: Spark Connect's dependencies are missing
        return None


def _build_class_path_conf(
    jars: Sequence[Path], master: str, config: Mapping[str, str], java_options: str
) -> dict[str, str]:
    """Build the class path and JVM option settings, using the class archive where possible.

    Java archives only classes on its own class path. Separate executors, and user jars that Delta must see, need
    ``spark.jars`` instead.
    """
    if not can_archive_classes(master, config):
        user_jars = [config["spark.jars"]] if config.get("spark.jars") else []
        return {"spark.jars": ",".join([*map(str, jars), *user_jars]), "spark.driver.extraJavaOptions": java_options}
    class_path = exclude_bundled_jars(jars)
    archive = locate_archive(class_path)
    archive_options = archive.java_options() if archive else ""
    # The background process records only the class path without the Kafka connector.
    if archive and not archive_options and not any("kafka" in jar.name for jar in jars):
        archive.schedule_recording()
    return {
        "spark.driver.extraClassPath": os.pathsep.join(map(str, class_path)),
        "spark.driver.extraJavaOptions": f"{java_options} {archive_options}".strip(),
    }
