"""The settings that reach a database, queries through Spark's JDBC reader, and the translation of their errors."""

from __future__ import annotations

import contextlib
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig, LakelogError, NotReady
from lakelog.ingest.messages.credentials import REFERENCE, require_references
from lakelog.model.toml_tables import NonEmpty, SettingType, flatten_table
from lakelog.sources.jdbc import failures
from lakelog.sources.jdbc.dialects import MAX_FETCH_ROWS, Dialect, find_dialect
from lakelog.sources.kafka import secrets
from lakelog.storage.local_spark.class_path import add_jar
from lakelog.storage.local_spark.prerequisites import fetch_driver_jars
from lakelog.storage.location import is_connect_session
from lakelog.storage.redaction import redact_from_logs
from lakelog.storage.session import has_launcher

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

CONNECTION_SETTINGS: Mapping[str, SettingType] = {
    **dict.fromkeys(("jdbc", "user", "password", "driver"), NonEmpty),
    "options": dict,
}
# A password as a parameter, before the host, or in Oracle's user/password@host.
INLINE_SECRET = re.compile(r"(password|pwd|secret|token)\w*\s*=|//[^/?;]*:[^?;]*@|:\w+/[^/@]+@", re.IGNORECASE)
RESERVED_OPTIONS = ("url", "dbtable", "query", "user", "password", "driver", "partitioncolumn", "numpartitions")
# Spark must evaluate the filters itself, because a database may compare text in another way.
READ_OPTIONS = {"preferTimestampNTZ": "true", "pushDownPredicate": "false"}


@dataclass(frozen=True)
class JdbcConnection:
    """A database's URL and credentials. ``user``, ``password`` and the options may be references to secrets."""

    url: str
    user: str | None = None
    password: str | None = None
    driver: str | None = None
    options: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def parse(cls, settings: Mapping[str, Any], where: str) -> JdbcConnection:
        """Build a connection from the `CONNECTION_SETTINGS` in a table. Errors never show a secret."""
        url = settings["jdbc"]
        if INLINE_SECRET.search(url):
            raise InvalidConfig(
                f"{where}: the JDBC URL has a password.",
                fix="Remove it, and give the password by reference: env:NAME for an environment variable, file:/path"
                " for a file, or secret:SCOPE/KEY on Databricks.",
                setting=f"{where}.jdbc",
            )
        if not re.fullmatch(r"jdbc:\w+:\S.*", url):
            raise InvalidConfig(
                f"{where}: {url} is not a JDBC URL.",
                fix="Write one like jdbc:postgresql://HOST:5432/DATABASE or jdbc:mysql://HOST:3306/DATABASE.",
                setting=f"{where}.jdbc",
            )
        options = {
            name: str(value).lower() if isinstance(value, bool) else str(value)
            for name, value in flatten_table(settings.get("options", {}))
        }
        for name in options:
            if name.lower() in RESERVED_OPTIONS:
                raise InvalidConfig(
                    f"{where}.options: {name} cannot be set here.",
                    fix="Use the source's own settings.",
                    setting=f"{where}.options.{name}",
                )
        connection = cls(url, settings.get("user"), settings.get("password"), settings.get("driver"), options)
        require_references(connection._list_options(), where)
        return connection

    def __str__(self) -> str:
        return re.split("[?;]", self.url)[0]

    @property
    def dialect(self) -> Dialect:
        """The SQL of this kind of database."""
        return find_dialect(self.url)

    def _list_options(self) -> dict[str, str]:
        named = {"user": self.user, "password": self.password, "driver": self.driver or self.dialect.DRIVER}
        return {**self.options, **{name: text for name, text in named.items() if text is not None}}

    def build_options(self, *, fetch_rows: int = MAX_FETCH_ROWS, allow_row_security: bool = False) -> dict[str, str]:
        """Return the options of Spark's reader, with their secrets. The user's replace the defaults, in any case."""
        own = secrets.resolve_options(self._list_options(), str(self)).options
        statement = next((text for name, text in own.items() if name.lower() == "sessioninitstatement"), None)
        defaults = {**READ_OPTIONS, **self.dialect.build_options(own.get("driver"), fetch_rows)}
        session = self.dialect.build_session_options(statement, allow_row_security=allow_row_security)
        options = {name.lower(): (name, text) for layer in (defaults, own, session) for name, text in layer.items()}
        return dict(options.values())

    def with_setup(self, statement: str, **options: str) -> JdbcConnection:
        """Return a connection that runs a statement before each query, and has these options instead of the user's."""
        merged = {name.lower(): (name, text) for name, text in [*self.options.items(), *options.items()]}
        _, setup = merged.pop("sessioninitstatement", ("", ""))
        statements = "\n;".join(filter(None, (setup, statement)))
        return replace(self, options={**dict(merged.values()), "sessionInitStatement": statements})

    def read(
        self,
        spark: SparkSession,
        query: str,
        predicates: Sequence[str] = (),
        *,
        fetch_rows: int = MAX_FETCH_ROWS,
        allow_row_security: bool = False,
    ) -> DataFrame:
        """Return a query's rows, lazily. Each predicate is read by one task, on a connection of its own.

        A connection holds up to ``fetch_rows`` rows in memory. Without ``allow_row_security``, the query fails if a
        policy would hide rows.
        """
        options = self.build_options(fetch_rows=fetch_rows, allow_row_security=allow_row_security)
        self._hide_secrets(spark)

        def load() -> DataFrame:
            split: dict[str, Any] = {"predicates": list(predicates)} if predicates else {}
            rows = spark.read.jdbc(self.url, f"({query}) t", properties=options, **split)
            # Spark Connect does not connect until the schema is needed.
            rows.schema  # noqa: B018
            return rows

        with self.translate_errors():
            try:
                return load()
            except Exception as error:
                if not failures.MISSING_DRIVER.search(failures.describe_error(error)) or not self._add_driver(spark):
                    raise
            return load()

    def _list_references(self) -> dict[str, str]:
        return {name: text for name, text in self._list_options().items() if REFERENCE.fullmatch(text)}

    def _hide_secrets(self, spark: SparkSession) -> None:
        """Have a Spark Connect server leave the secret options out of its logs and its UI, which show each request."""
        names = "|".join(map(re.escape, sorted(self._list_references())))
        if names and is_connect_session(spark):
            redact_from_logs(spark, rf'key: "(?:{names})"\s+value: "(?:[^"\\]|\\.)*+"')

    def _add_driver(self, spark: SparkSession) -> bool:
        """Fetch the usual driver and add it to a session that lakelog or the user started. Return whether it did."""
        package = self.dialect.PACKAGE
        if package is None or self.driver not in (None, self.dialect.DRIVER):
            return False
        if has_launcher() or is_connect_session(spark):
            return False
        for jar in fetch_driver_jars(package, lambda line: print(line, file=sys.stderr)):  # noqa: T201
            add_jar(spark, jar)
        return True

    @contextlib.contextmanager
    def translate_errors(self) -> Iterator[None]:
        """Translate the errors of the driver, wherever in the block the rows are read, and redact the secrets."""
        try:
            yield
        except Exception as error:
            # An append may have translated the driver's error as one of its own tables.
            original = error.__cause__ if isinstance(error, LakelogError) else error
            translation = None if original is None else self._translate(failures.describe_error(original))
            if translation is None:
                raise
            raise translation from None

    def _translate(self, text: str) -> LakelogError | None:
        reasons = failures.DATABASE_ERROR.findall(text)
        if failures.MISSING_DRIVER.search(text) and (not reasons or "No suitable driver" in text):
            driver = self.driver or self.dialect.DRIVER
            package = self.dialect.PACKAGE or "GROUP:ARTIFACT:VERSION"
            return NotReady(
                f"{self}: Spark has no JDBC driver {driver or 'for this URL'}.",
                effect=NOTHING_WRITTEN,
                fix=f'Add its jar to the cluster, or set "spark.jars.packages" = "{package}" under'
                f" [session.config]{'' if driver else ', and name its class with the setting driver'}.",
            )
        if reasons:
            return failures.translate_reason(str(self), self._redact(reasons[-1]))
        if refusal := failures.PLATFORM_ERROR.search(text):
            return NotReady(
                f"{self}: the platform does not allow this JDBC read: {self._redact(refusal[0])}.",
                effect=NOTHING_WRITTEN,
                fix="On Databricks, run it on dedicated compute.",
            )
        return None

    def _redact(self, text: str) -> str:
        with contextlib.suppress(InvalidConfig):
            for secret in sorted(secrets.resolve_options(self._list_references(), "").secrets, key=len, reverse=True):
                text = text.replace(secret, "***")
        return text.strip().rstrip(".")
