"""Changes to a database, made live or spelled as events."""

from __future__ import annotations

import contextlib
import itertools
import threading

from tests.ingest.debezium.streams import postgresql, van


@contextlib.contextmanager
def keep_busy(server):
    """Insert, update and delete rows of `busy` on another connection."""
    stop = threading.Event()

    def work():
        for n in itertools.takewhile(lambda n: not stop.wait(0.3), itertools.count(1)):
            server.execute(
                f"INSERT INTO busy (id, n) VALUES ({2 * n}, 0), ({2 * n + 1}, 0);"
                f" DELETE FROM busy WHERE id = {2 * n - 1};"
                f" UPDATE busy SET n = {n}, updated_at = CURRENT_TIMESTAMP(6) WHERE id = {n // 2 * 2};"
            )

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def change(table, op, key, name, lsn, *, keyed=True):
    row = None if op == "t" else van(key, name)
    return {"key": {"id": key} if keyed and row else None, "value": postgresql(op, row, lsn, table=table, second=lsn)}
