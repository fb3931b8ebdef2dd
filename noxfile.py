"""Test other versions of Spark, Delta and the Python dependencies, each in its own virtual environment."""

import json
import os
import re
import sys
import tempfile
from pathlib import Path

import nox

sys.path.insert(0, str(Path(__file__).parent))
from lakelog.storage.versions import TESTED_VERSIONS, parse_series

# The class archive takes longer to build than it saves in one run.
ENVIRONMENT = {"LAKELOG_CLASS_ARCHIVE": "0"}
NEWEST_VERSIONS = TESTED_VERSIONS[-1]
# Comet and Unity Catalog's connector have no build for a later Spark.
SPARK_4_1 = ("pyspark==4.1.3", "delta-spark==4.4.0")
COMET = "org.apache.datafusion:comet-spark-spark4.1_2.13:1.2.0"


def use_older_java(session: nox.Session) -> None:
    """Run a session's commands with Java 21 or 17, because Spark supports Java 25 only from 4.2 on."""
    homes = [
        os.environ.get("JAVA_HOME_21_X64"),
        *Path("/usr/lib/jvm").glob("*-21-*"),
        *Path("/usr/lib/jvm").glob("*-17-*"),
    ]
    for home in filter(None, homes):
        if Path(home, "bin", "java").exists():
            session.env["JAVA_HOME"] = str(home)
            return
    session.error("This Spark needs Java 21 or 17. Install one under /usr/lib/jvm, or set JAVA_HOME_21_X64.")


@nox.session
@nox.parametrize("spark, delta", TESTED_VERSIONS, ids=[f"{spark}-{delta}" for spark, delta in TESTED_VERSIONS])
def versions(session: nox.Session, spark: str, delta: str) -> None:
    """Install the cluster extras beside an existing Spark, and run the self-test. Arguments go to `lakelog doctor`.

    A fallback to a plain plan fails the session. The oldest pair runs without the `native` extra, as a cluster may. On
    the newest pair, also compare a large topic with DuckDB, and lakelog's rows and history with those of AUTO CDC.
    """
    if parse_series(spark) < (4, 2):
        use_older_java(session)
    session.install("--no-compile", f"pyspark=={spark}", f"delta-spark=={delta}")
    native = "" if (spark, delta) == TESTED_VERSIONS[0] else ",native"
    session.install("--no-compile", "-e", f".[cluster,avro,quality{native}]")
    session.run("python", "-c", f"import pyspark; assert pyspark.__version__ == {spark!r}, 'PySpark was replaced'")
    with tempfile.TemporaryDirectory() as root:
        command = ["lakelog", "doctor", "--self-test", "--debug", "--json", "--root", root, *session.posargs]
        report = session.run(*command, env=ENVIRONMENT, silent=True, stderr=None)
    for check in json.loads(report)["checks"] if report else ():
        session.log("{state:5} {name}: {found}".format(**check))
        if check["state"] == "warn" and "merge.plan" in check["todo"]:
            session.error("The self-test needed a fallback.")
    if (spark, delta) == NEWEST_VERSIONS:
        session.install("--no-compile", "psutil", "pytest")
        for module in ("large_run", "autocdc", "autocdc_history"):
            session.run("python", "-m", f"tests.compatibility.{module}", env=ENVIRONMENT)


@nox.session
def comet(session: nox.Session) -> None:
    """Run the self-test and a large topic under DataFusion Comet, and print the cost beside Spark's. Needs Maven."""
    use_older_java(session)
    session.install("--no-compile", *SPARK_4_1, "psutil", "pytest", "-e", ".[cluster,native]")
    folder = Path(session.create_tmp()).resolve()
    session.run("mvn", "-q", "dependency:copy", f"-Dartifact={COMET}", f"-DoutputDirectory={folder}", external=True)
    jar = str(folder / "{1}-{2}.jar".format(*COMET.split(":")))
    session.run("python", "-m", "tests.compatibility.large_run", "--self-test", "--comet", jar, env=ENVIRONMENT)
    session.run("python", "-m", "benchmarks", "plans", "--deliveries", "most", "--comet", jar, env=ENVIRONMENT)


@nox.session
def unity(session: nox.Session) -> None:
    """Run the tests of Unity Catalog. Needs Maven."""
    use_older_java(session)
    session.install("--no-compile", "-e", ".[test]")
    session.install("--no-compile", *SPARK_4_1)
    session.run("pytest", "-m", "", "tests/platforms", "-k", "unity", *session.posargs, env=ENVIRONMENT)


def run_benchmark(session: nox.Session) -> None:
    """Run the benchmark that has the session's name, on CI's versions and without the optional packages."""
    session.install("-c", ".ci/constraints.txt", "psutil", "pytest", "-e", ".[local]")
    session.run("python", "-m", "benchmarks", session.name, *session.posargs)


@nox.session(default=False)
def autocdc(session: nox.Session) -> None:
    """Run the benchmark against AUTO CDC. Arguments go to `python -m benchmarks autocdc`."""
    run_benchmark(session)


@nox.session(default=False)
def weeks(session: nox.Session) -> None:
    """Run the benchmark of whole runs over weeks. Arguments go to `python -m benchmarks weeks`."""
    run_benchmark(session)


@nox.session(default=False)
def history(session: nox.Session) -> None:
    """Run the benchmark against AUTO CDC's type 2. Arguments go to `python -m benchmarks history`."""
    run_benchmark(session)


@nox.session(python="3.12")
def pythons(session: nox.Session) -> None:
    """Run the fast and smoke tests on the oldest Python."""
    session.install("--no-compile", "-e", ".[test]")
    session.run("pytest", "-m", "fast or smoke", *session.posargs, env=ENVIRONMENT)


@nox.session(python="3.15")
def without_quality(session: nox.Session) -> None:
    """Play the tutorial on a Python that Great Expectations does not support, and check that no suite is skipped."""
    session.install("--no-compile", "-e", ".[local]")
    session.run("python", "-m", "pip", "install", "--dry-run", ".[quality]", success_codes=[1], silent=True)
    with tempfile.TemporaryDirectory() as folder:
        session.run("lakelog", "demo", "--into", folder, env=ENVIRONMENT)
    session.run("python", "-m", "tests.compatibility.without_quality", env=ENVIRONMENT)


@nox.session
def newest(session: nox.Session) -> None:
    """Run the default tests without CI's constraints, on the newest versions that the `test` extra allows."""
    session.install("--no-compile", "-e", ".[test]")
    session.run("pytest", *session.posargs, env=ENVIRONMENT)


@nox.session(python="3.12")
def lowest(session: nox.Session) -> None:
    """Check the lowest versions that pyproject.toml allows, with the commands and tests that need no Spark."""
    project = nox.project.load_toml("pyproject.toml")["project"]
    requirements = [*project["dependencies"], *project["optional-dependencies"]["native"]]
    pinned = [re.sub(r">=([\w.]+)(,<[\w.]+)?", r"==\1", requirement) for requirement in requirements]
    session.install("--no-compile", *pinned, "-e", ".")
    session.run("python", "-m", "tests.compatibility.lowest_versions")


@nox.session(python="3.12")
def dbt(session: nox.Session) -> None:
    """Run the guide's incremental model through dbt-spark, with dbt's telemetry off. dbt 1.10 fails on Python 3.14."""
    session.install("--no-compile", "dbt-core~=1.10.0", "dbt-spark~=1.9.3", "-e", ".[local]")
    session.run("python", "-m", "tests.compatibility.dbt_model", env=ENVIRONMENT)


@nox.session
def old_spark(session: nox.Session) -> None:
    """Check that Spark 3.5 gets the version error, from a command and from a job on a platform."""
    use_older_java(session)
    session.install("--no-compile", "pyspark==3.5.6", "-e", ".")
    with tempfile.TemporaryDirectory() as root:
        for command, environment in [
            ("lakelog doctor --self-test", {}),
            ("lakelog topic create orders", {}),
            ("python jobs/merge.py --topic orders", {"DATABRICKS_RUNTIME_VERSION": "16.4"}),
            ("python jobs/run.py --topic orders", {"DATABRICKS_RUNTIME_VERSION": "16.4"}),
        ]:
            output = session.run(*command.split(), "--root", root, env=environment, silent=True, success_codes=[2])
            if output is not None and "needs Spark 4.0 or newer, but this is Spark 3.5.6" not in output:
                session.error(output)
