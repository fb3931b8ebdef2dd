"""Place a local Hive metastore, and explain why a metastore cannot be opened."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from pathlib import Path

from lakelog.errors import NotReady
from lakelog.model.names import resolve_folder
from lakelog.model.warning import log_warning
from lakelog.storage.workarounds.error_causes import get_stack_trace

DATABASE_DIRECTORY = "metastore_db"
WAREHOUSE_DIRECTORY = "spark-warehouse"
WAREHOUSE = ".warehouse.dir"
SERVER_SETTINGS = ("hive.metastore.uris", "javax.jdo.option.ConnectionURL")
ATTEMPTS = "hive.hmshandler.retry.attempts"
# Hive would try for 20 seconds at each statement to open a database that another process holds.
EMBEDDED_CONF = {
    f"spark.hadoop.{ATTEMPTS}": "1",
    "spark.hadoop.hive.hmshandler.retry.interval": "200ms",
}
JAVA_OPTIONS = "spark.driver.defaultJavaOptions"
UNOPENED = re.compile(r"Unable to instantiate [\w.]+MetaStoreClient")
# Hive's only message if it is allowed no attempt, whether or not the database could be opened.
NOT_ATTEMPTED = "Unable to create persistence manager"
# By a text in the stack trace. The codes are Derby's for a database that another process holds, and for a missing one.
REMEDIES = {
    "XSDB6": "A local metastore serves one process at a time. Wait for the other one, or keep the metastore in a"
    " database server.",
    "XJ004": "Correct the path in javax.jdo.option.ConnectionURL, or add ;create=true to it for a new metastore.",
    NOT_ATTEMPTED: f"Set {ATTEMPTS} to 1 or more.",
}
GENERAL_REMEDY = "Check that it is running, and check its address and credentials in the Spark settings."


def place_metastore(config: Mapping[str, str], folder: Path) -> dict[str, str]:
    """Extend Spark settings, so that Hive keeps its local files in ``folder`` and not in the working directory.

    A metastore that exists only in the working directory stays in use, because it holds the lake's tables.
    """
    if config.get("spark.sql.catalogImplementation") != "hive":
        return dict(config)
    has_site_file = _has_site_file(config)
    is_embedded = not has_site_file and not any(name.endswith(SERVER_SETTINGS) for name in config)
    config = {**(EMBEDDED_CONF if is_embedded else {}), **config}
    # Despite its name, the setting counts the first attempt too.
    config |= {name: "1" for name, text in config.items() if name.endswith(ATTEMPTS) and text == "0"}
    beside = folder / DATABASE_DIRECTORY
    working = Path(DATABASE_DIRECTORY).absolute()
    if is_embedded and working.is_dir() and working.resolve() != beside.resolve():
        log_warning(
            "Using the metastore %s. Runs from other directories use %s, so move the lake's metastore there, and"
            " remove the other one.",
            beside if beside.is_dir() else working,
            beside,
        )
    if working.is_dir() and not beside.is_dir():
        return config
    # Unlike a connection URL, Derby's home directory cannot override a metastore that is configured elsewhere.
    home = json.dumps(f"-Dderby.system.home={folder}", ensure_ascii=False)
    placed = {**config, JAVA_OPTIONS: f"{home} {config.get(JAVA_OPTIONS, '')}".strip()}
    warehouses = {name: resolve_folder(text, folder) for name, text in config.items() if name.endswith(WAREHOUSE)}
    if not warehouses and not has_site_file:
        warehouses = {f"spark.sql{WAREHOUSE}": str(folder / WAREHOUSE_DIRECTORY)}
    return placed | warehouses


def _has_site_file(config: Mapping[str, str]) -> bool:
    """Return whether Spark will find a hive-site.xml, whose warehouse a Spark setting would override."""
    entries = [config.get("spark.driver.extraClassPath", ""), os.environ.get("SPARK_DIST_CLASSPATH", "")]
    folders = [*os.pathsep.join(entries).split(os.pathsep), os.environ.get("YARN_CONF_DIR", "")]
    return any(Path(folder, "hive-site.xml").is_file() for folder in folders if folder)


def translate_unopened(error: BaseException, table: object) -> NotReady | None:
    """Return a NOT_READY error with the innermost Java cause if the metastore could not be opened, otherwise None."""
    if not UNOPENED.search(str(error)):
        return None
    # PySpark leaves the Java stack trace out of the message. Its classic and Connect errors spell the name differently.
    trace = get_stack_trace(error) or str(error)
    causes = re.findall(r"^Caused by: (.+)", trace, re.MULTILINE) or str(error).splitlines()[:1]
    cause = causes[-1].strip().rstrip(".")
    if NOT_ATTEMPTED in cause:
        cause = f"Hive did not try, because {ATTEMPTS} is 0"
    remedy = next((remedy for text, remedy in REMEDIES.items() if text in trace), GENERAL_REMEDY)
    return NotReady(f"{table}: the Hive metastore cannot be opened: {cause}.", fix=remedy)
