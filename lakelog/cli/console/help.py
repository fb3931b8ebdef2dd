"""Command lists for ``--help``: grouped by task, with summaries that wrap instead of being truncated."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from typer.core import TyperGroup

SECTIONS: Mapping[str, Sequence[str]] = {
    "Everyday commands": ("init", "replicate", "adopt", "run", "status", "sql", "revert"),
    "Get started": ("demo", "doctor"),
    "Manage topics": ("topic", "apply", "lake"),
    "Load data": ("append", "sync", "merge", "publish", "pause", "resume"),
    "Query": ("latest", "get", "history", "shell", "explain", "what-if"),
    "Consume the log": ("read", "changes", "commit", "lag"),
    "Validate": ("check", "quarantine", "verify", "compare"),
    "Snapshot and restore": ("versions", "loads", "snapshot", "restore"),
    "Compact and remove data": ("clean", "maintain", "truncate", "erase"),
}


class CommandGroup(TyperGroup):
    """A group that lists its commands with their complete summaries; at the top level, under `SECTIONS`."""

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Write the command list, with the summaries aligned across sections."""
        names = self.list_commands(ctx)
        width = max(map(len, names))
        sections = SECTIONS if ctx.parent is None else {"Commands": names}
        for title, members in sections.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), self._get_summary(name)) for name in members])

    def _get_summary(self, name: str) -> str:
        first_paragraph = (self.commands[name].help or "").partition("\n\n")[0]
        return " ".join(first_paragraph.split())
