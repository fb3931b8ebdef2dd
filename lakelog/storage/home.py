"""Tell a lake from its copies, which have the same ids and settings, by where it is.

What a lake writes to outside its root, such as a published table or a replication slot, is recorded with its `Home`.
"""

from __future__ import annotations

import contextlib
import enum
import os
import re
import socket
from typing import TYPE_CHECKING, NamedTuple

from lakelog.errors import LakelogError
from lakelog.model.names import TableRef, to_local_path
from lakelog.storage import tables
from lakelog.storage.location import qualify_location, resolve_local_path

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# The schemes that reach the same storage as another one.
SCHEME_ALIASES = {"s3a": "s3", "s3n": "s3", "abfss": "abfs", "wasbs": "wasb"}


class Relation(enum.Enum):
    """What a lake is to the one that was at a recorded home. From another machine, a move looks like a copy."""

    SAME = enum.auto()
    MOVED = enum.auto()
    COPIED = enum.auto()
    MOVED_OR_COPIED = enum.auto()

    @property
    def may_be_copy(self) -> bool:
        """Whether the other lake may still be in use."""
        return self in (Relation.COPIED, Relation.MOVED_OR_COPIED)


class Home(NamedTuple):
    """A lake's root, and the host that saw it there. The field names are stored."""

    root: str
    host: str

    @classmethod
    def at(cls, root: str) -> Home:
        """Return the home of a lake that this process has opened."""
        return cls(root, socket.gethostname())

    def relate(self, spark: SparkSession | None, root: str) -> Relation:
        """Return what the lake at ``root`` is to the one that was here. This is free if they are spelled alike."""
        if is_same_location(self.root, root, spark):
            return Relation.SAME
        if "/" not in self.root:
            return _relate_schemas(spark, self.root, root)
        path = resolve_local_path(spark, self.root)
        if path is None:
            return Relation.MOVED_OR_COPIED
        try:
            os.stat(f"{_get_lake_table(path).path}/_delta_log")
        except OSError as error:
            is_gone = isinstance(error, FileNotFoundError) and self.host == socket.gethostname()
            return Relation.MOVED if is_gone else Relation.MOVED_OR_COPIED
        return Relation.COPIED


def is_same_location(one: str, other: str, spark: SparkSession | None = None) -> bool:
    """Return whether two paths or names are spellings of one, as through a symbolic link or with s3:// and s3a://.

    With a session, a path without a scheme also equals its URI in the default file system, such as HDFS or DBFS.
    """
    if _normalize(one) == _normalize(other):
        return True
    if "/" not in one or "/" not in other:
        return False
    if spark is not None and _normalize(qualify_location(spark, one)) == _normalize(qualify_location(spark, other)):
        return True
    with contextlib.suppress(OSError):
        return os.path.samefile(_normalize(one), _normalize(other))
    return False


def _normalize(location: str) -> str:
    if "/" not in location:
        return location.lower()
    scheme, colon, rest = (to_local_path(location) or location).partition(":")
    # An empty authority may be left out: dbfs:///lake is dbfs:/lake.
    return (SCHEME_ALIASES.get(scheme, scheme) + colon + re.sub("^///", "/", rest)).rstrip("/")


def _get_lake_table(root: str) -> TableRef:
    return TableRef.of(root, "_lakelog", "runs")


def _relate_schemas(spark: SparkSession | None, former: str, root: str) -> Relation:
    """Compare two roots by a table's id, because one may have the name of its catalog. A clone has another id."""
    if spark is not None:
        with contextlib.suppress(LakelogError):
            if len({tables.read_table_id(spark, _get_lake_table(name)) for name in (former, root)}) == 1:
                return Relation.SAME
    return Relation.MOVED_OR_COPIED
