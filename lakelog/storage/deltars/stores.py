"""The storage locations that delta-rs can read and write, and their URIs and storage options."""

from __future__ import annotations

import importlib.util
import logging
import os
import time
from collections.abc import Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import InvalidRequest
from lakelog.model.names import TableRef, get_scheme, to_local_path
from lakelog.storage import store_settings
from lakelog.storage.location import is_connect_session
from lakelog.storage.object_store import LOG_STORE_PREFIXES, explain_foreign_commits, explain_unconditional_spark
from lakelog.storage.session import read_store_settings
from lakelog.storage.session_state import get_state
from lakelog.storage.store_settings import S3_SCHEMES, build_storage_options, get_bucket
from lakelog.storage.versions import find_outdated_delta_rs

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# Supported URI schemes: Hadoop name to delta-rs name.
SCHEMES = {
    "": "",
    "file": "file",
    "s3": "s3",
    "s3a": "s3",
    "s3n": "s3",
    "abfs": "abfs",
    "abfss": "abfss",
    "gs": "gs",
    "az": "az",
}
# Characters that delta-rs interprets as URL syntax in a local path.
URL_CHARACTERS = ("#", "?", "%", "\\")
PACKAGES = ("deltalake", "pyarrow")
READER_VARIABLE = "LAKELOG_METADATA_READER"
UNKNOWN_WRITER = "the LogStore used for S3 commits is unknown"
# Spark takes over if the first request fails, so that one gives up within a second or two. Later ones must outlast
# throttling, because nothing else repeats a write.
FIRST_RETRIES: Any = {"max_retries": 4, "retry_timeout": timedelta(seconds=15)}
RETRIES: Any = {"max_retries": 30, "retry_timeout": timedelta(seconds=15)}
# How long a store that could not be reached is left to Spark, in seconds.
RECONNECT_SECONDS = 300.0
# An empty object in a lake, which shows whether the store refuses to create it again.
PROBE_FILE = "_lakelog/locks/conditional-put"


class Access(NamedTuple):
    """The Spark settings that describe the object stores, and why only Spark may write to S3, if that is so."""

    settings: Mapping[str, str]
    s3_writer: str


class Connection(NamedTuple):
    """A bucket's client, or None and the reason, and the monotonic time of the attempt."""

    store: Any
    problem: str
    time: float


# What the whole process uses: the settings of `use_settings`, or of the last session that reached a store.
_access = [Access({}, UNKNOWN_WRITER)]
_connections: dict[tuple[str, frozenset[tuple[str, str]]], Connection] = {}
_conditional_lakes: set[tuple[int, str]] = set()


def explain_unreadable(root: str) -> str:
    """Return why a root cannot be read without Spark, or "" if it can. Resolves symlinks but reads no files."""
    if "/" not in root:
        return "catalog tables require Spark"
    if get_scheme(root) not in SCHEMES:
        return f"delta-rs does not support {get_scheme(root)}://"
    path = to_local_path(root)
    if path is not None and (problem := find_path_problem(path)):
        return problem
    install = "run `pip install '.[native]'` in a lakelog checkout"
    if missing := [name for name in PACKAGES if importlib.util.find_spec(name) is None]:
        return f"{' and '.join(missing)} {'is' if len(missing) == 1 else 'are'} not installed ({install})"
    if version := find_outdated_delta_rs():
        return f"deltalake {version} is too old ({install})"
    return ""


def find_path_problem(path: str) -> str:
    """Return why delta-rs would misinterpret a local path, or "" if it would not."""
    # delta-rs resolves symlinks before it parses the path as a URL.
    spellings = f"{path} {os.path.realpath(path)}"
    special = next((character for character in URL_CHARACTERS if character in spellings), None)
    return f"delta-rs interprets {special} in a directory name as URL syntax" if special else ""


def explain_unwritable(root: str) -> str:
    """Return why the lake's metadata tables cannot be written without Spark, or "" if they can.

    On S3, delta-rs commits with conditional puts. These bypass a LogStore that coordinates commits differently (a
    lock table, the Databricks commit service), so delta-rs may write only if `use_settings` has ruled that out.
    """
    if reason := explain_unreadable(root):
        return reason
    return _access[0].s3_writer if get_scheme(root) in S3_SCHEMES else ""


def use_settings(spark: Mapping[str, str], *, s3_writer: str = UNKNOWN_WRITER) -> None:
    """Set this process's endpoints, regions and credentials from Spark settings. The environment supplies the rest.

    Args:
        spark: The Spark settings.
        s3_writer: The reason why only Spark may write to S3, or "" if delta-rs may write too.
    """
    _access[0] = Access(dict(spark), s3_writer)


def is_object_store(location: str) -> bool:
    """Return whether a location is in one of the object stores that delta-rs supports."""
    return SCHEMES.get(get_scheme(location), "") not in ("", "file")


def connect(spark: SparkSession | None, location: str) -> Any:
    """Return an obstore client for a location's bucket, or None unless it sees the same tables there as Spark.

    Cost: one request for each bucket.
    """
    return _connect(spark, location).store if is_object_store(location) else None


def shares_access(spark: SparkSession, location: str) -> bool:
    """Return whether pyarrow has credentials for an object store, and as far as is known, those of the session."""
    is_s3 = get_scheme(location) in S3_SCHEMES
    if is_s3 and connect(spark, location) is not None:
        return True
    # For the other stores, pyarrow has only the environment.
    own = _access[0].settings if is_s3 else {}
    known = own if is_connect_session(spark) else _get_session_settings(spark)
    is_same = build_storage_options(location, own) == build_storage_options(location, known)
    return is_same and store_settings.has_credentials(location, own)


def explain_unreachable(location: str) -> str:
    """Return why `connect` leaves a location in an object store to Spark, or "" if it does not."""
    return _connect(None, location).problem


def _connect(spark: SparkSession | None, location: str) -> Connection:
    now = time.monotonic()
    if spark is not None and is_connect_session(spark):
        return Connection(None, "a Spark Connect server does not show its settings", now)
    settings = _access[0].settings if spark is None else _get_session_settings(spark)
    if problem := _find_obstacle(location, settings, has_session=spark is not None):
        return Connection(None, problem, now)
    options = build_storage_options(location, settings)
    key = (f"{SCHEMES[get_scheme(location)]}://{get_bucket(location)}", frozenset(options.items()))
    known = _connections.get(key)
    if known is None or (known.store is None and now - known.time > RECONNECT_SECONDS):
        known = _connections[key] = _open_bucket(key[0], options, get_key(location))
    if spark is not None and known.store is not None:
        _access[0] = Access(settings, "")
    return known


def _get_session_settings(spark: SparkSession) -> Mapping[str, str]:
    platform = get_state(spark).platform
    if platform.store_settings is None:
        platform.store_settings = read_store_settings(spark, LOG_STORE_PREFIXES)
    return platform.store_settings


def _find_obstacle(location: str, settings: Mapping[str, str], *, has_session: bool) -> str:
    if importlib.util.find_spec("obstore") is None:
        return "obstore is not installed (run `pip install '.[native]'` in a lakelog checkout)"
    if special := next((character for character in URL_CHARACTERS if character in location), None):
        return f"delta-rs interprets {special} in a path as URL syntax"
    if has_session and get_scheme(location) in S3_SCHEMES and store_settings.get_environment_endpoint():
        if "aws_endpoint" not in build_storage_options(location, settings, {}):
            return "the environment names an S3 endpoint, and the session does not"
    return (
        explain_unreadable(location)
        or explain_foreign_commits(location, settings.get)
        or store_settings.explain_spark_only(location, settings)
    )


def _open_bucket(url: str, options: Mapping[str, str], prefix: str) -> Connection:
    """Create a client, and try it on an empty directory under ``prefix``, to which a policy may confine it."""
    from obstore.store import from_url

    config: Any = {name: value for name, value in options.items() if not name.endswith("allow_http")}
    client: Any = {"allow_http": True} if options.keys() - config.keys() else None
    try:
        probe = from_url(url, config=config, client_options=client, retry_config=FIRST_RETRIES)
        probe.list(f"{prefix}/_empty".lstrip("/")).collect()
        store = from_url(url, config=config, client_options=client, retry_config=RETRIES)
    except Exception as error:
        problem = describe_store_error(error)
        logging.getLogger("lakelog").info("%s: using Spark, because delta-rs cannot list it: %s", url, problem)
        return Connection(None, problem, time.monotonic())
    return Connection(store, "", time.monotonic())


def explain_uncoordinated(root: str) -> str:
    """Return why Spark could overwrite a commit that this process makes in an object store, or "" if it cannot.

    Cost: that of `explain_unconditional`, once for each lake.
    """
    if not is_object_store(root):
        return "it is not in an object store"
    if os.environ.get(READER_VARIABLE) == "spark":
        return f"{READER_VARIABLE} is spark"
    if reason := explain_unwritable(root) or explain_unreachable(root):
        return reason
    if reason := explain_unconditional_spark(root, _access[0].settings):
        return reason
    lake = (id(connect(None, root)), root)
    reason = "" if lake in _conditional_lakes else explain_unconditional(root)
    if not reason:
        _conditional_lakes.add(lake)
    return reason


def explain_unconditional(root: str, name: str = PROBE_FILE) -> str:
    """Return why a lake's object store does not let this process write with a condition, or "" if it does.

    Cost: one request, or two the first time in a lake.
    """
    from obstore.exceptions import AlreadyExistsError

    store = connect(None, root)
    key = f"{get_key(root)}/{name}".lstrip("/")
    try:
        for _ in range(2):
            store.put(key, b"", mode="create")
    except AlreadyExistsError:
        return ""
    except Exception as error:
        return f"a conditional put failed: {describe_store_error(error)}"
    return "the store ignores the condition of a put"


def describe_store_error(error: Exception) -> str:
    """Return an error of obstore as one short line."""
    return " ".join(str(error).partition("Debug source")[0].split())[:300]


def get_key(location: str) -> str:
    """Return the path of a location inside its bucket. Like Hadoop, this ignores repeated slashes."""
    return "/".join(filter(None, location.partition("://")[2].split("/")[1:]))


def get_table_uri(ref: TableRef) -> str:
    """Return a table's path or URI in the form that delta-rs expects."""
    path = ref.path or ""
    local = to_local_path(path)
    if local is not None:
        return local
    return f"{SCHEMES[get_scheme(path)]}://{get_bucket(path)}/{get_key(path)}"


def get_storage_options(ref: TableRef) -> dict[str, str]:
    """Return the delta-rs storage options for a table."""
    location = ref.path or ""
    return build_storage_options(location, _access[0].settings) if is_object_store(location) else {}


def require_native(root: str) -> None:
    """Raise `InvalidRequest` if a root cannot be read without Spark."""
    reason = explain_unreadable(root)
    if reason:
        raise InvalidRequest(
            f"{root} cannot be read without Spark: {reason}."
            f" Open the lake with a Spark session: Lake(local_session(), {root!r})."
        )
