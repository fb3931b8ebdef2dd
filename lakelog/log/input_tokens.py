"""Tokens for appends of named files, so that repeating such an append neither duplicates nor undoes rows."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, Refused
from lakelog.ingest.identity import InputIdentity
from lakelog.log.loads import Appends
from lakelog.log.tokens import Token, compute_expiry_cutoff, read_rows_at
from lakelog.model.text import choose_hint
from lakelog.model.topic_log import TopicLog


@dataclass(frozen=True)
class InputToken(Token):
    """A token that is derived from the contents of files. The append fails if they change while it reads them.

    It expires like any other token. All loads of one input share the hash of its ``name``, so one lookup finds them.
    """

    name: str = ""
    identity: InputIdentity = InputIdentity("")

    @property
    def hash(self) -> int:
        """The row offset that all loads of this input share."""
        return Token(self.name).hash

    @property
    def written(self) -> int:
        """When the newest of the files was written, in nanoseconds."""
        return max((modified for _, _, modified in self.identity.seen), default=0)

    @property
    def more(self) -> dict[str, Any]:
        """The field that tells a file which was written again from one that nobody has touched."""
        return {"written": self.written}

    @property
    def knows_input(self) -> bool:
        """Always true, because the token is derived from the files."""
        return True

    def require_unchanged(self) -> None:
        """Raise an error if the files have changed."""
        self.identity.require_unchanged()


def choose_token(log: TopicLog, identity: InputIdentity, options: dict[str, Any], *, now: int) -> InputToken:
    """Return the token of the last load if that had these files and options, and otherwise an unused one.

    Raises:
        Refused: The files were loaded before other loads, and have not been written since.

    Cost: one lookup. For a repeated input, also a read of the log's list of loads.
    """
    name = identity.text
    if options:
        name += ":" + hashlib.sha256(repr(sorted(options.items())).encode()).hexdigest()[:16]
    token = InputToken(name, name, identity)
    uses = [row for row in read_rows_at(log, token.hash) if row.appended_ms > compute_expiry_cutoff(log, now)]
    if not uses:
        return token
    standing = [load.id for load in Appends(log).list_loads() if not load.reverted]
    by_batch = {row.batch: row for row in uses}
    last_use = next((by_batch[batch] for batch in standing if batch in by_batch), None)
    if last_use is None:
        empty = next((row for row in uses if not row.records), None)
        if empty is not None:
            return replace(token, text=str(empty.token))
    elif last_use.batch == standing[0]:
        return replace(token, text=str(last_use.token))
    elif last_use.content.get("written", token.written) == token.written:
        raise Refused(
            f"{log.name} already has {', '.join(identity.paths[:3])} as load {last_use.batch}, and other loads have"
            " followed. Appending the same rows again could undo those.",
            effect=NOTHING_WRITTEN,
            fix=f"If you want that, pass a new {choose_hint('token=', '--token')}.",
            load=last_use.batch,
        )
    batches = hashlib.sha256(" ".join(sorted(by_batch)).encode()).hexdigest()[:12]
    return replace(token, text=f"{name}#{batches}")
