"""Fetch writer schemas from a Confluent-compatible Schema Registry. Only the driver contacts the registry."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, Conflict, InvalidConfig, LakelogError, NotReady
from lakelog.ingest.messages.credentials import REFERENCE, require_references, resolve_references
from lakelog.model.config import did_you_mean

PREFIX = "schema.registry."
URL = f"{PREFIX}url"
# After the prefix, options other than `RULES` are named as in Confluent's Python client.
INTEGER_OPTIONS = (f"{PREFIX}timeout", f"{PREFIX}max.retries")
RULES = f"{PREFIX}rules"
OPTIONS = (
    URL,
    RULES,
    f"{PREFIX}basic.auth.user.info",
    f"{PREFIX}bearer.auth.credentials.source",
    f"{PREFIX}bearer.auth.token",
    f"{PREFIX}bearer.auth.client.id",
    f"{PREFIX}bearer.auth.client.secret",
    f"{PREFIX}bearer.auth.scope",
    f"{PREFIX}bearer.auth.issuer.endpoint.url",
    f"{PREFIX}bearer.auth.logical.cluster",
    f"{PREFIX}bearer.auth.identity.pool.id",
    f"{PREFIX}ssl.ca.location",
    f"{PREFIX}ssl.certificate.location",
    f"{PREFIX}ssl.key.location",
    f"{PREFIX}ssl.key.password",
    *INTEGER_OPTIONS,
)
DEFAULT_TIMEOUT_SECONDS = 30
# The registry's error codes.
SUBJECT_NOT_FOUND = 40401
VERSION_NOT_FOUND = 40402
SCHEMA_NOT_FOUND = 40403
# The errors of an OAuth server that a retry can resolve.
TRANSIENT_OAUTH_ERRORS = ("server_error", "temporarily_unavailable", "slow_down")
CONTEXT = re.compile(r":\.[^:]*:")


@dataclass(frozen=True)
class RegisteredSchema:
    """A schema's type (AVRO, JSON or PROTOBUF) and its text, preceded by the texts of the schemas it refers to.

    ``problem`` says why no message can be read with it. ``rules`` names the rules by which a reader has to transform
    its messages, such as field encryption. ``imports`` are the names under which it refers to the other schemas.
    """

    schema_type: str
    texts: tuple[str, ...]
    problem: str | None = None
    rules: tuple[str, ...] = ()
    imports: tuple[str, ...] = ()


def validate_options(options: Mapping[str, str], where: str) -> None:
    """Check ``schema.registry.*`` options without resolving references or contacting the registry.

    Raises:
        InvalidConfig: An option is unknown or malformed, a secret is written inline, or the URL is missing.
    """

    def reject(name: str, problem: str) -> InvalidConfig:
        return InvalidConfig(f"{where}: {problem}", setting=f"{where}.{name}")

    for name, text in options.items():
        if name not in OPTIONS:
            hint = did_you_mean(name, OPTIONS) or f" Options: {', '.join(OPTIONS)}."
            raise reject(name, f"unknown option {name}.{hint}")
        if name in INTEGER_OPTIONS and not text.isdecimal():
            raise reject(name, f"{name} must be a non-negative integer, got {text!r}.")
        if name == RULES and text not in ("fail", "ignore"):
            raise reject(name, f"{name} must be fail or ignore, got {text!r}.")
    require_references(options, where)
    if URL not in options:
        raise reject(URL, f"{next(iter(options))} requires {URL}.")
    url = options[URL]
    if REFERENCE.fullmatch(url):
        return
    if "@" in url:
        fix = f'Put USER:PASSWORD in an environment variable and set {PREFIX}basic.auth.user.info to "env:NAME".'
        raise reject(URL, f"{URL} must not contain credentials. {fix}")
    if not re.match(r"https?://[^/\s]", url):
        raise reject(URL, f"{URL} must be an http:// or https:// URL, got {url!r}.")


class SchemaRegistry:
    """A registry and the schemas fetched from it so far.

    Raises:
        InvalidConfig: A reference cannot be resolved.
    """

    def __init__(self, options: Mapping[str, str], where: str) -> None:
        secrets = resolve_references(options, where)
        # As configured, so a URL that is given by reference stays out of messages.
        self.url = options[URL]
        self._where = where
        self._secrets = [part for secret in secrets.values() for part in (secret, secret.partition(":")[2]) if part]
        self._config: dict[str, Any] = {"timeout": DEFAULT_TIMEOUT_SECONDS}
        for name, text in {**options, **secrets}.items():
            self._config[name.removeprefix(PREFIX)] = int(text) if name in INTEGER_OPTIONS else text
        self._ignores_rules = self._config.pop("rules", "fail") == "ignore"
        self._schemas: dict[tuple[str, str | None], RegisteredSchema] = {}
        self._latest: dict[str, RegisteredSchema | None] = {}

    def fetch(self, uses: Iterable[tuple[str, str | None]], *, serialized: bool = False) -> dict[str, RegisteredSchema]:
        """Return schemas by decimal id or GUID. Ids that the registry does not know are left out.

        ``uses`` pairs each id with the subject of its messages, if that is known. Ids repeat across the contexts of a
        registry, and the subject selects the context. ``serialized`` asks for Protobuf schemas as descriptors.

        Raises:
            Conflict: The registry is unavailable (NETWORK_EXCEPTION).
            InvalidConfig: The options are wrong, the registry denies access, a schema has rules that are not ignored,
                or an id names different schemas.
            NotReady: The client library is not installed.
        """
        wanted = sorted(set(uses), key=str)
        if missing := [use for use in wanted if use not in self._schemas]:
            with self._connect() as client:
                for use in missing:
                    if schema := _fetch_schema(client, *use, "serialized" if serialized else None):
                        self._schemas[use] = schema
        found = {use: self._schemas[use] for use in wanted if use in self._schemas}
        schemas: dict[str, RegisteredSchema] = {}
        for (schema_id, _), schema in found.items():
            if schema.rules and not self._ignores_rules:
                raise InvalidConfig(
                    f"{self._where}: schema {schema_id} has rules that transform its messages when they are read"
                    f" ({', '.join(schema.rules)}), and lakelog does not run them.",
                    effect=NOTHING_WRITTEN,
                    fix=f"To store the values as they were sent, encrypted ones as ciphertext, set {RULES} to ignore.",
                    setting=f"{self._where}.{RULES}",
                )
            if schemas.setdefault(schema_id, schema) != schema:
                subjects = ", ".join(str(subject) for other, subject in found if other == schema_id)
                raise InvalidConfig(
                    f"{self._where}: the id {schema_id} names different schemas for the subjects {subjects}.",
                    effect=NOTHING_WRITTEN,
                    fix="Read each of these Kafka topics with its own source.",
                    setting=self._where,
                )
        # A missing reference may be registered before the next batch.
        self._schemas = {use: schema for use, schema in self._schemas.items() if schema.problem is None}
        return schemas

    def fetch_latest(self, subject: str) -> RegisteredSchema | None:
        """Return the latest schema of a subject, or None if the registry lacks or hides the subject.

        Raises:
            LakelogError: See `fetch`.
        """
        if subject not in self._latest:
            with self._connect() as client:
                schema_id = _find_latest_id(client, subject)
                self._latest[subject] = None if schema_id is None else _fetch_schema(client, schema_id, subject, None)
        return self._latest[subject]

    @contextlib.contextmanager
    def _connect(self) -> Iterator[Any]:
        """Open a client and translate its errors. Their causes are dropped because they may contain credentials."""
        try:
            from confluent_kafka.schema_registry import SchemaRegistryClient
        except ImportError as error:
            raise NotReady(
                f"{URL} requires confluent-kafka[schemaregistry], which is not installed. Run"
                " `pip install '.[avro]'` in a lakelog checkout."
            ) from error
        try:
            client = SchemaRegistryClient(self._config)
        except (ValueError, TypeError, OSError) as error:
            raise InvalidConfig(
                f"{self._where}: the Schema Registry client rejected its options: {self._redact(error)}.",
                effect=NOTHING_WRITTEN,
                fix=f"Correct the {PREFIX}* options.",
                setting=self._where,
            ) from None
        try:
            with client:
                yield client
        except Exception as error:
            raise self._translate_error(error) from None

    def _translate_error(self, error: Exception) -> LakelogError:
        status = getattr(error, "http_status_code", None)
        registry = f"{self._where}: the Schema Registry at {self.url}"
        if "CERTIFICATE_VERIFY_FAILED" in str(error):
            problem = f"has an untrusted certificate: {self._redact(error)}"
            fix = f"Set {PREFIX}ssl.ca.location to the certificate of its authority."
        elif _is_transient(error):
            return Conflict(
                f"{registry} is unavailable: {self._redact(error)}.",
                effect=NOTHING_WRITTEN,
                fix=f"Check {URL}, or retry later.",
                name="NETWORK_EXCEPTION",
            )
        elif status in (401, 403):
            problem = f"denied access (HTTP {status})"
            fix = f"Check {PREFIX}basic.auth.user.info or the {PREFIX}bearer.auth.* options."
        elif type(error).__name__ == "OAuthTokenError":
            problem = f"needs a token, which its issuer did not grant: {self._redact(error.__context__ or error)}"
            fix = f"Check the {PREFIX}bearer.auth.* options."
        else:
            problem = f"did not return a schema: {self._redact(error)}"
            fix = f"Set {URL} to the base URL of a Confluent-compatible API."
        return InvalidConfig(f"{registry} {problem}.", effect=NOTHING_WRITTEN, fix=fix, setting=self._where)

    def _redact(self, error: BaseException) -> str:
        text = str(error) or type(error).__name__
        for secret in sorted(self._secrets, key=len, reverse=True):
            text = text.replace(secret, "***")
        return " ".join(text.split())[:200].rstrip(".")


def _is_transient(error: BaseException) -> bool:
    """Return whether the network or a server failed."""
    # By name, because the client's HTTP library depends on its version.
    kinds = {kind.__name__ for kind in type(error).__mro__}
    if "OAuthTokenError" in kinds and error.__context__ is not None:
        return _is_transient(error.__context__)
    status = getattr(error, "http_status_code", None) or getattr(getattr(error, "response", None), "status_code", None)
    if status:
        return bool(status >= 500 or status in (408, 429))
    is_network = not kinds.isdisjoint(("TransportError", "OSError")) and "UnsupportedProtocol" not in kinds
    return is_network or getattr(error, "error", None) in TRANSIENT_OAUTH_ERRORS


def _fetch_schema(client: Any, schema_id: str, subject: str | None, form: str | None) -> RegisteredSchema | None:
    """Fetch a schema with its references, or return None if the registry has no such id."""
    if schema_id.isdecimal():
        schema = _find_by_id(client, int(schema_id), subject, form)
    else:
        schema = _find_by_guid(client, schema_id, form)
    if schema is None:
        return None
    if not schema.schema_str:
        raise ValueError("the response has no schema field")
    schema_type = schema.schema_type or "AVRO"
    references: list[tuple[str, str]] = []
    if schema_type != "JSON" and schema.references:
        context = _find_context(client, int(schema_id), subject) if subject and schema_id.isdecimal() else ""
        try:
            paths: set[str] | None = set() if schema_type == "PROTOBUF" else None
            references = list(_fetch_references(client, schema, context, set(), form, paths))
        except MissingReference as error:
            return RegisteredSchema(schema_type, (), problem=str(error))
    return RegisteredSchema(
        schema_type,
        texts=(*(text for _, text in references), schema.schema_str),
        rules=_list_read_rules(schema.rule_set),
        imports=tuple(name for name, _ in references),
    )


def _find_latest_id(client: Any, subject: str) -> str | None:
    from confluent_kafka.schema_registry.error import SchemaRegistryError

    try:
        return str(client.get_latest_version(subject).schema_id)
    except SchemaRegistryError as error:
        if error.http_status_code in (403, 404):
            return None
        raise


def _find_by_id(client: Any, schema_id: int, subject: str | None, form: str | None = None) -> Any:
    from confluent_kafka.schema_registry.error import SchemaRegistryError

    try:
        return client.get_schema(schema_id, subject, fmt=form)
    except SchemaRegistryError as error:
        # The subject is a guess: a producer can name its subjects after its records.
        if subject is not None and error.http_status_code in (403, 404):
            return _find_by_id(client, schema_id, None, form)
        # Any other 404 suggests a wrong URL, which must not turn every message into an invalid record.
        if error.error_code == SCHEMA_NOT_FOUND:
            return None
        raise


def _find_by_guid(client: Any, guid: str, form: str | None) -> Any:
    from confluent_kafka.schema_registry.error import SchemaRegistryError

    try:
        return client.get_schema_by_guid(guid, fmt=form)
    except SchemaRegistryError as error:
        if error.http_status_code != 404:
            raise
    # A registry without GUIDs answers as a wrong URL does. Only the wrong URL also fails for an id.
    _find_by_id(client, 1, None)
    return None


def _find_context(client: Any, schema_id: int, subject: str) -> str:
    """Return the prefix of the context that has a schema under a subject. It is empty for the default context."""
    from confluent_kafka.schema_registry.error import SchemaRegistryError

    try:
        subjects = [version.subject for version in client.get_schema_versions(schema_id, subject)]
    except SchemaRegistryError as error:
        if _is_transient(error):
            raise
        return ""
    contexts = [match[0] for name in subjects if (match := CONTEXT.match(name)) and name[match.end() :] == subject]
    return contexts[0] if contexts and subject not in subjects else ""


class MissingReference(Exception):
    """A schema refers to one that the registry does not have."""


def _fetch_references(
    client: Any, schema: Any, context: str, seen: set[tuple[str, int]], form: str | None, paths: set[str] | None
) -> Iterator[tuple[str, str]]:
    """Yield the name and text of the schemas that a schema refers to, each once and after its own references.

    A Protobuf schema can have only one version of each file, so ``paths`` collects those that were chosen. The version
    that a schema imports itself counts, not the one that its imports were registered with. Otherwise the first does.
    """
    from confluent_kafka.schema_registry.error import SchemaRegistryError

    references = [reference for reference in schema.references or () if reference.name not in (paths or ())]
    if paths is not None:
        paths.update(reference.name for reference in references)
    for reference in references:
        qualified = CONTEXT.match(reference.subject)
        subject = reference.subject if qualified else context + reference.subject
        if (subject, reference.version) in seen:
            continue
        seen.add((subject, reference.version))
        try:
            referenced = client.get_version(subject, reference.version, deleted=True, fmt=form).schema
        except SchemaRegistryError as error:
            if error.error_code not in (SUBJECT_NOT_FOUND, VERSION_NOT_FOUND, SCHEMA_NOT_FOUND):
                raise
            raise MissingReference(
                f"it refers to version {reference.version} of the subject {subject}, which the registry does not have"
            ) from None
        yield from _fetch_references(client, referenced, qualified[0] if qualified else context, seen, form, paths)
        yield reference.name, referenced.schema_str


def _list_read_rules(rule_set: Any) -> tuple[str, ...]:
    """Name the rules that change a message when it is read. Migration rules apply only with a reader's own schema."""
    rules = [*(rule_set.domain_rules or ()), *(rule_set.encoding_rules or ())] if rule_set else []
    return tuple(
        f"{rule.name}: {rule.type}"
        for rule in rules
        if str(rule.kind) == "TRANSFORM" and str(rule.mode) in ("READ", "WRITEREAD") and not rule.disabled
    )
