"""Recognize Linux mounts on which a file lock succeeds but excludes only the processes of this host."""

from __future__ import annotations

import os
import re

MOUNT_TABLE = "/proc/self/mountinfo"
# Options with which a network file system keeps locks on the client.
LOCAL_LOCK_OPTIONS = ("local_lock=all", "local_lock=flock", "nolock", "nobrl", "localflock")
# FUSE file systems that no second host can mount. The last two are the shared folders of Docker Desktop.
SINGLE_HOST_TYPES = ("fuse.fuse-overlayfs", "fuse.lxcfs", "fuse.snapfuse", "fuse.grpcfuse", "fuse.osxfs")


def describe_host_only_locks(path: str) -> str | None:
    """Describe the mount that holds a path if its locks may not reach other hosts. Return None if they do."""
    try:
        with open(MOUNT_TABLE, encoding="utf-8", errors="surrogateescape") as table:
            lines = table.readlines()
    except OSError:
        return None
    real = os.path.realpath(path)
    closest = ""
    description = None
    for line in lines:
        mount, _, source = (part.split() for part in line.partition(" - "))
        if len(mount) < 5 or not source:
            continue
        point = re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), mount[4])
        # A later mount hides an earlier one at the same place.
        if len(point) >= len(closest) and f"{real}/".startswith(f"{point.rstrip('/')}/"):
            closest = point
            description = _describe(source[0], source[-1].split(","))
    return description


def _describe(kind: str, options: list[str]) -> str | None:
    if kind.partition(".")[0] == "fuse" and kind not in SINGLE_HOST_TYPES:
        return f"a FUSE mount ({kind})"
    return next((f"mounted with {option} ({kind})" for option in options if option in LOCAL_LOCK_OPTIONS), None)
