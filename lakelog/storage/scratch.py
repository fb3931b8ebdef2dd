"""Temporary directories on shared storage, for sessions that allow no local checkpoints (serverless compute)."""

from __future__ import annotations

import os
import re
import uuid
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.errors import InvalidRequest, NotReady
from lakelog.model.hints import command_hint
from lakelog.model.names import quote_schema
from lakelog.model.warning import log_warning
from lakelog.storage import filesystem
from lakelog.storage.errors import summarize_error

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

SETTING = "scratch.directory"
VOLUME = "lakelog_scratch"
# The number is the creation time in milliseconds.
DIRECTORY_NAME = re.compile(r"lakelog-(\d+)-[0-9a-f]{32}")
# A directory this old was left behind by a process that crashed.
ABANDONED_AFTER_MS = 86_400_000


@dataclass(frozen=True)
class ScratchSpace:
    """The place for a topic's temporary files. ``configured`` is the value of `SETTING`, which may be blank."""

    root: str
    configured: str
    clock: Callable[[], int]

    def locate(self, spark: SparkSession) -> str:
        """Return the parent of the temporary directories. It may not exist."""
        if self.configured:
            return self.configured.rstrip("/")
        if "/" in self.root:
            return f"{self.root}/_lakelog/scratch"
        schema = self.root if "." in self.root else f"{spark.catalog.currentCatalog()}.{self.root}"
        return f"{filesystem.VOLUMES}{schema.replace('.', '/')}/{VOLUME}"

    def allocate(self, spark: SparkSession) -> str:
        """Return a new directory name, after removing abandoned directories. The caller must `discard` it.

        Raises:
            NotReady: The scratch space cannot be created, or its files could not be removed afterwards.
        """
        parent = self.locate(spark)
        try:
            if not self.configured and "/" not in self.root:
                spark.sql(f"CREATE VOLUME IF NOT EXISTS {quote_schema(self.root)}.{VOLUME}").collect()
            self.sweep(spark)
        except Exception as error:
            command = command_hint("Lake.configure()", "lake configure")
            raise NotReady(
                f"This Spark session needs a directory for temporary files, and {parent} cannot be used:"
                f" {summarize_error(error).rstrip('.')}. Use {command} to set {SETTING} to a directory that both Spark"
                " and this process can write, such as one in a volume."
            ) from error
        return f"{parent}/lakelog-{self.clock()}-{uuid.uuid4().hex}"

    def sweep(self, spark: SparkSession) -> None:
        """Remove the directories that crashed processes left behind. Nothing else in the parent is touched."""
        from pyarrow import fs

        parent = filesystem.resolve_client_location(spark, self.locate(spark))
        system, path = filesystem.open_filesystem(parent)
        for entry in system.get_file_info(fs.FileSelector(path, allow_not_found=True)):
            created = parse_creation_time(entry.base_name)
            if created is not None and created + ABANDONED_AFTER_MS <= self.clock():
                discard(f"{parent}/{entry.base_name}")

    def list_directories(self, spark: SparkSession) -> dict[str, int]:
        """Return the creation time of each temporary directory, by location."""
        parent = self.locate(spark)
        if not self.configured and "/" not in self.root and not os.path.isdir(parent):
            return {}
        times = {f"{parent}/{name}": parse_creation_time(name) for name in filesystem.list_directory(spark, parent)}
        return {location: created for location, created in times.items() if created is not None}


# The scratch space of the topic that this thread is working on. Every operation sets it when it loads the settings.
current: ContextVar[ScratchSpace] = ContextVar("scratch")


def parse_creation_time(name: str) -> int | None:
    """Return the creation time in a temporary directory's name, or None for any other name."""
    match = DIRECTORY_NAME.fullmatch(name)
    return int(match[1]) if match else None


def allocate(spark: SparkSession) -> str:
    """Return a new directory name in the `current` scratch space. Raises `NotReady` if that is not possible."""
    space = current.get(None)
    if space is None:
        raise NotReady("This Spark session needs a lake's directory for temporary files. Open a topic first.")
    return space.allocate(spark)


def measure(location: str) -> int:
    """Return the bytes in a directory given by `filesystem.resolve_client_location`, or 0 if it is missing."""
    from pyarrow import fs

    system, path = filesystem.open_filesystem(location)
    return sum(entry.size or 0 for entry in system.get_file_info(fs.FileSelector(path, allow_not_found=True)))


def discard(location: str) -> None:
    """Remove a directory given by `filesystem.resolve_client_location`. Safe in a finalizer: never calls Spark."""
    try:
        system, path = filesystem.open_filesystem(location)
        system.delete_dir(path)
    except FileNotFoundError:
        pass
    except (InvalidRequest, OSError) as error:
        log_warning("could not remove the temporary directory %s: %s", location, error)
