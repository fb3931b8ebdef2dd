"""Prove that a topic which follows a slot equals its table, once in each ``compare_every``, and repair it if not.

A table's entry in the slot's index has the progress: when the last pass ended (``verified``), and of the present pass
the share that is ``done`` and the ``next`` key, as SQL. A large table with an integer or UUID key is checked range by
range as the period passes. Any other is checked as a whole at its turn. No check begins before ``postponed``.
"""

from __future__ import annotations

from typing import Any

from lakelog.api.binding.context import TopicContext
from lakelog.model.results.databases import Compared
from lakelog.sources.jdbc import digests
from lakelog.sources.jdbc.comparison import Comparison
from lakelog.sources.jdbc.reading import JdbcTableReader

# A few seconds of work for the server. Smaller ranges would cost more in commits than in hashes.
RANGE_ROWS = 2_500_000
# A check that fails or is killed would otherwise scan the table again in each run, and so would runs that overlap it.
ATTEMPTS_PER_PERIOD = 24


def find_due_share(reader: JdbcTableReader, entry: dict[str, Any], rows: int, now: int) -> float | None:
    """Return the share of a table of about this many rows that must be checked by now, or None if it has been."""
    if 0 < entry.get("postponed", 0) - now <= reader.source.period_ms:
        return None
    verified = entry.get("verified")
    if verified is None or not verified <= now < (due := reader.source.find_due_time(verified)):
        return 1
    ranges = max(1, rows // RANGE_ROWS)
    share: float = ranges * (now - verified) // (due - verified) / ranges
    return share if share > entry.get("done", 0) else None


def claim(reader: JdbcTableReader, entry: dict[str, Any], now: int) -> None:
    """Keep other runs from beginning the check that is due, until it has had time to finish."""
    entry["postponed"] = now + reader.source.period_ms // ATTEMPTS_PER_PERIOD


class DigestCheck:
    """One step of a table's pass, up to ``share``. Creating it compares the digests, and reads the rows that differ.

    Those may differ by changes that are on their way. Before `finish`, the slot must be read to its new end.

    Attributes:
        progress: What `finish` has to change in the table's entry.
    """

    def __init__(
        self, topic: TopicContext, reader: JdbcTableReader, entry: dict[str, Any], rows: int, share: float
    ) -> None:
        self.progress: dict[str, Any] = {}
        self._share = share
        self._now = topic.clock()
        self._period = reader.source.period_ms
        self._next = entry.get("next")
        scope = self._choose_range(topic, reader, round(rows * (share - entry.get("done", 0))))
        if scope != digests.NO_KEYS:
            scope = digests.find_differing(topic, reader, scope)
        self._comparison = None
        if scope != digests.NO_KEYS:
            self._comparison = Comparison(topic, reader.source, is_direct=True, scope=scope)

    def _choose_range(self, topic: TopicContext, reader: JdbcTableReader, rows: int) -> digests.Scope:
        """Return the next keys, and note where they end. The last step of a pass takes all that remain."""
        leading = {key[0] for key in reader.table.keys}
        pairs = filter(_is_ordered_alike, digests.pair_columns(topic, reader, "key"))
        pair = next((pair for pair in pairs if pair.column.source in leading), None)
        scope = digests.ALL_KEYS
        if pair is None:
            return scope if self._share == 1 else digests.NO_KEYS
        name = reader.source.connection.dialect.quote(pair.column.source)
        if self._next is not None:
            scope = scope.restrict(f"{name} >= {self._next}", f"{pair.path} >= {self._next}")
        if self._share == 1:
            return scope
        if (end := reader.find_key_after(pair.column, scope.source, rows)) is None:
            return digests.NO_KEYS
        self._next = end if digests.is_integer(pair) else f"'{end}'"
        return scope.restrict(f"{name} < {self._next}", f"{pair.path} < {self._next}")

    @property
    def has_suspects(self) -> bool:
        """Whether any rows differed."""
        return self._comparison is not None and self._comparison.count > 0

    def finish(self) -> Compared | None:
        """Repair the rows that still differ and report them, and note the progress unless some could not be."""
        result = None
        if self._comparison is not None and self.has_suspects:
            self._comparison.drop_arrived()
            result = self._comparison.repair(self._comparison.finish(), confirm=True)
        if result is not None and result.failure is not None:
            # The topic would reject the same rows again.
            self.progress.update(postponed=self._now + self._period)
        elif self._share == 1:
            restart(self.progress, self._now)
        else:
            self.progress.update(done=self._share, next=self._next, postponed=0)
        return result


def _is_ordered_alike(pair: digests.Pair) -> bool:
    """Other text has the order of a collation, which Spark does not know."""
    return digests.is_integer(pair) or pair.column.described.declared == "uuid"


def restart(entry: dict[str, Any], verified: int | None) -> None:
    """Begin a new pass. If it is not known when the table was last equal, all of it is due at once."""
    entry.update(verified=verified, done=0, next=None, postponed=0)
