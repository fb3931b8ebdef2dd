"""The sizes up to which Spark gets a cheaper plan. They affect speed and memory, never results."""

# Statements over at most this many records run without code generation. Spark caches 100 generated classes by
# default, and a run has more, so it compiles each of them in every run.
INTERPRETED_MAX_ROWS = 20_000
# A merge or a publish does so only if its table also has at most that many rows, and this many bytes.
INTERPRETED_MAX_BYTES = 256 << 10

# A table of up to this many bytes is small. Up to so many records are merged and published with the plans that read it
# whole, in one task.
SMALL_TABLE_BYTES = 8 << 20
SMALL_MERGE_RECORDS = 10_000
# Up to this size, a latest table is also written whole, however little of it changes.
REWRITTEN_TABLE_BYTES = 1 << 20

# Up to this many records are written or ranked by a single task, without a shuffle.
SINGLE_TASK_MAX_RECORDS = 100_000
# Wider records count as several, one for each so many bytes. See `weigh_records`.
RECORD_BYTES = 320
# The cleaner writes segments up to this total size in a single task, one file per segment.
SINGLE_TASK_MAX_BYTES = 8 << 20

# Keys of up to this many bytes on average are scanned in large batches.
SHORT_KEY_BYTES = 256

# One side of a join is broadcast up to these sizes. Above them, both sides are shuffled.
# The keys of a log tail, a merge or a read of a table:
BROADCAST_MAX_KEYS = 500_000
# The winners or losers of a merge's ranking:
BROADCAST_MAX_ROWS = 1_000_000
# Keys and values, where their size is known:
BROADCAST_MAX_BYTES = 64 << 20

# A run tunes Java for a brief process up to this much work, in bytes of Parquet; see run/workload.py.
# The optimizing compiler pays for itself from about 1.5 million new rows of seven columns.
BRIEF_MAX_BYTES = 64 << 20


def weigh_records(records: int, octets: int) -> int:
    """Return how many ordinary records are as much work as these, to compare with a limit on records."""
    return max(records, octets // RECORD_BYTES)


def estimate_rows(records: int, *, table_rows: int, table_bytes: int) -> int | None:
    """Return the ``rows`` of `small_statement` for applying records to a table. None keeps code generation."""
    return records if table_rows <= INTERPRETED_MAX_ROWS and table_bytes <= INTERPRETED_MAX_BYTES else None
