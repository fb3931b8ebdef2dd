"""The one place that changes a Spark session's settings, and restores them.

That session is a clone from `own_session`, unless the platform allows none. Each override is a layer over the values
that the user has set, and the newest layer wins. Threads that share a session may add and remove layers in any order.
During an `operation`, each setting is read once, and only changes are sent.
What lakelog sets, and why, is in `operation_conf`.
"""

from __future__ import annotations

import contextlib
import logging
import math
import threading
from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING

from lakelog.errors import InvalidConfig
from lakelog.storage.location import is_connect_session
from lakelog.storage.offered_session import offer_session
from lakelog.storage.operation_conf import (
    COMMIT_SETTINGS,
    ENFORCE_RETENTION,
    ENRICH_ERRORS,
    FILES_PER_PARTITION,
    LASTING_SETTINGS,
    MAX_SNAPSHOT_PARTITIONS,
    RESULT_CONF,
    SKIPPING_CONF,
    SNAPSHOT_PARTITIONS,
    STATEMENT_SETTINGS,
    WRITER_CONF,
    WRITER_TUNING,
)
from lakelog.storage.session_state import Layer, SessionState, Values, get_state
from lakelog.storage.workarounds import conf_requests, timestamp_statistics

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


@contextlib.contextmanager
def operation(spark: SparkSession | None, *, keeps: Collection[str] = ()) -> Iterator[None]:
    """Apply lakelog's settings for one operation. Inside another operation, or without a session, do nothing.

    Args:
        keeps: The settings of `RESULT_CONF` to leave as the user has them.

    Raises:
        InvalidConfig: The session has a setting that would change results, and does not let lakelog override it.
    """
    if spark is None or any(layer.thread == threading.get_ident() for layer in list(get_state(spark).operations)):
        yield
        return
    state = get_state(spark)
    layer = Layer({})
    try:
        with state.lock:
            _begin_operation(spark, state, layer, keeps)
        with offer_session(spark):
            yield
    finally:
        with state.lock:
            state.operations = [other for other in state.operations if other is not layer]
            _remove(spark, state, layer)


def _begin_operation(spark: SparkSession, state: SessionState, layer: Layer, keeps: Collection[str]) -> None:
    if state.operations:
        # The session already shows the values of the other thread's operation, and not the user's.
        layer.values = state.operations[0].values
        position = state.layers.index(state.operations[0])
    else:
        # A lost connection may have kept the last operation from restoring the user's values.
        _send_changes(spark, state)
        state.current.clear()
        overridden = [*RESULT_CONF, *WRITER_CONF, *WRITER_TUNING, SNAPSHOT_PARTITIONS, *STATEMENT_SETTINGS]
        _load(spark, state, [*overridden, *timestamp_statistics.SETTINGS])
        unchosen = {name: value for name, value in WRITER_TUNING.items() if state.current[name] is None}
        harmless = {name: RESULT_CONF[name] for name in _list_harmful(state, keeps)}
        layer.values = {**unchosen, **WRITER_CONF, **harmless, **timestamp_statistics.build_conf(state.current)}
        if is_connect_session(spark):
            # The server analyzes a retained version again for each action. `tables.read` keeps the check for others.
            layer.values = {**layer.values, ENFORCE_RETENTION: "false"}
            if state.current[ENRICH_ERRORS] is not None:
                layer.values = {**layer.values, ENRICH_ERRORS: "true"}
        state.is_tuned = state.current[SNAPSHOT_PARTITIONS] is None
        position = len(state.layers)
    state.operations.append(layer)
    state.layers.insert(position, layer)
    _send_changes(spark, state)
    for name in state.platform.rejected.intersection(_list_harmful(state, keeps)):
        raise InvalidConfig(
            f"The Spark session has {name}={state.current[name]}, which would change lakelog's results, and it does not"
            " allow another value.",
            effect="Nothing was changed.",
            fix=f"Remove {name} from the configuration of the cluster or job.",
        )


def _list_harmful(state: SessionState, keeps: Collection[str]) -> list[str]:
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
        is_narrow: The values limit parallelism, so they do not apply inside `run_foreign_query`.
    """
    state = get_state(spark)
    layer = Layer(values, is_narrow)
    try:
        with state.lock:
            state.layers.append(layer)
            _send_changes(spark, state)
        yield
    finally:
        with state.lock:
            _remove(spark, state, layer)


def read(spark: SparkSession, name: str) -> str | None:
    """Return a setting, or None if it is unset or hidden. An operation does not notice what others change."""
    state = get_state(spark)
    with state.lock:
        if not state.operations:
            state.current.pop(name, None)
        _load(spark, state, [name])
        return state.current[name]


def read_users_values(spark: SparkSession, names: Collection[str]) -> Values:
    """Return the user's own value for those of the settings that lakelog is overriding. This sends no request."""
    original = get_state(spark).original
    return {name: original[name] for name in names if name in original}


def list_skipping_settings(spark: SparkSession) -> list[str]:
    """During an operation, list the settings under which the user's own queries skip unreadable files."""
    return list(read_users_values(spark, SKIPPING_CONF))


def expect_files(spark: SparkSession | None, files: int) -> None:
    """Give Delta enough tasks to replay the log of a table with this many files, now and in later operations."""
    if spark is not None:
        state = get_state(spark)
        with state.lock:
            if files > state.platform.files:
                state.platform.files = files
                _send_changes(spark, state)


def count_metadata_partitions(spark: SparkSession) -> int:
    """Return the number of tasks that suits the list of files of the largest table that the session has used."""
    return min(max(1, math.ceil(get_state(spark).platform.files / FILES_PER_PARTITION)), MAX_SNAPSHOT_PARTITIONS)


@contextlib.contextmanager
def run_foreign_query(spark: SparkSession) -> Iterator[None]:
    """Keep the session's own parallelism in a block that reads the user's tables, whose sizes are unknown."""
    state = get_state(spark)
    try:
        with state.lock:
            state.foreign_queries += 1
            _send_changes(spark, state)
        yield
    finally:
        with state.lock:
            state.foreign_queries -= 1
            _send_changes(spark, state)


def _load(spark: SparkSession, state: SessionState, names: Collection[str]) -> None:
    """Read those of the settings whose values are not known."""
    missing = [name for name in names if name not in state.current]
    asked = [name for name in missing if name not in state.platform.hidden]
    if state.inherited is None:
        found = conf_requests.read(spark, asked)
    else:
        found = {name: state.inherited.get(name) for name in asked}
    state.platform.hidden.update(name for name in asked if name not in found)
    state.current |= {name: found.get(name) for name in missing}


def _remove(spark: SparkSession, state: SessionState, ended: Layer) -> None:
    """Undo a layer, even if Ctrl-C interrupts that. If the session has ended, its statement has reported why."""
    state.layers = [layer for layer in state.layers if layer is not ended]
    try:
        _send_changes(spark, state)
    except Exception as error:
        logging.getLogger("lakelog").debug("could not restore the session's settings: %s", error)
    except BaseException:
        with contextlib.suppress(Exception):
            _send_changes(spark, state)
        raise


def _combine_layers(spark: SparkSession, state: SessionState) -> dict[str, str | None]:
    """Return the value that lakelog wants for each setting that it overrides."""
    wanted: dict[str, str | None] = {}
    if state.operations and state.is_tuned and not state.foreign_queries:
        wanted[SNAPSHOT_PARTITIONS] = str(count_metadata_partitions(spark))
    for layer in state.layers:
        if not (layer.is_narrow and state.foreign_queries):
            wanted |= layer.values
    if state.is_shared:
        # A commit needs these unset. They never get lakelog's own values, which another thread's commit could take.
        unset = {name: None for name in COMMIT_SETTINGS if name in wanted}
        return {name: value for name, value in wanted.items() if name not in LASTING_SETTINGS} | unset
    return wanted


def _send_changes(spark: SparkSession, state: SessionState) -> None:
    """Give the session the values of the layers, and the user's values for what no layer overrides any more."""
    wanted = _combine_layers(spark, state)
    added = [name for name in wanted if name not in state.original]
    if not state.operations:
        # The user may have changed them since they were read.
        state.current = {name: value for name, value in state.current.items() if name not in added}
    _load(spark, state, added)
    state.original |= {name: state.current[name] for name in added}
    changes = {
        name: value
        for name, value in (state.original | wanted).items()
        if name not in state.platform.rejected and (name not in state.current or state.current[name] != value)
    }
    # If the request fails or is interrupted, their values are unknown.
    state.current = {name: value for name, value in state.current.items() if name not in changes}
    for name in conf_requests.write(spark, changes):
        logging.getLogger("lakelog").debug("the session does not allow lakelog to set %s", name)
        state.platform.rejected.add(name)
        changes[name] = state.original[name]
    state.current |= changes
    state.original = {name: state.original[name] for name in wanted}
