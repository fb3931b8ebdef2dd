"""Run operations in a clone of the user's session, so that the user's queries never see lakelog's settings.

Lakes and topics store the user's session, and pass it through `resolve` on each use. Inside a *scope*, that gives a
clone which belongs to the thread until the scope ends. The next scope sees what the user has changed in between.

Each public method, each run or cycle, and each thread of a run opens a scope. ``log.spark``, ``topic.spark`` and
``lake.spark`` then give the clone, so do not keep them beyond it. A classic clone is new each time. A Spark Connect
clone is reused until the user's session changes.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import weakref
from collections.abc import Callable, Collection, Iterator
from typing import TYPE_CHECKING, NamedTuple

from lakelog.model.names import quote_identifier
from lakelog.storage import session_conf
from lakelog.storage.location import is_connect_session
from lakelog.storage.operation_conf import COMMIT_SETTINGS, ENFORCE_RETENTION
from lakelog.storage.session_state import get_state, get_user_session
from lakelog.storage.workarounds import classic_clone, conf_requests
from lakelog.storage.workarounds.call_sites import skip_call_sites
from lakelog.storage.workarounds.conf_requests import is_connection_error
from lakelog.storage.workarounds.connect_clone import ClonePool
from lakelog.storage.workarounds.error_causes import show_causes
from lakelog.storage.workarounds.frame_transfer import VIEW_PREFIX, keep_versions, move_frame, move_result

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


class _Scope(NamedTuple):
    clones: dict[SparkSession, SparkSession]
    cleanup: contextlib.ExitStack


class _Thread(threading.local):
    # Not a context variable, because a thread that copies the context must not share the clones.
    scope: _Scope | None = None


_thread = _Thread()


@contextlib.contextmanager
def open_scope() -> Iterator[None]:
    """Make `resolve` return clones in this thread, each made on first use. Inside another scope, do nothing."""
    with contextlib.ExitStack() as cleanup, _use_scope(_thread.scope or _Scope({}, cleanup)):
        yield


@contextlib.contextmanager
def leave_scope() -> Iterator[None]:
    """Run the user's own code, such as a callback, with the user's session."""
    with _use_scope(None):
        yield


@contextlib.contextmanager
def _use_scope(scope: _Scope | None) -> Iterator[None]:
    before = _thread.scope
    try:
        _thread.scope = scope
        yield
    finally:
        _thread.scope = before


def is_in_scope() -> bool:
    """Return whether this thread is inside an operation or a run."""
    return _thread.scope is not None


def resolve(spark: SparkSession) -> SparkSession:
    """Return this thread's clone of a session. Outside of a scope, or if there can be none, return the user's."""
    user = get_user_session(spark)
    scope = _thread.scope
    if scope is None:
        return user
    if user not in scope.clones:
        skip_call_sites(when=is_in_scope)
        scope.clones[user] = _borrow(user, scope.cleanup)
        if is_connect_session(user):
            show_causes(scope.clones[user], when=is_in_scope)
    return scope.clones[user]


@contextlib.contextmanager
def run_operation(spark: SparkSession | None, *, keeps: Collection[str] = ()) -> Iterator[None]:
    """Open a scope, and apply `session_conf.operation` to its clone of a session."""
    with open_scope(), session_conf.operation(spark and resolve(spark), keeps=keeps):
        yield


def hand_over(frame: DataFrame) -> DataFrame:
    """Return a clone's DataFrame as one of the user's session. Call this before the operation ends."""
    user = get_user_session(frame.sparkSession)
    if (
        frame.sparkSession is user
        and is_connect_session(user)
        and session_conf.read(user, ENFORCE_RETENTION) == "false"
    ):
        # There is no clone, and the check returns when the operation ends.
        return keep_versions(frame)
    return move_result(frame, user)


@contextlib.contextmanager
def isolate(spark: SparkSession) -> Iterator[SparkSession]:
    """Yield a session in which `LASTING_SETTINGS` may change, if there can be one. It may lack temporary views."""
    with contextlib.ExitStack() as cleanup:
        needs_another = get_state(spark).is_shared and is_connect_session(spark)
        yield (_try_new_session(spark, cleanup) if needs_another else None) or spark


def capture_job_labels(spark: SparkSession) -> Callable[[], None]:
    """Return a function that gives another thread the job group and tags by which the user cancels this one's jobs."""
    user = get_user_session(spark)
    if not is_connect_session(user):
        return classic_clone.capture_job_labels(user)
    tags = set(user.getTags())

    def add_tags() -> None:
        for tag in tags:
            user.addTag(tag)

    return add_tags


def _borrow(user: SparkSession, cleanup: contextlib.ExitStack) -> SparkSession:
    state = get_state(user)
    clone = _try_clone(user, cleanup) or _try_substitute(user, cleanup)
    if clone is None:
        state.is_shared = True
        return user
    get_state(clone).origin = weakref.ref(user)
    get_state(clone).platform = state.platform
    return clone


def _try_clone(user: SparkSession, cleanup: contextlib.ExitStack) -> SparkSession | None:
    platform = get_state(user).platform
    if not platform.can_clone:
        return None
    try:
        return _clone(user, cleanup)
    except Exception as error:
        logging.getLogger("lakelog").debug("could not clone the session: %s", error)
        # A classic session costs nothing to ask again, and a lost connection is no refusal.
        platform.can_clone = not is_connect_session(user) or is_connection_error(error)
        return None


def _clone(user: SparkSession, cleanup: contextlib.ExitStack) -> SparkSession:
    if is_connect_session(user):
        return cleanup.enter_context(_get_pool(user).borrow(user))
    return classic_clone.clone_session(user)


def _try_substitute(user: SparkSession, cleanup: contextlib.ExitStack) -> SparkSession | None:
    """Return a new session if commits in the user's would have to unset its settings, and the user's SQL runs there."""
    platform = get_state(user).platform
    if platform.can_clone or not is_connect_session(user):
        return None
    settings = conf_requests.read(user, [name for name in COMMIT_SETTINGS if name not in platform.hidden])
    session = _try_new_session(user, cleanup) if any(settings.values()) else None
    if session is None:
        return None
    # The pool replaces the session when the user defines a view or a function.
    state = get_state(session)
    if state.can_substitute is None:
        state.can_substitute = _copy_temporary_objects(user, session)
    return session if state.can_substitute else None


def _copy_temporary_objects(user: SparkSession, session: SparkSession) -> bool:
    """Give a new session the user's temporary views. Return False if it lacks a view, or a temporary function."""
    from pyspark.errors import PySparkException

    try:
        # Spark has no way to copy a function.
        if set(user.sql("SHOW USER FUNCTIONS").collect()) - set(session.sql("SHOW USER FUNCTIONS").collect()):
            return False
        for view in user.sql("SHOW VIEWS").collect():
            if view["isTemporary"] and not view["viewName"].startswith(VIEW_PREFIX):
                name = quote_identifier(view["viewName"])
                move_frame(user.table(name), session).createOrReplaceTempView(name)
    except PySparkException as error:
        logging.getLogger("lakelog").debug("could not copy the session's temporary views: %s", error)
        return False
    return True


def _try_new_session(user: SparkSession, cleanup: contextlib.ExitStack) -> SparkSession | None:
    try:
        return cleanup.enter_context(_get_pool(user).borrow(user, can_clone=False))
    except Exception as error:
        logging.getLogger("lakelog").debug("could not open another session: %s", error)
    return None


def _get_pool(user: SparkSession) -> ClonePool:
    state = get_state(user)
    with state.lock:
        pool: ClonePool = state.pool or ClonePool()
        state.pool = pool
    return pool
