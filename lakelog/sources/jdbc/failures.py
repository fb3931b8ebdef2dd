"""Translate the errors of a JDBC driver, as Spark reports them. No I/O."""

from __future__ import annotations

import re

from lakelog.errors import NOTHING_WRITTEN, Conflict, InvalidConfig, InvalidRequest, LakelogError
from lakelog.storage.workarounds.error_causes import get_stack_trace

DATABASE_ERROR = re.compile(r"\b\w*(?:SQL\w*|Communications|Sql\w*)Exception\)?:? ([^\n]{1,300})")
MISSING_DRIVER = re.compile(r"ClassNotFoundException|No suitable driver")
PLATFORM_ERROR = re.compile(r"\[DATA_SOURCE_OPTIONS?_[^\n]{1,300}|[^\n]{0,200}\bon any file\b", re.IGNORECASE)
ROW_SECURITY_ADVICE = (
    "Give the user the attribute BYPASSRLS, or set allow_row_security = true to copy only the rows that it can see."
)
EXCEEDED_LIMIT = "temp_file_limit|statement timeout"
# What the driver's message matches, what happened, and the advice. The first match applies.
LASTING_FAILURES = (
    (
        r"public key retrieval|RSA public key",
        "the login needs an encrypted connection",
        "Use TLS with sslMode in the URL, or set options = {allowPublicKeyRetrieval = true}.",
    ),
    (
        r"not support SSL|PKIX|SSL (?:root )?certificate|hostnameverifier|insecure transport|ssl is not enabled",
        "the TLS connection failed",
        "Check the TLS settings in the URL (see docs/guides/databases.md#connections).",
    ),
    (
        r"authentication|access denied|login failed|pg_hba|role .* does not exist",
        "the database denies access",
        "Check the user. Give its password as env:NAME, where NAME is an environment variable, or as file:PATH.",
    ),
    (
        r"database .* does not exist|unknown database",
        "there is no such database",
        "Correct the database's name in the URL.",
    ),
    (r"row-level security", "row-level security would hide rows", ROW_SECURITY_ADVICE),
    (
        r"temp_file_limit",
        "the read needs more temporary space than the user may have",
        "Have an administrator raise the limit, or lift it with ALTER ROLE ... SET temp_file_limit = -1;",
    ),
    (
        r"has no equivalent in encoding|invalid byte sequence for encoding",
        "a row has a byte that is not text in the database's encoding",
        "Correct the row. If that does not help, the byte is still in the log: drop the slot, which is created again.",
    ),
)
TRANSIENT_FAILURES = (
    (
        r"statement timeout|max_statement_time|maximum statement execution time|transaction timeout",
        "the read took too long",
        "Retry later. If it repeats, raise the user's statement_timeout (MySQL: max_execution_time, MariaDB:"
        " max_statement_time).",
    ),
    (r"lock timeout|lock wait timeout|deadlock", "the table is locked, as during a migration", "Retry later."),
    (
        r"replication slot .* is active|cannot advance replication slot to",
        "another process is reading the slot",
        "Retry later.",
    ),
    (
        r"conflict with recovery",
        "the standby cancelled the read",
        "Retry later. If it repeats, raise its max_standby_streaming_delay, or turn on hot_standby_feedback.",
    ),
    (
        r"canceling statement|execution was interrupted|table definition has changed",
        "the database cancelled the read",
        "Retry later.",
    ),
    (
        r"connection.* (?:refuse|reset|closed|killed)|communications link|connection attempt failed|timed out|socket"
        r"|I/O error|terminating connection|starting up|shutting down|shutdown in progress|in recovery mode"
        r"|not (?:yet|currently) accepting connections|not accepting connections|remaining connection slots"
        r"|too many (?:clients|connections)|max_user_connections|gone away|lost connection|could not connect"
        r"|could not find a server|unexpected end of stream|broken pipe",
        "the database is unreachable",
        "Check the URL, or retry later.",
    ),
)


def translate_reason(database: str, reason: str) -> LakelogError:
    """Return the error for a message of the database or its driver, from which secrets have been removed."""
    for pattern, problem, advice in LASTING_FAILURES:
        if re.search(pattern, reason, re.IGNORECASE):
            return InvalidConfig(f"{database}: {problem}: {reason}.", effect=NOTHING_WRITTEN, fix=advice)
    for pattern, problem, advice in TRANSIENT_FAILURES:
        if re.search(pattern, reason, re.IGNORECASE):
            return Conflict(
                f"{database}: {problem}: {reason}.", effect=NOTHING_WRITTEN, fix=advice, name="NETWORK_EXCEPTION"
            )
    return InvalidRequest(
        f"{database}: the database rejected the query: {reason}.",
        effect=NOTHING_WRITTEN,
        fix="Check the names in the source's settings, and that its user may read the table.",
    )


def describe_error(error: BaseException) -> str:
    """Return an error with its Java causes, which PySpark leaves out of its message."""
    stack = get_stack_trace(error)
    return f"{error}\n{stack}"
