"""The index of a stream of many tables: the table ``_lakelog/streams`` (``lakelog_streams`` in a catalog).

It records which parts of the stream have been scanned, which tables they have, and the types of those tables. What a
topic has loaded is in that topic's ledger, so a row that is lost or outdated only causes another scan. The index also
remembers the input that the stream has lost, until each topic has been checked for it.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from lakelog.model.names import TableRef, quote_literal
from lakelog.storage.reader import select_if_exists
from lakelog.storage.small_table import SmallTable

if TYPE_CHECKING:
    from lakelog.api.binding.lake_context import LakeContext

COLUMNS = "stream STRING, kind STRING, name STRING, content STRING"


class StreamIndex:
    """One stream's rows. Each has a kind, such as ``table``, ``file`` or ``kafka``, a name, and JSON."""

    def __init__(self, lake: LakeContext, stream: str) -> None:
        self._table = TableRef.of(lake.root, "_lakelog", "streams")
        self._stream = stream
        query = "SELECT kind, name, content FROM t WHERE stream = :stream"
        rows = select_if_exists(lake.session, self._table, query, stream=stream) if lake.is_lake() else []
        self._stored = {(row["kind"], row["name"]): row["content"] for row in rows}
        self._entries: dict[str, dict[str, Any]] = {}
        for (kind, name), content in self._stored.items():
            self[kind][name] = json.loads(content)

    def __getitem__(self, kind: str) -> dict[str, Any]:
        """Return the entries of a kind by name. Changes to them are stored by `save`."""
        return self._entries.setdefault(kind, {})

    def _encode(self) -> dict[tuple[str, str], str]:
        return {
            (kind, name): json.dumps(content, sort_keys=True)
            for kind, entries in self._entries.items()
            for name, content in entries.items()
        }

    def overwrite(self, lake: LakeContext) -> None:
        """Store all entries if any has changed, in one commit. For a few entries, this is cheaper than `save`."""
        current = self._encode()
        if current != self._stored and lake.is_lake():
            rows = [(self._stream, *key, content) for key, content in current.items()]
            SmallTable(self._table, COLUMNS).replace(lake.spark, rows, where=f"stream = {quote_literal(self._stream)}")
            self._stored = current

    def save(self, lake: LakeContext) -> None:
        """Store the entries that have changed, in one commit."""
        current = self._encode()
        keys = [key for key in {**self._stored, **current} if self._stored.get(key) != current.get(key)]
        if keys and lake.is_lake():
            SmallTable(self._table, COLUMNS).merge(
                lake.spark,
                [(self._stream, *key, current.get(key)) for key in keys],
                on="t.stream = s.stream AND t.kind = s.kind AND t.name = s.name",
                clauses="WHEN MATCHED AND s.content IS NULL THEN DELETE WHEN MATCHED THEN UPDATE SET *"
                " WHEN NOT MATCHED AND s.content IS NOT NULL THEN INSERT *",
            )
            self._stored = current
