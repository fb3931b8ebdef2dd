"""Keep the clones of a Spark Connect session for later operations, and tie them to that session.

Each new session compiles its code and starts its Python workers again, so a clone is reused until the user's session
changes. The server does not tell when a view, function, variable or table has, so we watch the user's requests.
A clone also lacks the client's tags and retry policies, and neither an interrupt nor ``stop`` reaches it.

Affects: PySpark 4.0 to 4.2. The client of 4.0 cannot clone a session, but can open a new one with the same settings.
"""

from __future__ import annotations

import atexit
import contextlib
import copy
import functools
import re
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.model.names import quote_identifier
from lakelog.model.waiting import run_in_background
from lakelog.storage.commits import LAST_COMMIT
from lakelog.storage.operation_conf import IDEMPOTENT_WRITE_SETTINGS
from lakelog.storage.session_state import get_state
from lakelog.storage.workarounds import conf_requests
from lakelog.storage.workarounds.frame_transfer import VIEW_PREFIX

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# The server ends idle sessions, so one that has waited this long is tried before it is used.
TRUST_SECONDS = 10.0
# The user's session is idle while its clone works, so it gets a request this often.
KEEP_ALIVE_SECONDS = 60.0
# These change with the user's commits, and mean nothing to an operation.
IGNORED_SETTINGS = (LAST_COMMIT, *IDEMPOTENT_WRITE_SETTINGS)
# SQL that may change a temporary view, function, variable or artifact, or a table whose list of files each session
# caches, such as a Parquet table. A false match only costs a new clone.
DEFINITION = re.compile(
    rb"(VIEW|FUNCTION|TEMPORARY|CACHE|DROP|ADD|IMMEDIATE|DECLARE|VAR|VARIABLE"
    rb"|ALTER|INSERT|LOAD|REFRESH|REPAIR|TRUNCATE)\s",
    re.IGNORECASE,
)
REFRESHING_CALLS = ("refresh_table", "refresh_by_path", "recover_partitions")
# What a clone's client takes from the user's: the connection, tags, policies and what it has learned of the server.
SHARED_MEMBERS = (
    "_internal_stub",
    "thread_local",
    "global_user_context_extensions",
    "_retry_policies",
    "_progress_handlers",
    "_session_hooks",
    "_plan_compression_threshold",
    "_plan_compression_algorithm",
)


class _Fingerprint(NamedTuple):
    definitions: int
    catalog: str
    schema: str


@dataclass(eq=False)
class _Clone:
    session: Any
    fingerprint: _Fingerprint
    # None while an operation uses it.
    idle_since: float | None = None


class ClonePool:
    """The clones of one session: at most as many as operations have run at a time."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._clones: list[_Clone] = []
        self._definitions = 0
        self._is_attached = False

    @contextlib.contextmanager
    def borrow(self, user: SparkSession, *, can_clone: bool = True) -> Iterator[SparkSession]:
        """Lend a clone that matches the session. Cost: two requests, or three for a first clone.

        Without ``can_clone``, it is a new session that has only the settings and the current schema.
        """
        if can_clone and not hasattr(user, "cloneSession"):
            raise NotImplementedError("This client cannot clone a session.")
        definitions = self._definitions
        fingerprint = _Fingerprint(definitions, *_read_namespace(user))
        clone = self._take_idle(user, fingerprint) or self._create(user, fingerprint, can_clone=can_clone)
        is_interrupted = False
        try:
            with run_in_background(functools.partial(_keep_alive, user)):
                yield clone.session
        except BaseException as error:
            is_interrupted = not isinstance(error, Exception)
            raise
        finally:
            # A release also ends the query that an interrupt has left running.
            if is_interrupted or get_state(clone.session).original:
                self._release(clone)
            else:
                clone.idle_since = time.monotonic()

    def _take_idle(self, user: SparkSession, fingerprint: _Fingerprint) -> _Clone | None:
        if not self._clones:
            return None
        settings = user.conf.getAll
        with self._lock:
            for clone in list(self._clones):
                if clone.idle_since is None:
                    continue
                is_recent = time.monotonic() - clone.idle_since < TRUST_SECONDS
                inherited = get_state(clone.session).inherited or {}
                has_same_settings = all(name in IGNORED_SETTINGS for name, _ in settings.items() ^ inherited.items())
                if clone.fingerprint == fingerprint and has_same_settings and (is_recent or _is_alive(clone.session)):
                    clone.idle_since = None
                    return clone
                self._release(clone)
        return None

    def _create(self, user: Any, fingerprint: _Fingerprint, *, can_clone: bool) -> _Clone:
        clone = _Clone(user.cloneSession() if can_clone else _open_session(user), fingerprint)
        session = clone.session
        with self._lock:
            self._clones.append(clone)
            if not self._is_attached:
                self._is_attached = True
                self._attach(user.client)
        try:
            _adopt(session.client, user.client)
            vars(session)["version"] = user.version
            if not can_clone:
                _copy_settings(user, session)
            settings = session.conf.getAll
            get_state(session).inherited = settings
            # Spark's copy is in the default catalog, where the same names mean other tables.
            if not can_clone or fingerprint.catalog != "spark_catalog" or "spark.sql.defaultCatalog" in settings:
                session.sql(f"USE {quote_identifier(fingerprint.catalog)}.{fingerprint.schema}".removesuffix("."))
        except BaseException:
            self._release(clone)
            raise
        return clone

    def _release(self, clone: _Clone) -> None:
        with contextlib.suppress(ValueError):
            self._clones.remove(clone)
        # `stop` would also end a local server that the user's session still needs.
        with contextlib.suppress(Exception), contextlib.closing(clone.session.client) as client:
            client.set_retry_policies([])
            client.release_session()

    def _release_all(self) -> None:
        for clone in list(self._clones):
            self._release(clone)

    def _attach(self, client: Any) -> None:
        """Wrap the methods of the user's client that concern its clones."""
        self._watch(client, "execute_command", _is_definition)
        self._watch(client, "to_table", _changes_catalog)
        # This one registers functions and data sources.
        self._watch(client, "_execute", lambda request: True)
        self._watch(client, "add_artifacts", lambda path: True)
        for name in ("interrupt_all", "interrupt_tag", "interrupt_operation"):
            setattr(client, name, functools.partial(self._interrupt, name, getattr(client, name)))
        release_session = client.release_session

        def release_with_clones() -> None:
            atexit.unregister(self._release_all)
            self._release_all()
            release_session()

        client.release_session = release_with_clones
        atexit.register(self._release_all)

    def _watch(self, client: Any, name: str, is_change: Callable[[Any], bool]) -> None:
        send = getattr(client, name)

        def send_and_count(*arguments: Any, **options: Any) -> Any:
            try:
                return send(*arguments, **options)
            finally:
                if not arguments or is_change(arguments[0]):
                    self._definitions += 1

        setattr(client, name, send_and_count)

    def _interrupt(self, name: str, interrupt: Callable[..., Any], *arguments: Any, **options: Any) -> list[str]:
        interrupted = list(interrupt(*arguments, **options))
        for clone in list(self._clones):
            if clone.idle_since is None:
                # The clone may have been released meanwhile.
                with contextlib.suppress(Exception):
                    interrupted += getattr(clone.session.client, name)(*arguments, **options)
        return interrupted


def _open_session(user: Any) -> Any:
    connection = copy.copy(user.client._builder)
    connection._params = {name: value for name, value in connection._params.items() if name != "session_id"}
    session = type(user)(connection, userId=user.client._user_id)
    if session.session_id == user.session_id:
        raise NotImplementedError("This connection is tied to one session.")
    return session


def _copy_settings(source: SparkSession, target: SparkSession) -> None:
    wanted = source.conf.getAll
    differing = {name for name, _ in wanted.items() ^ target.conf.getAll.items()}.difference(IGNORED_SETTINGS)
    if rejected := conf_requests.write(target, {name: wanted.get(name) for name in differing}):
        raise NotImplementedError(f"A new session does not accept {', '.join(rejected)}.")


def _adopt(client: Any, original: Any) -> None:
    vars(client).update({name: vars(original)[name] for name in SHARED_MEMBERS if name in vars(original)})
    # At exit, this would retry a stopped server for ten minutes.
    for name in ("_cleanup_ml_cache", "_on_exit"):
        if hasattr(client, name):
            atexit.unregister(getattr(client, name))

    def close_channel() -> None:
        # PySpark's own `close` also shuts down a thread pool that all clients share.
        if not client.is_closed:
            client._closed = True
            client._channel.close()

    client.close = close_channel


def _read_namespace(session: Any) -> tuple[str, str]:
    """Read the current catalog and schema with one request and no job. ``sql`` would take two."""
    from pyspark.sql.connect import dataframe, plan

    query = plan.SQL("SELECT current_catalog(), current_schema() FROM VALUES (1)")
    catalog, schema = dataframe.DataFrame(query, session).collect()[0]
    return catalog, schema


def _is_alive(session: SparkSession) -> bool:
    try:
        session.conf.get("spark.sql.session.timeZone")
    except Exception:
        return False
    return True


def _keep_alive(session: SparkSession, ended: threading.Event) -> None:
    while not ended.wait(KEEP_ALIVE_SECONDS):
        _is_alive(session)


def _is_definition(command: Any) -> bool:
    if command.write_operation.HasField("table") or command.HasField("write_operation_v2"):
        return True
    if command.HasField("create_dataframe_view"):
        return not command.create_dataframe_view.name.startswith(VIEW_PREFIX)
    return bool(DEFINITION.search(command.sql_command.SerializeToString()))


def _changes_catalog(plan: Any) -> bool:
    if plan.root.catalog.WhichOneof("cat_type") in REFRESHING_CALLS:
        return True
    name = plan.root.catalog.drop_temp_view.view_name
    return bool(name) and not name.startswith(VIEW_PREFIX)
