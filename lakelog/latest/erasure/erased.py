"""The list of erased keys (``_lakelog/erased``, or ``lakelog_erased`` in a catalog), and filters based on it.

Each row holds a topic ID, a key digest, and the log's epoch and end offsets at the time of the erasure. Earlier records
of that key count as erased wherever they reappear: in a restored version, a snapshot copy or an export. Records
appended later are kept, but see `erased_keys` and `erased_records`. Further rows are `Note`s about a whole erasure.

The digest is salted with the topic ID. The list contains no keys, but a guessable key can be confirmed against it.
"""

from __future__ import annotations

import functools
import hashlib
import json
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lakelog.latest.erasure import float_spellings
from lakelog.latest.layout import build_rewrite_conf
from lakelog.model.names import TableRef, quote_identifier, quote_literal
from lakelog.model.records import as_datetime
from lakelog.model.retry import retry_on_conflict
from lakelog.model.spark_functions import F
from lakelog.model.topic_log import TopicLog
from lakelog.storage import catalog, frames, purging, tables
from lakelog.storage.reader import select_if_exists
from lakelog.storage.small_table import SmallTable
from lakelog.storage.statement import small_statement

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import DataType

COLUMNS = "uuid STRING, id STRING, digest STRING, epoch INT, ends STRING, erased_at TIMESTAMP"
# Rows with this suffix on their IDs hold the time of a purge, for one digest or for `ANY_KEY`.
PURGE_SUFFIX = ":purge"
ANY_KEY = "*"
# The kinds of `Note`.
LIST = "list"  # The digests of several keys, to which an intent refers.
REQUEST = "request"  # A reference to the digests, and the type of the keys that were hashed.
LIMITS = "limits"  # The input that was consumed, and the last version of each key.
WAITING = "waiting"  # The input that had arrived but was not consumed. See `waiting`.
UNREACHED = "unreached"  # The sources whose waiting input is not recorded yet.
OFFSETS = "offsets"  # The partition and offset of each erased record, by load.
CHECK = "check"  # The places that still had the keys at the last search.
SAME_ROW = "t.uuid = s.uuid AND t.id = s.id AND t.digest = s.digest"
CUTOFF_COLUMNS = "e_digest STRING, e_partition INT, e_epoch INT, e_end BIGINT"
# to_json options for hashing: full microsecond precision, independent of the session time zone.
HASH_JSON_OPTIONS = {
    "timeZone": "UTC",
    "ignoreNullFields": "false",
    "timestampFormat": "yyyy-MM-dd'T'HH:mm:ss.SSSSSSXXX",
    "timestampNTZFormat": "yyyy-MM-dd'T'HH:mm:ss.SSSSSS",
}


@dataclass(frozen=True)
class Erasure:
    """One erased key: topic ID, operation ID, key digest, the log's epoch and ends, and the time in milliseconds."""

    uuid: str
    id: str
    digest: str
    epoch: int
    ends: Mapping[int, int]
    at: int

    def row(self) -> tuple[Any, ...]:
        """Encode the erasure as a table row."""
        ends = json.dumps({str(index): end for index, end in sorted(self.ends.items())})
        return (self.uuid, self.id, self.digest, self.epoch, ends, as_datetime(self.at))


@dataclass(frozen=True)
class Note:
    """A JSON object about the erasure ``id``. Its row has the kind as a suffix of the topic ID, and no digest."""

    uuid: str
    kind: str
    id: str
    content: Mapping[str, Any]
    at: int

    def row(self) -> tuple[Any, ...]:
        """Encode the note as a table row."""
        return (f"{self.uuid}:{self.kind}", self.id, "", 0, json.dumps(self.content), as_datetime(self.at))


def combine_digests(digests: Iterable[str]) -> str:
    """Return the digest of a single key, or a digest of several keys' digests."""
    ordered = sorted(digests)
    return ordered[0] if len(ordered) == 1 else hashlib.sha256(" ".join(ordered).encode()).hexdigest()


def build_is_listed_sql(digest: str, digests: Collection[str]) -> str:
    """Build the condition that the SQL expression ``digest`` is among these digests."""
    return f"{digest} IN ({', '.join(map(quote_literal, sorted(digests)))})" if digests else "false"


def build_key_digest_sql(uuid: str, key_type: DataType, key: str = "key") -> str:
    """Build the SQL for a key's digest: SHA-256 of the topic ID and the key as JSON.

    The result does not depend on session settings. -0.0 is hashed as 0.0, including inside a STRUCT, because the merge
    treats them as the same key.
    """
    return _build_hash_sql(uuid, _build_key_json_sql(key_type, key))


def build_any_digest_sql(uuid: str, key_type: DataType, key: str = "key") -> str:
    """Build the array of the digests that a key has under any Java version. See `float_spellings`."""
    floats = float_spellings.list_floats(key, key_type)
    if not floats:
        return f"array({build_key_digest_sql(uuid, key_type, key)})"
    texts = float_spellings.build_texts_sql(_build_key_json_sql(key_type, key), floats)
    return f"transform({texts}, hashed -> {_build_hash_sql(uuid, 'hashed')})"


def build_digest_test_sql(uuid: str, key_type: DataType, key: str, test: Callable[[str], str]) -> str:
    """Build the condition that one of a key's digests passes a ``test``, which takes and returns SQL."""
    if not float_spellings.list_floats(key, key_type):
        # Spark can join on this form.
        return test(build_key_digest_sql(uuid, key_type, key))
    return f"exists({build_any_digest_sql(uuid, key_type, key)}, one_digest -> {test('one_digest')})"


def _build_hash_sql(uuid: str, text: str) -> str:
    return f"sha2(concat({quote_literal(f'{uuid} ')}, {text}), 256)"


def _build_key_json_sql(key_type: DataType, key: str) -> str:
    options = ", ".join(quote_literal(text) for pair in HASH_JSON_OPTIONS.items() for text in pair)
    return f"to_json(struct({_normalize_zero_sql(key, key_type)} AS key), map({options}))"


def _normalize_zero_sql(column: str, data_type: DataType) -> str:
    """Build SQL that replaces -0.0 with 0.0 in a column. Columns without floating-point values are unchanged."""
    from pyspark.sql.types import StructType

    name = data_type.simpleString()
    if name in ("float", "double"):
        return f"IF({column} = 0, CAST(0 AS {name}), {column})"
    if not isinstance(data_type, StructType):
        return column
    fields = {field.name: (f"{column}.{quote_identifier(field.name)}", field.dataType) for field in data_type.fields}
    normalized = {name: _normalize_zero_sql(*child) for name, child in fields.items()}
    if all(normalized[name] == column for name, (column, _) in fields.items()):
        return column
    packed = ", ".join(f"{quote_literal(name)}, {inner}" for name, inner in normalized.items())
    return f"IF({column} IS NULL, NULL, named_struct({packed}))"


def hash_key_text(uuid: str, text: str) -> str:
    """Hash a key's text form, as it appears in quality verdicts."""
    return hashlib.sha256(f"{uuid} {text}".encode()).hexdigest()


def _get_table(root: str) -> SmallTable:
    return SmallTable(TableRef.of(root, "_lakelog", "erased"), COLUMNS)


def add(spark: SparkSession, root: str, entries: Sequence[Erasure | Note]) -> None:
    """Insert the entries that the table does not have yet, in one commit."""
    if entries:
        rows = [entry.row() for entry in entries]
        _get_table(root).merge(spark, rows, on=SAME_ROW, clauses="WHEN NOT MATCHED THEN INSERT *")


def update(log: TopicLog, notes: Sequence[Note]) -> None:
    """Insert or replace notes, in one commit."""
    if notes:
        clauses = "WHEN MATCHED THEN UPDATE SET * WHEN NOT MATCHED THEN INSERT *"
        _get_table(log.root).merge(log.spark, [note.row() for note in notes], on=SAME_ROW, clauses=clauses)


def _read_rows(spark: SparkSession, root: str, uuids: Sequence[str], only: str | None = None) -> list[dict[str, Any]]:
    strings = {f"uuid{index}": uuid for index, uuid in enumerate(uuids)}
    condition = f"uuid IN ({', '.join(f':{name}' for name in strings)})"
    if only is not None:
        condition += " AND id = :id"
        strings["id"] = only
    query = f"SELECT uuid, id, digest, epoch, ends, unix_millis(erased_at) AS ms FROM t WHERE {condition}"  # noqa: S608
    rows = select_if_exists(spark, _get_table(root).table, query, **strings)
    return sorted(rows, key=lambda row: (row["ms"], row["id"], row["digest"]))


def read_erasures(spark: SparkSession, root: str, *uuids: str) -> list[Erasure]:
    """Return the erased keys of these topics, oldest first."""
    # The keys of a list have the same ends.
    parse_ends = functools.cache(lambda text: {int(index): end for index, end in json.loads(text).items()})
    return [
        Erasure(row["uuid"], row["id"], row["digest"], row["epoch"], parse_ends(row["ends"]), row["ms"])
        for row in _read_rows(spark, root, uuids)
    ]


def read_notes(log: TopicLog, kind: str, uuids: Sequence[str] = (), *, only: str | None = None) -> list[Note]:
    """Return the notes of one kind, oldest first. ``uuids`` defaults to the topic, and ``only`` selects an id."""
    rows = _read_rows(log.spark, log.root, [f"{uuid}:{kind}" for uuid in uuids or [log.uuid]], only)
    return [Note(row["uuid"].rpartition(":")[0], kind, row["id"], json.loads(row["ends"]), row["ms"]) for row in rows]


def record_purge(log: TopicLog, operations: Iterable[str], digest: str, *, now: int) -> None:
    """Record, once per operation, when its rows left the live files. File retention counts from then."""
    uuid = log.uuid + PURGE_SUFFIX
    known = {purge.id for purge in read_erasures(log.spark, log.root, uuid)}
    new = {operation + PURGE_SUFFIX for operation in operations} - known
    add(log.spark, log.root, [Erasure(uuid, purge, digest, 0, {}, now) for purge in sorted(new)])


def read_purge_times(log: TopicLog, operations: Collection[str]) -> list[int]:
    """Return the times that `record_purge` stored for these erasures, and for restores."""
    purges = read_erasures(log.spark, log.root, log.uuid + PURGE_SUFFIX)
    return [purge.at for purge in purges if purge.digest == ANY_KEY or purge.id.partition(":")[0] in operations]


def purge_restored(log: TopicLog, operation: str, *, now: int) -> bool:
    """Remove the erased rows that a restore brought back into the latest table, and restart their file retention.

    Returns:
        Whether there were any.
    """
    if delete_erased(log.spark, log.silver, log.uuid, read_erasures(log.spark, log.root, log.uuid)) is None:
        return False
    record_purge(log, [operation], ANY_KEY, now=now)
    # The next receipt reports a restriction.
    with catalog.skip_if_restricted([]):
        purge_deleted_rows(log.spark, log.silver)
    return True


def purge_deleted_rows(spark: SparkSession, table: TableRef) -> None:
    """Rewrite the live files that have rows hidden by deletion vectors.

    The table's protocol decides, because a platform can enable them, and they outlast the property that did.

    Raises:
        InvalidRequest: The catalog forbids it (CATALOG_RESTRICTED).
    """
    with tables.translate_errors(table), small_statement(spark):
        features = spark.sql(f"DESCRIBE DETAIL {table.sql()}").collect()[0]["tableFeatures"]
    if "deletionVectors" in (features or ()):
        retry_on_conflict(table, lambda: purging.purge(spark, table, is_clustered="clustering" in features))


def exclude_erased(rows: DataFrame, uuid: str, erasures: Sequence[Erasure]) -> DataFrame:
    """Filter out erased rows, using their ``key``, ``partition``, ``epoch`` and ``offset``."""
    return _join_cutoffs(rows, uuid, erasures, "left_anti") if erasures else rows


def mark_erased(rows: DataFrame, uuid: str, erasures: Sequence[Erasure]) -> DataFrame:
    """Add the column ``erased``, which is true for the rows that `exclude_erased` filters out."""
    if not erasures:
        return rows.selectExpr("*", "false AS erased")
    return _join_cutoffs(rows, uuid, erasures, "left").selectExpr("*", "e_digest IS NOT NULL AS erased")


def _join_cutoffs(rows: DataFrame, uuid: str, erasures: Sequence[Erasure], how: str) -> DataFrame:
    cutoffs = F.broadcast(_build_cutoffs(rows.sparkSession, erasures))
    is_same = build_digest_test_sql(uuid, rows.schema["key"].dataType, "key", "e_digest = {}".format)
    is_erased = F.expr(f"{is_same} AND {_build_before_cutoff_sql('partition', 'epoch', 'offset')}")
    return rows.join(cutoffs, is_erased, how)


def delete_erased(
    spark: SparkSession, table: TableRef, uuid: str, erasures: Sequence[Erasure], *, user_metadata: str | None = None
) -> int | None:
    """Delete erased rows from the latest table or a copy. Return the new version, or None if no row matched.

    Raises:
        Conflict: A concurrent commit changed data that this transaction read.
    """
    if not erasures:
        return None
    key_type = tables.read(spark, table).schema["key"].dataType
    is_same = build_digest_test_sql(uuid, key_type, "t.key", "s.e_digest = {}".format)
    return tables.merge(
        _build_cutoffs(spark, erasures),
        table,
        on=f"t.bucket >= 0 AND {is_same} AND {_build_before_cutoff_sql('t.partition', 't.epoch', 't.offset')}",
        clauses="WHEN MATCHED THEN DELETE",
        scatter=False,
        conf=build_rewrite_conf(),
        user_metadata=user_metadata,
    )


def _build_before_cutoff_sql(partition: str, epoch: str, offset: str) -> str:
    return f"e_partition = {partition} AND ({epoch} < e_epoch OR ({epoch} = e_epoch AND {offset} < e_end))"


def _build_cutoffs(spark: SparkSession, erasures: Sequence[Erasure]) -> DataFrame:
    """Build one row per erased key and partition, holding the position of its latest erasure."""
    cutoffs: dict[tuple[str, int], tuple[int, int]] = {}
    for erasure in erasures:
        for index, end in erasure.ends.items():
            key = (erasure.digest, index)
            cutoffs[key] = max(cutoffs.get(key, (-1, -1)), (erasure.epoch, end))
    return frames.create_local_frame(
        spark, CUTOFF_COLUMNS, [(*key, *end) for key, end in sorted(cutoffs.items())]
    ).coalesce(1)
