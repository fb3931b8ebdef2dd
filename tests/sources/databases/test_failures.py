"""The options of a connection, and the translation of a driver's messages, without a database."""

import pytest

from lakelog.errors import LakelogError
from lakelog.sources.jdbc.connection import JdbcConnection

URL = "jdbc:postgresql://127.0.0.1/shop"


def translate(text):
    with pytest.raises(LakelogError) as caught, JdbcConnection(URL).translate_errors():
        raise RuntimeError(text)
    return caught.value


@pytest.mark.parametrize(
    "reason",
    [
        "ERROR: canceling statement due to statement timeout",
        "ERROR: canceling statement due to lock timeout",
        "ERROR: canceling statement due to conflict with recovery",
        "Lock wait timeout exceeded; try restarting transaction",
        "FATAL: the database system is in recovery mode",
        "FATAL: the database system is not yet accepting connections",
        "FATAL: remaining connection slots are reserved for non-replication superuser connections",
        "FATAL: terminating connection due to administrator command",
        "Query execution was interrupted, maximum statement execution time exceeded",
        "Server shutdown in progress",
        "SSL error: Connection reset",
    ],
)
def test_timeouts_and_failovers_are_retryable(reason):
    error = translate(f"java.sql.SQLException: {reason}")
    assert error.exit_code == 75
    assert reason in str(error)


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("java.sql.SQLNonTransientConnectionException: Public Key Retrieval is not allowed", "allowPublicKeyRetrieval"),
        ("org.postgresql.util.PSQLException: The server does not support SSL.", "Check the TLS settings"),
        ('PSQLException: FATAL: no pg_hba.conf entry for host "h", user "u", SSL encryption', "Check the user"),
        ('PSQLException: ERROR: relation "certificates" does not exist', "Check the names"),
        ("[DATA_SOURCE_OPTIONS_VALIDATION_FAILED] Option driver is not allowed", "dedicated compute"),
        ("SecurityException: User does not have permission SELECT on any file.", "dedicated compute"),
    ],
)
def test_lasting_failures_name_their_remedy(text, advice):
    error = translate(text)
    assert error.exit_code == 2
    assert advice in str(error)


@pytest.mark.parametrize("scheme", ["postgresql", "mysql", "mariadb"])
def test_every_driver_has_a_socket_timeout_that_the_user_can_replace(scheme):
    url = f"jdbc:{scheme}://127.0.0.1/shop"
    assert int(JdbcConnection(url).build_options()["socketTimeout"]) > 0
    options = JdbcConnection(url, options={"socketTimeout": "7", "fetchSize": "3"}).build_options()
    assert options["socketTimeout"] == "7"
    assert [text for name, text in options.items() if name.lower() == "fetchsize"] == ["3"]
