"""Check and fetch what a local Spark session needs: Java, Python packages and the Delta jars.

On first use, Spark's resolver downloads the jars from Maven Central into a cache. Later starts need no network.
"""

from __future__ import annotations

import importlib.util
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from importlib import metadata
from pathlib import Path

from lakelog.errors import NotReady
from lakelog.model.text import Diagnosis
from lakelog.storage.versions import build_delta_coordinates, parse_series, require_supported_spark
from lakelog.storage.workarounds.query_errors import disable_query_error_logging as disable_query_error_logging

# The first Spark series that supports each release of Java.
JAVA_SUPPORT = {17: (4, 0), 21: (4, 0), 25: (4, 2)}
KAFKA_JAR = "org.apache.spark:spark-sql-kafka-0-10_2.13:{version}"
# The AWS SDK release for each Hadoop release. A later Hadoop gets the last one.
AWS_SDK_VERSIONS = {"3.4.1": "2.24.6", "3.4.2": "2.29.52", "3.5.0": "2.59.7"}
# hadoop-aws depends on a 640 MB bundle of all AWS services. It needs only these, and the rest serve credentials.
AWS_SDK_BUNDLE = "software.amazon.awssdk:bundle"
AWS_SDK_MODULES = ("s3", "s3-transfer-manager", "apache-client", "netty-nio-client", "kms", "sts", "sso", "ssooidc")
# Since Delta 4.5, a local session leaves out Unity Catalog's client. Only that catalog's connector uses it, and brings
# its own, so a repository that lacks the client can still serve Delta.
UNITY_CATALOG_CLIENT = ("io.unitycatalog:unitycatalog-client", "io.unitycatalog:unitycatalog-hadoop")
# Use only Maven Central and the local Maven cache. Spark's default also queries a second remote repository.
# The cache comes last, because Maven often stores a POM without its jar, and Ivy then looks no further.
IVY_SETTINGS = """<ivysettings>
  <settings defaultResolver="chain"/>
  <resolvers><chain name="chain" returnFirst="true">
    <ibiblio name="central" m2compatible="true"/>
    <filesystem name="local-m2" m2compatible="true">
      <artifact pattern="${user.home}/.m2/repository/[organisation]/[module]/[revision]/[module]-[revision].[ext]"/>
      <ivy pattern="${user.home}/.m2/repository/[organisation]/[module]/[revision]/[module]-[revision].pom"/>
    </filesystem>
  </chain></resolvers>
</ivysettings>
"""
# Connector artifacts for file systems that Spark does not bundle. `describe_missing_connector` adds the version.
CONNECTORS = {
    "s3": "org.apache.hadoop:hadoop-aws",
    "s3a": "org.apache.hadoop:hadoop-aws",
    "abfs": "org.apache.hadoop:hadoop-azure",
    "abfss": "org.apache.hadoop:hadoop-azure",
    "gs": "com.google.cloud.bigdataoss:gcs-connector",
}
# lakelog fetches the connector for these itself.
FETCHED_SCHEMES = ("s3", "s3a")
# Environment variables through which another Spark installation would affect our JVM.
SPARK_ENV_VARIABLES = (
    "PYSPARK_SUBMIT_ARGS",
    "SPARK_HOME",
    "SPARK_CONF_DIR",
    "HADOOP_CONF_DIR",
    "SPARK_REMOTE",
    "SPARK_API_MODE",
)
# These put PySpark in Spark Connect mode. A child process, such as `!lakelog` in a notebook, inherits them but not the
# session.
CONNECT_MODE_VARIABLES = ("SPARK_CONNECT_MODE_ENABLED", "SPARK_LOCAL_REMOTE")


def find_java(environment: Mapping[str, str] = os.environ) -> str | None:
    """Find the Java that Spark would start, from JAVA_HOME or else the PATH. Return None if there is none."""
    home = environment.get("JAVA_HOME")
    if home:
        candidate = Path(home, "bin", "java")
        return str(candidate) if candidate.exists() else None
    return shutil.which("java", path=environment.get("PATH"))


def read_java_version(command: str) -> int | None:
    """Return the major version of a Java executable, or None if it does not report one."""
    try:
        result = subprocess.run([command, "-version"], capture_output=True, text=True, timeout=30, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return None
    match = re.search(r'version "(\d+)(?:\.(\d+))?', result.stderr + result.stdout)
    if not match:
        return None
    return int(match[2]) if match[1] == "1" and match[2] else int(match[1])


def list_supported_javas() -> list[int]:
    """List the major versions of Java that the installed PySpark supports.

    If there is none, or it is too old for lakelog, list them all. Another check reports that.
    """
    try:
        series = parse_series(metadata.version("pyspark"))
    except metadata.PackageNotFoundError:
        series = None
    supported = [major for major, first in JAVA_SUPPORT.items() if series is not None and series >= first]
    return supported or list(JAVA_SUPPORT)


def check_java(environment: Mapping[str, str] = os.environ) -> int:
    """Check that the installed Spark supports the installed Java, and return Java's major version.

    Raises:
        NotReady: Java is missing, or Spark does not support its version.
    """
    supported = list_supported_javas()
    *older, newest = supported
    needed = f"Spark needs Java {', '.join(map(str, older))} or {newest}"
    if newest == max(JAVA_SUPPORT):
        remedy = (
            "Install JDK 25.0.3 or a later update (Debian 13: apt-get install openjdk-25-jre-headless),"
            " and set JAVA_HOME to it."
        )
    else:
        remedy = (
            "Use JDK 25, after `pip install --upgrade pyspark delta-spark`: it needs Spark 4.2 or later."
            f" Or set JAVA_HOME to a JDK {newest}."
        )
    command = find_java(environment)
    if command is None and environment.get("JAVA_HOME"):
        raise NotReady(f"{needed}: JAVA_HOME={environment['JAVA_HOME']} has no bin/java.", fix=remedy)
    if command is None:
        raise NotReady(f"{needed}: no java on the PATH.", fix=remedy)
    major = read_java_version(command)
    if major is None:
        raise NotReady(f"{needed}, but {command} is not a working Java.", fix=remedy)
    if major not in supported:
        raise NotReady(f"{needed}, but {command} is version {major}.", fix=remedy)
    return major


def check_extras() -> tuple[str, str]:
    """Check that the ``local`` extra is installed, and return the pyspark and delta-spark versions.

    Raises:
        NotReady: A required package is missing, or PySpark is too old.
    """
    try:
        require_supported_spark(metadata.version("pyspark"))
        versions = metadata.version("pyspark"), metadata.version("delta-spark")
    except metadata.PackageNotFoundError as error:
        raise NotReady(
            f"{error.name} is not installed.", fix="Run `pip install '.[local]'` in a lakelog checkout."
        ) from error
    if importlib.util.find_spec("pandas") is None or importlib.util.find_spec("pyarrow") is None:
        raise NotReady("pandas or pyarrow is not installed.", fix="Run `pip install '.[local]'` in a lakelog checkout.")
    return versions


def has_connector(scheme: str, settings: Mapping[str, str]) -> bool:
    """Return whether PySpark or the user's Spark settings supply the connector for one of the `CONNECTORS`."""
    configured_jars = " ".join(
        text for name, text in settings.items() if name.startswith(("spark.jars", "spark.driver.extraClassPath"))
    )
    artifact = CONNECTORS[scheme].partition(":")[2]
    folder = get_spark_jar_dir()
    return artifact in configured_jars or (folder is not None and any(folder.glob(f"{artifact}*.jar")))


def describe_missing_connector(scheme: str, settings: Mapping[str, str]) -> Diagnosis | None:
    """Explain how to add the connector for a file system. Return None if none is known to be missing.

    Args:
        scheme: The URI scheme, such as ``abfss``.
        settings: The user's Spark settings, which may already supply the connector.
    """
    if get_spark_jar_dir() is None or scheme not in CONNECTORS:
        return None
    if has_connector(scheme, settings) or f"spark.hadoop.fs.{scheme}.impl" in settings:
        return None
    version = get_hadoop_version() if CONNECTORS[scheme].startswith("org.apache.hadoop") else "hadoop3-2.2.28"
    package = f"{CONNECTORS[scheme]}:{version}"
    if scheme in FETCHED_SCHEMES:
        return Diagnosis(
            f"This Spark session has no connector for {scheme}://.",
            "Start it with local_session(s3=True), or with"
            f" spark.jars.packages={package} and s3a:// paths. In lakelog.toml, any fs.s3a setting adds it.",
        )
    return Diagnosis(
        f"Spark has no connector for {scheme}://.",
        f'Add this to lakelog.toml, under [session.config]: "spark.jars.packages" = "{package}".',
    )


def get_cache_dir(environment: Mapping[str, str] = os.environ) -> Path:
    """Return the directory for jars and logs: LAKELOG_CACHE, or ``lakelog`` in the user's cache directory."""
    if environment.get("LAKELOG_CACHE"):
        return Path(environment["LAKELOG_CACHE"])
    return Path(environment.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "lakelog"


def get_delta_jar_dir() -> Path:
    """Return the cache directory of the Delta jars for the installed pyspark and delta-spark."""
    spark_version, delta_version = check_extras()
    return get_cache_dir() / "jars" / f"spark-{spark_version}-delta-{delta_version}"


def list_cached_jars(folder: Path) -> list[Path]:
    """List the cached jars, sorted, or nothing if the cache is incomplete. The manifest is written last."""
    manifest = folder / "MANIFEST"
    if not manifest.exists():
        return []
    jars = [folder / line for line in manifest.read_text().split()]
    return jars if all(jar.exists() for jar in jars) else []


def get_kafka_jar_dir() -> Path:
    """Return the cache directory of the Kafka connector jars for the installed pyspark."""
    return get_cache_dir() / "jars" / f"spark-{check_extras()[0]}-kafka"


def fetch_kafka_jars(say: Callable[[str], None]) -> list[Path]:
    """Return the Kafka connector jars for the installed pyspark, downloading them like `fetch_delta_jars`.

    Falls back to earlier patch releases, because the connector is published after Spark and mirrors can lag.
    """
    version = check_extras()[0]
    minor, _, patch = version.rpartition(".")
    older = [f"{minor}.{number}" for number in range(int(patch) - 1, -1, -1)] if patch.isdigit() else []
    candidates = [KAFKA_JAR.format(version=release) for release in [version, *older]]
    is_cached = bool(list_cached_jars(get_kafka_jar_dir()))
    jars = _fetch_jars(get_kafka_jar_dir(), candidates, f"the Kafka jars for Spark {version}", "60 MB", say)
    installed = [jar.stem.rpartition("-")[2] for jar in jars if "spark-sql-kafka" in jar.name]
    if not is_cached and installed and installed[0] != version:
        say(f"lakelog: installed the Kafka connector {installed[0]}, because {version} is not available")
    return jars


def get_spark_jar_dir() -> Path | None:
    """Return the directory of PySpark's own jars without importing it, or None if it is not installed."""
    spec = importlib.util.find_spec("pyspark")
    return None if spec is None else Path((spec.submodule_search_locations or [""])[0], "jars")


def get_hadoop_version() -> str:
    """Return the version of the Hadoop client in PySpark, which its connectors must match."""
    folder = get_spark_jar_dir()
    jars = folder.glob("hadoop-client-api-*.jar") if folder else ()
    return next((jar.stem.rpartition("-")[2] for jar in jars), "VERSION")


def fetch_s3_jars(say: Callable[[str], None]) -> list[Path]:
    """Return Hadoop's S3 connector and the parts of the AWS SDK that it uses, downloaded like `fetch_delta_jars`."""
    hadoop = get_hadoop_version()
    sdk = AWS_SDK_VERSIONS.get(hadoop, [*AWS_SDK_VERSIONS.values()][-1])
    packages = [f"{CONNECTORS['s3a']}:{hadoop}", *(f"software.amazon.awssdk:{name}:{sdk}" for name in AWS_SDK_MODULES)]
    folder = get_cache_dir() / "jars" / f"hadoop-{hadoop}-aws-sdk-{sdk}"
    return _fetch_jars(folder, [",".join(packages)], f"the S3 jars for Hadoop {hadoop}", "20 MB", say)


def fetch_driver_jars(coordinates: str, say: Callable[[str], None]) -> list[Path]:
    """Return the jar of a JDBC driver, without its optional dependencies, downloading it like `fetch_delta_jars`."""
    _, artifact, version = coordinates.split(":")
    folder = get_cache_dir() / "jars" / f"{artifact}-{version}"
    jars = _fetch_jars(folder, [coordinates], f"the JDBC driver {artifact} {version}", "5 MB", say)
    return [jar for jar in jars if jar.name.endswith(f"{artifact}-{version}.jar")]


def fetch_delta_jars(say: Callable[[str], None]) -> list[Path]:
    """Return the Delta jars for the installed pyspark and delta-spark, downloading them on first use.

    Args:
        say: Called with a one-line message if a download is needed.

    Raises:
        NotReady: A package is missing, Java is unsupported, or the download failed.
    """
    spark_version, version = check_extras()
    needs_client = (parse_series(version) or (0, 0)) < (4, 5)
    return _fetch_jars(
        get_delta_jar_dir(),
        [build_delta_coordinates(spark_version, version)],
        f"the Delta {version} jars",
        "90 MB",
        say,
        excluded=() if needs_client else UNITY_CATALOG_CLIENT,
    )


def _fetch_jars(
    folder: Path,
    candidates: Sequence[str],
    description: str,
    size: str,
    report: Callable[[str], None],
    *,
    excluded: Sequence[str] = (),
) -> list[Path]:
    """Return the cached jars, or download the first available candidate package and its other dependencies."""
    jars = list_cached_jars(folder)
    if jars:
        return jars
    check_java()
    report(f"lakelog: fetching {description} from Maven Central into {folder} (once, about {size})")
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder.parent) as work:
        resolved = _resolve_first_available(candidates, Path(work), excluded)
        folder.mkdir(exist_ok=True)
        for jar in resolved:
            os.replace(jar, folder / jar.name)
        pending = folder / f"MANIFEST.{os.getpid()}"
        pending.write_text("".join(f"{jar.name}\n" for jar in resolved))
        os.replace(pending, folder / "MANIFEST")
    return list_cached_jars(folder)


def _resolve_first_available(candidates: Sequence[str], work: Path, excluded: Sequence[str]) -> list[Path]:
    """Download the first candidate package that exists in the repository."""
    first_error: NotReady | None = None
    for number, coordinates in enumerate(candidates):
        try:
            (work / str(number)).mkdir()
            return _resolve(coordinates, work / str(number), excluded)
        except NotReady as error:
            first_error = first_error or error
            if not error.details.get("is_missing"):
                break
    raise first_error or NotReady("There is nothing to fetch.")


def _resolve(coordinates: str, work: Path, excluded: Sequence[str]) -> list[Path]:
    """Download a package and its dependencies into ``work`` by running spark-submit on an empty script."""
    import pyspark

    (work / "ivysettings.xml").write_text(IVY_SETTINGS)
    (work / "nothing.py").write_text("")
    settings = os.environ.get("LAKELOG_IVY_SETTINGS", str(work / "ivysettings.xml"))
    command = [
        str(Path(pyspark.__file__).parent / "bin" / "spark-submit"),
        "--master",
        "local[1]",
        "--packages",
        coordinates,
        "--exclude-packages",
        ",".join([AWS_SDK_BUNDLE, *excluded]),
        "--conf",
        f"spark.jars.ivy={work / 'ivy'}",
        "--conf",
        f"spark.jars.ivySettings={settings}",
        str(work / "nothing.py"),
    ]
    environment = {name: value for name, value in os.environ.items() if name not in SPARK_ENV_VARIABLES}
    environment |= {"PYSPARK_PYTHON": sys.executable, "PYSPARK_DRIVER_PYTHON": sys.executable}
    result = subprocess.run(command, capture_output=True, text=True, env=environment, check=False)
    jars = sorted((work / "ivy" / "jars").glob("*.jar"))
    if result.returncode != 0 or not jars:
        error_lines = [
            line.strip()
            for line in result.stderr.splitlines()
            if "unresolved" in line.lower() or "exception" in line.lower()
        ]
        reason = "; ".join(error_lines[:3]) or result.stderr.strip()[-300:]
        raise NotReady(
            f"The jars could not be fetched ({coordinates}): {reason}.",
            fix="To use a proxy or mirror, set LAKELOG_IVY_SETTINGS to an Ivy settings file."
            " Run `lakelog doctor` to check the rest of the setup.",
            is_missing="not found" in reason,
        )
    return jars
