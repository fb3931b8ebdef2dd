"""Identify the process that holds a lease, and ask the operating system whether it is still running."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

PROC = Path("/proc")


@dataclass(frozen=True)
class LeaseHolder:
    """A process. ``host`` and ``pid`` are for display; the other fields make it unique, and are empty if unavailable.

    Attributes:
        machine: The boot id and PID namespace, which distinguish containers that share a host name.
        started: The start time in clock ticks since boot, which detects a reused PID.
    """

    host: str
    pid: int
    machine: str = ""
    started: str = ""

    @classmethod
    def here(cls) -> LeaseHolder:
        """Return the current process."""
        return cls(socket.gethostname(), os.getpid(), _read_machine_id(), _read_start_time(os.getpid()) or "")

    @classmethod
    def of(cls, fields: Mapping[str, Any]) -> LeaseHolder:
        """Build a holder from the output of `to_dict`."""
        return cls(
            str(fields["host"]), int(fields["pid"]), str(fields.get("machine", "")), str(fields.get("started", ""))
        )

    def to_dict(self) -> dict[str, Any]:
        """Return the fields as JSON-compatible values."""
        return asdict(self)

    def is_gone(self) -> bool:
        """Return whether the process is known to have exited. That can only be known on the same machine."""
        if not (self.machine and self.started) or self.machine != _read_machine_id():
            return False
        started = _read_start_time(self.pid)
        return not _pid_exists(self.pid) if started is None else started != self.started

    def is_running_locally(self) -> bool:
        """Return whether it is another process on this machine that is known to be running."""
        if not (self.machine and self.started) or self.machine != _read_machine_id() or self.pid == os.getpid():
            return False
        return _read_start_time(self.pid) == self.started

    def __str__(self) -> str:
        return f"process {self.pid} on {self.host}"


def _read_machine_id() -> str:
    try:
        boot = (PROC / "sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
        return f"{boot} {os.readlink(PROC / 'self/ns/pid')}"
    except OSError:
        return ""


def _pid_exists(pid: int) -> bool:
    """Return whether a PID exists, even if /proc hides other users' processes."""
    try:
        with contextlib.suppress(PermissionError):
            os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def _read_start_time(pid: int) -> str | None:
    """Return a local process's start time, an empty string if it is a zombie, or None if it is absent or hidden."""
    try:
        text = (PROC / str(pid) / "stat").read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None
    # The second field, the program name, can contain anything but ends at the last parenthesis. The state follows it.
    fields = text.rpartition(")")[2].split()
    return "" if fields[0] in "ZX" else fields[19]
