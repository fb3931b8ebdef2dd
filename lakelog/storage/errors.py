"""Translate Spark and Delta exceptions into lakelog errors."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from urllib.parse import unquote

from lakelog.errors import NOTHING_WRITTEN, Conflict, Damaged, InvalidRequest, LakelogError, NotFound, NotReady, Refused
from lakelog.model.hints import lake_repair_hint
from lakelog.model.names import get_scheme, strip_file_scheme
from lakelog.storage.catalog import is_lost_response, translate_restriction
from lakelog.storage.local_spark.metastore import translate_unopened
from lakelog.storage.local_spark.prerequisites import describe_missing_connector
from lakelog.storage.markers import has_error_marker
from lakelog.storage.outages import translate_outage

NOT_FOUND_CONDITIONS = (
    "DELTA_TABLE_NOT_FOUND",
    "DELTA_MISSING_DELTA_TABLE",
    "DELTA_TABLE_ONLY_OPERATION",
    "PATH_NOT_FOUND",
    "TABLE_OR_VIEW_NOT_FOUND",
    "DELTA_PATH_DOES_NOT_EXIST",
    "SCHEMA_NOT_FOUND",
    "DELTA_NOT_A_DELTA_TABLE",
)
# A data exception, or a call of raise_error.
INVALID_VALUE = re.compile("SQLSTATE: (22|P0001)")
NOT_DELTA_CONDITIONS = ("EXPECT_TABLE_NOT_VIEW", "DELTA_ONLY_OPERATION")
MISSING_CATALOG_CONDITIONS = ("CATALOG_NOT_FOUND", "NO_SUCH_CATALOG", "REQUIRES_SINGLE_PART_NAMESPACE")
REJECTED_CONDITION = re.compile("UNSUPPORTED|UNRESOLVED_ROUTINE|OPERATION_NOT_ALLOWED")
# The class of SQLSTATE values for "feature not supported".
UNSUPPORTED_STATE_CLASS = "0A"
PERMISSION_CONDITIONS = ("INSUFFICIENT_PERMISSIONS", "PERMISSION_DENIED", "UNAUTHORIZED_ACCESS")
PATH_DENIED = re.compile(
    r"PERMISSION_DENIED|LOCATION_OVERLAP|overlaps with managed storage|path-based access|AccessDenied", re.IGNORECASE
)
VERSION_UNAVAILABLE_CONDITIONS = (
    "DELTA_UNSUPPORTED_TIME_TRAVEL",
    "DELTA_VERSIONS_NOT_CONTIGUOUS",
    "DELTA_CANNOT_RECREATE",
    "DELTA_TIMESTAMP",
    "DELTA_VERSION_NOT_FOUND",
    "DELTA_FILE_NOT_FOUND",
    "VersionNotFound",
    "DELTA_NO_RECREATABLE",
)

# Errors without a condition name: RESTORE's for vacuumed files, and Java's for a deleted table directory. Spark Connect
# puts the exception class in parentheses.
VERSION_FILES_MISSING = re.compile(r"Not all files from version \d+ are available in file system")
DELTA_LOG_MISSING = re.compile(r"FileNotFoundException[:)] [^\n]*_delta_log")
# Corrupt-file errors that have no condition name or are wrapped in another condition.
CORRUPT_FILE = re.compile(r"\[FAILED_READ_FILE|ChecksumException|JsonParseException|is not a Parquet file")
WRAPPER_CONDITIONS = ("STAGE_MATERIALIZATION_MULTIPLE_FAILURES", "FAILED_READ_FILE")
MISSING_FILE = re.compile(r"Encountered error while reading file (\S+?)\. File does not exist")
# Python's errors for out-of-range dates and timestamps.
DATE_OUT_OF_RANGE = re.compile(
    r"(date|timestamp|year -?\d*) ?(value |is )?out of range|year must be in|must have magnitude"
)
UNKNOWN_VERSION = re.compile(r"time travel Delta table to version (\d+)\. Available versions: \[(\d+), (\d+)\]")

# Error marker raised from SQL when a source returns different records than it did during staging.
SOURCE_CHANGED = "LAKELOG_SOURCE_CHANGED"
# The DataFrame was analyzed before the table's schema changed.
SCHEMA_CHANGED = "DELTA_SCHEMA_CHANGE_SINCE_ANALYSIS"
# Error marker raised from SQL when an append's log table no longer exists.
LOG_GONE = "LAKELOG_LOG_GONE"
# Error marker raised from SQL when the guard of an append finds that the log has changed.
GUARD_FAILED = "LAKELOG_GUARD_FAILED"
# Error marker raised by a Python task that cannot read an input file. The file's URI and the reason follow it.
UNREADABLE_INPUT = "LAKELOG_UNREADABLE_INPUT"


def get_condition(error: BaseException) -> str:
    """Return the error's Spark condition name, or an empty string."""
    condition = getattr(error, "getCondition", lambda: None)() or ""
    if not condition:
        match = re.search(r"\[([A-Z][A-Z0-9_.]+)\]", str(error))
        condition = match[1] if match else ""
    # A task that has begun to write reports an unreadable file as a failed write.
    if condition == "TASK_WRITE_FAILED" and (cause := re.search(r"\[(FAILED_READ_FILE[\w.]*)\]", str(error))):
        return cause[1]
    return condition


def is_schema_changed(error: BaseException) -> bool:
    """Return whether the error means that a table's schema changed after a DataFrame was analyzed."""
    return get_condition(error).startswith(SCHEMA_CHANGED)


def is_unsupported(error: BaseException) -> bool:
    """Return whether the platform rejected a feature, as serverless compute does."""
    return isinstance(error, NotImplementedError) or bool(
        re.search(r"NOT_SUPPORTED|NOT_IMPLEMENTED|UNSUPPORTED_(CONNECT_)?(FEATURE|OPERATION)", get_condition(error))
    )


def denies_path_access(error: BaseException) -> bool:
    """Return whether a table's files may not be read by their paths, as those of Unity Catalog's managed tables.

    The error may be the engine's, or the one that it was translated to.
    """
    original = error.__cause__ if isinstance(error, LakelogError) and error.__cause__ else error
    return get_condition(original).startswith(PERMISSION_CONDITIONS) or PATH_DENIED.search(str(original)) is not None


def find_rejection(error: BaseException) -> BaseException | None:
    """Return the engine's error if it means that a statement, a function or an option is not supported.

    That is the error itself, or the one that it was translated from.
    """
    original = error.__cause__ if isinstance(error, LakelogError) else error
    if original is None:
        return None
    is_rejected = (
        is_unsupported(original)
        or REJECTED_CONDITION.search(get_condition(original))
        or (getattr(original, "getSqlState", lambda: None)() or "").startswith(UNSUPPORTED_STATE_CLASS)
        or type(original).__name__ == "UnsupportedOperationException"
    )
    return original if is_rejected else None


def _is_commit_conflict(error: BaseException) -> bool:
    """Detect a commit conflict by Delta's condition name or, failing that, by exception class or SQLSTATE."""
    condition = get_condition(error)
    # Errors that no retry can fix share the SQLSTATE of conflicts.
    if condition.startswith("DELTA_"):
        return bool(re.match(r"DELTA_(CONCURRENT_|METADATA_CHANGED|PROTOCOL_CHANGED|MAX_COMMIT_RETRIES)", condition))
    return getattr(error, "getSqlState", lambda: None)() == "2D521" or (
        type(error).__module__.startswith("delta.")
        and type(error).__name__.startswith(("Concurrent", "DeltaConcurrent", "MetadataChanged", "ProtocolChanged"))
    )


def build_unknown_version_error(table: object, version: int, known: tuple[int, int] | None = None) -> NotFound:
    """Build the error for a nonexistent version. ``known`` holds the first and last available versions."""
    listed = "" if known is None else f" Its versions are {known[0]} to {known[1]}."
    # A number this large is probably a Unix timestamp.
    hint = " To specify a time, use the format 2026-05-06T10:00:00Z." if version > 10**8 else ""
    return NotFound(f"{table}: there is no version {version}.{listed}{hint}", name="SNAPSHOT_NOT_FOUND")


def build_vacuumed_version_error(table: object, version: int) -> NotFound:
    """Build the error for a version whose files were deleted, for example by VACUUM."""
    return NotFound(
        f"{table}: that version cannot be read any more or does not exist: files of version {version} were removed,"
        " for example by VACUUM.",
        name="SNAPSHOT_NOT_FOUND",
    )


def is_fault_of_query(error: BaseException) -> bool:
    """Return whether Spark rejects a query, or a value in its rows. Any other failure may not happen again."""
    from pyspark import errors

    rejections = (
        errors.AnalysisException,
        errors.ArithmeticException,
        errors.ArrayIndexOutOfBoundsException,
        errors.DateTimeException,
        errors.IllegalArgumentException,
        errors.PythonException,
        errors.SparkNoSuchElementException,
        errors.SparkRuntimeException,
        errors.SparkUpgradeException,
        errors.UnsupportedOperationException,
    )
    return isinstance(error, rejections) or INVALID_VALUE.search(str(error)) is not None


def find_missing_file(error: BaseException | None) -> str | None:
    """Return the decoded path of the missing data file that the error reports, or None."""
    match = MISSING_FILE.search(str(error))
    return unquote(strip_file_scheme(match[1])) if match else None


def build_damaged_file_error(table: object, problem: str) -> Damaged:
    """Build the error for a table with a missing or corrupt file."""
    return Damaged(
        f"{table}: {problem.rstrip('.')}. A file of the table is missing or corrupt.",
        fix=f"If lakelog writes this table, run {lake_repair_hint()}. Otherwise restore it from a backup.",
    )


def summarize_error(error: BaseException) -> str:
    """Return the most informative line of an error, skipping Py4J's wrapper and the stack trace."""
    lines = str(error).strip().splitlines() or [type(error).__name__]
    if lines[0].startswith("An error occurred while calling"):
        java_lines = [line for line in lines[1:] if not line.startswith(("\tat ", "\t..."))] or lines
        lines = [line for line in java_lines if CORRUPT_FILE.search(line)] or java_lines
    return lines[0].removeprefix(": ").strip()[:300]


def translate_python_mismatch(error: BaseException) -> NotReady | None:
    """Return the error for workers with another version of Python, which Spark names only at the end of a traceback."""
    found = re.search(r"Python in worker has different version:? (.+?) than that in driver:? (\d+\.\d+)", str(error))
    if found is None:
        return None
    return NotReady(
        f"Spark's workers run Python {found[1]}, and this process runs Python {found[2]}. Reading CSV, JSON and change"
        " messages needs the same minor version on both.",
        fix=f"Run lakelog with Python {found[1]}, or set PYSPARK_PYTHON on the cluster to a Python {found[2]}.",
    )


def translate_error(error: BaseException, table: object) -> LakelogError | None:
    """Return the lakelog error for a Spark or Delta exception on ``table``, or None if it is not recognized."""
    if catalog_error := translate_restriction(error, table) or translate_unopened(error, table):
        return catalog_error
    if mismatch := translate_python_mismatch(error):
        return mismatch
    if is_lost_response(error):
        return NotReady(f"{table}: the catalog's response was incomplete or invalid. Try again.")
    # Spark reports a request that failed like a corrupt file.
    if outage := translate_outage(f"{table}: a request to the store failed", error):
        return outage
    condition = get_condition(error)
    summary = summarize_error(error)
    if isinstance(error, (OverflowError, ValueError)) and DATE_OUT_OF_RANGE.search(str(error)):
        return InvalidRequest(
            f"{table}: a date or timestamp is outside the years 1 to 9999 that Python supports. Select it with CAST(…"
            " AS STRING) in SQL."
        )
    if _is_commit_conflict(error):
        return Conflict(
            f"{table}: another writer committed first ({condition.split('.')[0] or type(error).__name__}).",
            effect=NOTHING_WRITTEN,
            fix="Try again.",
        )
    if has_error_marker(error, SOURCE_CHANGED):
        return Refused(
            f"{table}: the source changed during the append and returned different records when read again.",
            effect=NOTHING_WRITTEN,
            fix="Try again once the input has stopped changing.",
            name="SOURCE_CHANGED",
        )
    if condition.startswith(MISSING_CATALOG_CONDITIONS):
        return NotReady(f"{table}: Spark does not know this catalog. Correct its name, or configure it in the session.")
    if condition.startswith(PERMISSION_CONDITIONS) or "PERMISSION_DENIED: " in summary:
        return NotReady(
            f"{table}: access was denied: {summary.rstrip('.')}. Grant the missing privilege to the user that runs"
            " lakelog."
        )
    if condition.startswith(NOT_FOUND_CONDITIONS) or DELTA_LOG_MISSING.search(str(error)):
        return NotFound(f"{table}: there is no Delta table or file of that name.")
    if is_schema_changed(error):
        return Conflict(f"{table}: the schema changed during the operation.", effect=NOTHING_WRITTEN, fix="Try again.")
    unknown = UNKNOWN_VERSION.search(str(error))
    if unknown:
        return build_unknown_version_error(table, int(unknown[1]), (int(unknown[2]), int(unknown[3])))
    if condition.startswith(VERSION_UNAVAILABLE_CONDITIONS) or VERSION_FILES_MISSING.search(str(error)):
        return NotFound(
            f"{table}: that version cannot be read any more or does not exist: {summary}", name="SNAPSHOT_NOT_FOUND"
        )
    if (
        condition.startswith(
            (
                "DELTA_TRUNCATED_TRANSACTION_LOG",
                "DELTA_STATE_RECOVER",
                "DELTA_LOG_FILE",
                "FAILED_READ_FILE",
                "DELTA_CHECKPOINT",
            )
        )
        or (not condition or condition.startswith(WRAPPER_CONDITIONS))
        and CORRUPT_FILE.search(str(error))
    ):
        missing_path = find_missing_file(error)
        return build_damaged_file_error(
            table, f"{missing_path.removeprefix(f'{table}/')} is missing" if missing_path else summary
        )
    return _translate_storage_error(error, table)


# Java errors for a location that is not writable or has no file system connector.
UNWRITABLE = re.compile(
    r"DELTA_CANNOT_CREATE_LOG_PATH|Permission denied|AccessDenied|AccessControlException|Read-only file system|Mkdirs"
    r" failed"
)
MISSING_CONNECTOR = re.compile(
    r"No FileSystem for scheme \W?(\w+)|Class (org\.apache\.hadoop\.fs\.\S+|com\.google\.\S+) not found"
)


def _translate_storage_error(error: BaseException, table: object) -> LakelogError | None:
    """Return the error for a location that Spark cannot open or write, or None for any other failure."""
    message = "\n".join(line for line in str(error).splitlines() if not line.startswith(("\tat ", "\t...")))
    location = str(table)
    scheme = get_scheme(str(table))
    if MISSING_CONNECTOR.search(message):
        remedy = "Add its connector to Spark's class path (spark.jars.packages), or use a different root."
        advice = describe_missing_connector(scheme, {}) or f"Spark cannot open {scheme}://. {remedy}"
        return NotReady(f"{location}: {advice}")
    host = re.search(r"UnknownHostException(?::|\)) ([^\s:]+)", message)
    if host:
        return NotReady(f"{location}: unknown host {host[1]}. Check the root and the network settings.")
    match = UNWRITABLE.search(message)
    if match:
        reason = "" if "_" in match[0] else f" ({match[0]})"
        return NotReady(
            f"{location}: the location is not writable{reason}. Give the current user write access, or use a different"
            " root."
        )
    return None


@contextlib.contextmanager
def translate_input_errors() -> Iterator[None]:
    """Translate errors raised while reading an append's input, attributing them to the input and not the topic."""
    try:
        yield
    except LakelogError:
        # Do not inspect the message: it may quote a record that contains a Spark condition name.
        raise
    except Exception as error:
        if unreadable := re.search(
            rf"ValueError: \[{UNREADABLE_INPUT}\] (?P<uri>\S+?)(?P<reason>[,:]? .+)", str(error)
        ):
            file = unquote(strip_file_scheme(unreadable["uri"]))
            raise InvalidRequest(f"{file}{unreadable['reason']}.", effect=NOTHING_WRITTEN, file=file) from error
        if outage := translate_outage("The input cannot be read", error):
            raise outage from error
        # Spark Connect does not resolve a path until it is read.
        missing_path = (
            re.search(r"Path does not exist: (\S+?)\.?(?:\s|$)", str(error))
            if get_condition(error).startswith("PATH_NOT_FOUND")
            else None
        )
        if missing_path:
            raise NotFound(
                f"{strip_file_scheme(missing_path[1])}: there is no Delta table or file of that name."
            ) from error
        if get_condition(error).startswith(
            (*NOT_FOUND_CONDITIONS, *VERSION_UNAVAILABLE_CONDITIONS)
        ) or DELTA_LOG_MISSING.search(str(error)):
            raise NotFound(
                f"The input cannot be read: {summarize_error(error).rstrip('.')}.", effect=NOTHING_WRITTEN
            ) from error
        if is_schema_changed(error):
            raise InvalidRequest(
                "The input DataFrame reads a table that was dropped or whose schema has changed.",
                effect=NOTHING_WRITTEN,
                fix="Create the DataFrame again.",
            ) from error
        if not get_condition(error).startswith("FAILED_READ_FILE"):
            raise
        if missing_file := find_missing_file(error):
            raise InvalidRequest(
                f"An input file cannot be read: {missing_file} does not exist.",
                effect=NOTHING_WRITTEN,
                fix="Put the file back, or try again once the input has stopped changing.",
            ) from error
        match = re.search(r"\[FAILED_READ_FILE\S*\] ([^\n]{1,300})", str(error))
        cause = match[1] if match else "A file could not be read."
        uri = re.search(r"file:? (\w+:/\S+?)\.?(?:\s|$)", cause)
        raise InvalidRequest(
            f"An input file cannot be read: {cause.partition('SQLSTATE')[0].strip()} It is corrupt or not in the"
            " expected format.",
            effect=NOTHING_WRITTEN,
            **({"file": unquote(strip_file_scheme(uri[1]))} if uri else {}),
        ) from error


@contextlib.contextmanager
def translate_errors(table: object) -> Iterator[None]:
    """Translate recognized Spark and Delta exceptions into lakelog errors. Others propagate unchanged."""
    try:
        yield
    except LakelogError:
        raise
    except Exception as error:
        lakelog_error = translate_error(error, table)
        if lakelog_error is None:
            raise
        raise lakelog_error from error
