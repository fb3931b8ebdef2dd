"""Everything that lakelog remembers about a Spark session. It lasts as long as the session's Python object."""

from __future__ import annotations

import threading
import weakref
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


Values = Mapping[str, "str | None"]


@dataclass(eq=False)
class Layer:
    """Settings that one block overrides. A value of None unsets one.

    Attributes:
        is_narrow: The values limit parallelism, so they are suspended while the user's tables are read.
    """

    values: Values
    is_narrow: bool = False
    thread: int = field(default_factory=threading.get_ident)


@dataclass
class Platform:
    """What is known to hold for a session and all of its clones.

    Attributes:
        hidden: The settings that a client may not read.
        rejected: The settings that a client may not change.
        can_clone: False once the platform has refused a clone.
        files: The most files that a table is expected to have.
        default_filesystem: The URI prefix of the default file system, once it is known.
        store_settings: The settings for object stores, once they are known.
    """

    hidden: set[str] = field(default_factory=set)
    rejected: set[str] = field(default_factory=set)
    can_clone: bool = True
    files: int = 0
    default_filesystem: str | None = None
    store_settings: Mapping[str, str] | None = None


@dataclass
class SessionState:
    """What lakelog has read and changed in one session.

    Attributes:
        origin: For a clone, the user's session.
        pool: For a user's Spark Connect session, its `ClonePool`.
        is_shared: Whether operations have had to run in this session of the user's, for lack of a clone.
        has_warned: Whether the user has been told that commits in this shared session unset its commit settings.
        can_substitute: For a new session in place of a clone, whether it has the user's views and functions, if known.
        write_lock: Serializes commits, whose metadata and writer options are session-wide settings.
        layers: The overrides in effect, oldest first.
        operations: The layers of the operations in progress, one for each thread.
        original: The user's value of each setting that a layer overrides.
        current: The values that the session is known to have.
        inherited: All the settings that a clone started with, if they are known.
        is_tuned: Whether lakelog, and not the user, chooses the snapshot partitions of the current operations.
        foreign_queries: How many `session_conf.run_foreign_query` blocks are open.
    """

    platform: Platform = field(default_factory=Platform)
    origin: weakref.ref[SparkSession] | None = None
    pool: Any = None
    is_shared: bool = False
    has_warned: bool = False
    can_substitute: bool | None = None
    lock: threading.RLock = field(default_factory=threading.RLock)
    write_lock: threading.RLock = field(default_factory=threading.RLock)
    layers: list[Layer] = field(default_factory=list)
    operations: list[Layer] = field(default_factory=list)
    original: dict[str, str | None] = field(default_factory=dict)
    current: dict[str, str | None] = field(default_factory=dict)
    inherited: Values | None = None
    is_tuned: bool = False
    foreign_queries: int = 0


_states: weakref.WeakKeyDictionary[SparkSession, SessionState] = weakref.WeakKeyDictionary()
_states_lock = threading.Lock()


def get_state(spark: SparkSession) -> SessionState:
    """Return a session's state, which is empty at first."""
    with _states_lock:
        if spark not in _states:
            _states[spark] = SessionState()
        return _states[spark]


def get_user_session(spark: SparkSession) -> SparkSession:
    """Return the session that lakelog cloned this one from, or else this one."""
    origin = get_state(spark).origin if spark in _states else None
    return spark if origin is None else origin() or spark
