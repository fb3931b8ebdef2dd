"""The one place that changes a Spark session's settings, and restores them.

Each override is a layer over the values that the user has set, and the newest layer wins. Threads that share a session
may add and remove layers in any order. During an `operation`, each setting is read once, and only changes are sent.
What lakelog sets, and why, is in `operation_conf`.
"""

from __future__ import annotations

import contextlib
import logging
import math
import threading
import weakref
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from lakelog.errors import InvalidConfig
from lakelog.storage import conf_requests
from lakelog.storage.offered_session import offer_session
from lakelog.storage.operation_conf import (
    FILES_PER_PARTITION,
    MAX_SNAPSHOT_PARTITIONS,
    RESULT_CONF,
    SKIPPING_CONF,
    SNAPSHOT_PARTITIONS,
    STATEMENT_SETTINGS,
    WRITER_CONF,
    WRITER_TUNING,
)

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

Values = Mapping[str, "str | None"]


@dataclass(eq=False)
class _Layer:
    """Settings that one block overrides. A value of None unsets one."""

    values: Values
    thread: int = field(default_factory=threading.get_ident)


@dataclass
class _SessionState:
    """What lakelog has read and changed in one session.

    Attributes:
        layers: The overrides in effect, oldest first.
        operations: The layers of the operations in progress, one for each thread.
        held: The layers that end with the last operation.
        original: The user's value of each setting that a layer overrides.
        current: The values that the session is known to have.
        hidden: The settings that the platform does not let a client read.
        rejected: The settings that the platform does not let a client change.
        files: The most files that a table of this session is expected to have.
        is_tuned: Whether lakelog, and not the user, chooses the snapshot partitions of the current operations.
        foreign_queries: How many `run_foreign_query` blocks are open.
    """

    lock: threading.RLock = field(default_factory=threading.RLock)
    layers: list[_Layer] = field(default_factory=list)
    operations: list[_Layer] = field(default_factory=list)
    held: list[_Layer] = field(default_factory=list)
    original: dict[str, str | None] = field(default_factory=dict)
    current: dict[str, str | None] = field(default_factory=dict)
    hidden: set[str] = field(default_factory=set)
    rejected: set[str] = field(default_factory=set)
    files: int = 0
    is_tuned: bool = False
    foreign_queries: int = 0

    def count_partitions(self) -> int:
        """Return the number of tasks that suits the list of a table's files."""
        return min(max(1, math.ceil(self.files / FILES_PER_PARTITION)), MAX_SNAPSHOT_PARTITIONS)

    def combine_layers(self) -> dict[str, str | None]:
        """Return the value that lakelog wants for each setting that it overrides."""
        wanted: dict[str, str | None] = {}
        if self.operations and self.is_tuned and not self.foreign_queries:
            wanted[SNAPSHOT_PARTITIONS] = str(self.count_partitions())
        for layer in self.layers:
            is_shared = any(other.thread != layer.thread for other in self.operations)
            if not (isinstance(layer, _NarrowLayer) and (is_shared or self.foreign_queries)):
                wanted |= layer.values
        return wanted


class _NarrowLayer(_Layer):
    """A layer that limits parallelism. It is suspended while the session may be running a larger query."""


_states: weakref.WeakKeyDictionary[SparkSession, _SessionState] = weakref.WeakKeyDictionary()
_states_lock = threading.Lock()


@contextlib.contextmanager
def operation(spark: SparkSession | None, *, keeps: Collection[str] = ()) -> Iterator[None]:
    """Apply lakelog's settings for one operation. Inside another operation, or without a session, do nothing.

    Args:
        keeps: The settings of `RESULT_CONF` to leave as the user has them.

    Raises:
        InvalidConfig: The session has a setting that would change results, and does not let lakelog override it.
    """
    if spark is None or any(layer.thread == threading.get_ident() for layer in list(_get_state(spark).operations)):
        yield
        return
    state = _get_state(spark)
    layer = _Layer({})
    try:
        with state.lock:
            _begin_operation(spark, state, layer, keeps)
        with offer_session(spark):
            yield
    finally:
        with state.lock:
            state.operations = [other for other in state.operations if other is not layer]
            ended = [layer]
            if not state.operations:
                ended += state.held
                state.held = []
            _remove(spark, state, ended)


def _begin_operation(spark: SparkSession, state: _SessionState, layer: _Layer, keeps: Collection[str]) -> None:
    if state.operations:
        # The session already shows the values of the other thread's operation, and not the user's.
        layer.values = state.operations[0].values
        position = state.layers.index(state.operations[0])
    else:
        # A lost connection may have kept the last operation from restoring the user's values.
        _send_changes(spark, state)
        state.current.clear()
        _load(spark, state, [*RESULT_CONF, *WRITER_CONF, *WRITER_TUNING, SNAPSHOT_PARTITIONS, *STATEMENT_SETTINGS])
        unchosen = {name: value for name, value in WRITER_TUNING.items() if state.current[name] is None}
        layer.values = {**unchosen, **WRITER_CONF, **{name: RESULT_CONF[name] for name in _list_harmful(state, keeps)}}
        state.is_tuned = state.current[SNAPSHOT_PARTITIONS] is None
        position = len(state.layers)
    state.operations.append(layer)
    state.layers.insert(position, layer)
    _send_changes(spark, state)
    for name in state.rejected.intersection(_list_harmful(state, keeps)):
        raise InvalidConfig(
            f"The Spark session has {name}={state.current[name]}, which would change lakelog's results, and it does not"
            " allow another value.",
            effect="Nothing was changed.",
            fix=f"Remove {name} from the configuration of the cluster or job.",
        )


def _list_harmful(state: _SessionState, keeps: Collection[str]) -> list[str]:
    """List the settings of `RESULT_CONF` that are set to another value."""
    found = {name: state.current.get(name) for name in RESULT_CONF if name not in keeps}
    return [
        name
        for name, value in found.items()
        if value is not None and value.strip().lower() != (RESULT_CONF[name] or "").lower()
    ]


@contextlib.contextmanager
def override_conf(spark: SparkSession, values: Values, *, is_narrow: bool = False) -> Iterator[None]:
    """Override settings in a block. None unsets one. Those that the platform rejects, as serverless does, are skipped.

    Args:
        is_narrow: The values limit parallelism, so they must not apply while another thread has an operation.
    """
    state = _get_state(spark)
    layer = _NarrowLayer(values) if is_narrow else _Layer(values)
    try:
        with state.lock:
            state.layers.append(layer)
            _send_changes(spark, state)
        yield
    finally:
        with state.lock:
            _remove(spark, state, [layer])


def hold(spark: SparkSession, values: Values) -> None:
    """Override settings until the operation ends. Outside of one, or after `keep_held`, they are never restored."""
    state = _get_state(spark)
    with state.lock:
        if all(layer.values != values for layer in state.held):
            state.held.append(_Layer(values))
            state.layers.append(state.held[-1])
            _send_changes(spark, state)
        if not state.operations:
            keep_held(spark)


def keep_held(spark: SparkSession) -> None:
    """Leave the settings of `hold` in the session, because a DataFrame that needs them outlives the operation."""
    state = _get_state(spark)
    with state.lock:
        held = state.held
        state.held = []
        for layer in held:
            state.original |= layer.values
        _remove(spark, state, held)


def read(spark: SparkSession, name: str) -> str | None:
    """Return a setting, or None if it is unset or hidden. An operation does not notice what others change."""
    state = _get_state(spark)
    with state.lock:
        if not state.operations:
            state.current.pop(name, None)
        _load(spark, state, [name])
        return state.current[name]


def list_skipping_settings(spark: SparkSession) -> list[str]:
    """List the settings under which the session skipped unreadable files when the last operation ended.

    This sends no request. Inside an operation, there are none.
    """
    current = _get_state(spark).current
    return [name for name in SKIPPING_CONF if (current.get(name) or "").strip().lower() == "true"]


def expect_files(spark: SparkSession | None, files: int) -> None:
    """Give Delta enough tasks to replay the log of a table with this many files, now and in later operations."""
    if spark is not None:
        state = _get_state(spark)
        with state.lock:
            if files > state.files:
                state.files = files
                _send_changes(spark, state)


def count_metadata_partitions(spark: SparkSession) -> int:
    """Return the number of tasks that suits the list of files of the largest table that the session has used."""
    return _get_state(spark).count_partitions()


@contextlib.contextmanager
def run_foreign_query(spark: SparkSession) -> Iterator[None]:
    """Keep the session's own parallelism in a block that reads the user's tables, whose sizes are unknown."""
    state = _get_state(spark)
    try:
        with state.lock:
            state.foreign_queries += 1
            _send_changes(spark, state)
        yield
    finally:
        with state.lock:
            state.foreign_queries -= 1
            _send_changes(spark, state)


def _get_state(spark: SparkSession) -> _SessionState:
    with _states_lock:
        if spark not in _states:
            _states[spark] = _SessionState()
        return _states[spark]


def _load(spark: SparkSession, state: _SessionState, names: Collection[str]) -> None:
    """Read those of the settings whose values are not known."""
    missing = [name for name in names if name not in state.current]
    asked = [name for name in missing if name not in state.hidden]
    found = conf_requests.read(spark, asked)
    state.hidden.update(name for name in asked if name not in found)
    state.current |= {name: found.get(name) for name in missing}


def _remove(spark: SparkSession, state: _SessionState, layers: Collection[_Layer]) -> None:
    """Undo layers, even if Ctrl-C interrupts that. If the session has ended, its statement has reported why."""
    state.layers = [layer for layer in state.layers if layer not in layers]
    try:
        _send_changes(spark, state)
    except Exception as error:
        logging.getLogger("lakelog").debug("could not restore the session's settings: %s", error)
    except BaseException:
        with contextlib.suppress(Exception):
            _send_changes(spark, state)
        raise


def _send_changes(spark: SparkSession, state: _SessionState) -> None:
    """Give the session the values of the layers, and the user's values for what no layer overrides any more."""
    wanted = state.combine_layers()
    added = [name for name in wanted if name not in state.original]
    if not state.operations:
        # The user may have changed them since they were read.
        state.current = {name: value for name, value in state.current.items() if name not in added}
    _load(spark, state, added)
    state.original |= {name: state.current[name] for name in added}
    changes = {
        name: value
        for name, value in (state.original | wanted).items()
        if name not in state.rejected and (name not in state.current or state.current[name] != value)
    }
    # If the request fails or is interrupted, their values are unknown.
    state.current = {name: value for name, value in state.current.items() if name not in changes}
    for name in conf_requests.write(spark, changes):
        logging.getLogger("lakelog").debug("the session does not allow lakelog to set %s", name)
        state.rejected.add(name)
        changes[name] = state.original[name]
    state.current |= changes
    state.original = {name: state.original[name] for name in wanted}
