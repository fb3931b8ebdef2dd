"""Commit to a Delta table in an object store without Spark. A conditional put takes the place of the table lock."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

from lakelog.errors import NOTHING_WRITTEN, OUTCOME_UNKNOWN, Damaged
from lakelog.model.names import TableRef
from lakelog.model.retry import Attempts
from lakelog.storage.deltars import mirror
from lakelog.storage.deltars.checkpoints import upload_checkpoint
from lakelog.storage.deltars.mirror import Mirror
from lakelog.storage.deltars.stores import describe_store_error
from lakelog.storage.outages import build_access_error

# Shorter than on a local disk, because a new process fetches each commit since the checkpoint.
CHECKPOINT_INTERVAL = 10
PUT_ATTEMPTS = 6


def upload_commit(ref: TableRef, version: int, files: Mapping[str, bytes], commit: bytes) -> bool:
    """Upload data files, and then the commit that adds them. Return False if another writer has that version.

    Raises:
        NotReady: The store rejected a write. Nothing was committed.
        Damaged: The commit may or may not have been stored (OUTCOME_UNKNOWN).
    """
    from obstore.exceptions import BaseError

    copy = mirror.require(ref)
    name = mirror.get_commit_name(version)
    try:
        for path, content in files.items():
            copy.store.put(copy.locate(path), content)
    except (BaseError, OSError) as error:
        raise build_access_error(f"{ref} cannot be written", error, effect=NOTHING_WRITTEN) from error
    try:
        is_committed = _create(copy, name, commit)
    except (BaseError, OSError) as error:
        raise Damaged(
            f"{ref}: storing {name} failed ({describe_store_error(error)}). The batch may have been written. An append"
            " with a token or expected offsets is safe to retry. Otherwise, first read the end of the log.",
            name=OUTCOME_UNKNOWN,
        ) from error
    # VACUUM removes what is left behind, and a reader fetches what the copy lacks.
    with contextlib.suppress(BaseError, OSError):
        if is_committed:
            for path, content in {**files, name: commit}.items():
                copy.keep(path, content)
        elif files:
            copy.store.delete([copy.locate(path) for path in files])
    if is_committed and version % CHECKPOINT_INTERVAL == 0:
        upload_checkpoint(ref, version)
    return is_committed


def _create(copy: Mirror, name: str, content: bytes) -> bool:
    """Create a file unless it exists. Return whether it has this content, which is unique to one commit."""
    from obstore.exceptions import BaseError

    attempts = Attempts(name, limit=PUT_ATTEMPTS, reason="failed put")
    while attempts.start_next():
        try:
            copy.store.put(copy.locate(name), content, mode="create", use_multipart=False)
            return True
        except (BaseError, OSError) as error:
            attempts.retry_after(error)
        # The reply to our own put may have been lost. After a 409, the other writer's put may have failed too.
        with contextlib.suppress(FileNotFoundError):
            return copy.read(name) == content
