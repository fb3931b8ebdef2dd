"""Tokens for appends of named files, so that repeating such an append neither duplicates nor undoes rows."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, Refused
from lakelog.ingest.identity import InputIdentity
from lakelog.log.loads import Appends
from lakelog.log.stored_rows import StoredRow
from lakelog.log.tokens import Token, compute_expiry_cutoff, read_rows_at
from lakelog.model.input_settings import ALIASES
from lakelog.model.loads import Load
from lakelog.model.text import choose_hint
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import log_warning


@dataclass(frozen=True)
class InputToken(Token):
    """A token that is derived from the contents of files. The append fails if they change while it reads them.

    It expires like any other token. All loads of the same files share one hash, so one lookup finds them.

    Attributes:
        options: A digest of the append's options, or empty if it has none.
        columns: A digest of the topic's columns, and of the settings that match them to those of the files.
    """

    identity: InputIdentity = InputIdentity("")
    options: str = ""
    columns: str = ""

    @property
    def hash(self) -> int:
        """The row offset that all loads of these files share."""
        return Token(self.identity.text).hash

    @property
    def written(self) -> int:
        """When the newest of the files was written, in nanoseconds."""
        return max((modified for _, _, modified in self.identity.seen), default=0)

    @property
    def more(self) -> dict[str, Any]:
        """The fields that tell a repeat from another load of the same files."""
        return {"written": self.written, "options": self.options, "columns": self.columns}

    def bind(self, log: TopicLog) -> InputToken:
        """Note the topic's columns, which the append itself may have extended."""
        settings = [log.config.text(name) for name in (ALIASES, "unknown.columns")]
        return replace(self, columns=_abbreviate([log.types.value.simpleString(), *settings]))

    def require_unchanged(self) -> None:
        """Raise an error if the files have changed. A new file in a directory only makes the next append no repeat."""
        self.identity.require_unchanged(may_add=True)

    def agrees_with(self, use: StoredRow, field: str) -> bool:
        """Return whether an earlier use has the same value in a field. The jobs of release 0.10.0 stored none."""
        return bool(use.content.get(field, self.more[field]) == self.more[field])

    def is_untouched_since(self, use: StoredRow) -> bool:
        """Return whether nobody has written the files since an earlier use."""
        if "written" in use.content:
            return self.agrees_with(use, "written")
        return self.written // 1_000_000 <= use.appended_ms


def choose_token(log: TopicLog, identity: InputIdentity, options: dict[str, Any], *, now: int) -> InputToken:
    """Return the token of the last load if that had these files and options, and otherwise an unused one.

    Raises:
        Refused: The files were loaded before other loads, and have not been written since.

    Cost: one lookup. For a repeated input, also a read of the log's list of loads.
    """
    token = InputToken(identity.text, identity)
    if options:
        digest = _abbreviate(sorted(options.items()))
        token = InputToken(f"{identity.text}:{digest}", identity, digest)
    cutoff = compute_expiry_cutoff(log, now)
    rows = read_rows_at(log, token.hash)
    uses = [row for row in rows if row.appended_ms > cutoff and token.agrees_with(row, "options")]
    if not uses:
        return token
    repeated = find_repeated(log.name, token.bind(log), uses, Appends(log).list_loads())
    if repeated is None:
        return replace(token, text=f"{token.text}#{_abbreviate(sorted(row.batch for row in uses))}")
    log_warning("%s already has %s as load %s, so nothing was written. %s", log.name, *_describe(token, repeated))
    return replace(token, text=str(repeated.token))


def find_repeated(topic: str, token: InputToken, uses: Sequence[StoredRow], loads: Sequence[Load]) -> StoredRow | None:
    """Return the earlier use that the append would only repeat, or None if it is to load. ``loads`` are newest first.

    Raises:
        Refused: See `choose_token`.
    """
    by_batch = {row.batch: row for row in uses}
    standing = [load for load in loads if not load.reverted]
    load = next((load for load in standing if load.id in by_batch), None)
    if load is None:
        # An append without records is not among the loads.
        return next((row for row in uses if not row.records and token.agrees_with(row, "columns")), None)
    use = by_batch[load.id]
    if load is standing[0]:
        if load.reverted_files or not token.agrees_with(use, "columns"):
            return None
        return use
    if not token.is_untouched_since(use):
        return None
    files, batch, fix = _describe(token, use)
    raise Refused(
        f"{topic} already has {files} as load {batch}, and other loads have followed. Appending the same rows again"
        " could undo those.",
        effect=NOTHING_WRITTEN,
        fix=fix,
        load=batch,
    )


def _describe(token: InputToken, use: StoredRow) -> tuple[str, str, str]:
    """Return the first few files, the id of their load, and how to load them again."""
    fix = f"To append the rows anyway, pass a new {choose_hint('token=', '--token')}."
    return ", ".join(token.identity.paths[:3]), use.batch, fix


def _abbreviate(values: Sequence[object]) -> str:
    return hashlib.sha256(repr(values).encode()).hexdigest()[:16]
