"""The syntax of the topic settings that list input columns and hazards."""

from __future__ import annotations

ALIASES = "column.aliases"
HAZARD_POLICY = "input.hazards"
ALLOWED_HAZARDS = "input.hazards.allowed"
SKIP_OLDER = "tombstone.skip.older"

# Hazards of single rows. The ``#:`` comment of each hazard is its description in the manual.

#: A row's first ordering column is empty, and its key already has a value there, so the update is lost.
EMPTY_ORDER = "empty_order"
#: A row's ordering date or timestamp is 330 days or more ahead, so it wins over every real update.
FUTURE_ORDER = "future_order"
#: A row's key is new, and exists without the white space around it, so the row is there twice.
PADDED_KEY = "padded_key"
#: A row has ``017`` in an integer column that ``inferred.columns`` includes, or in an integer key. The zeros are lost,
#: and key 17 is overwritten.
ZERO_PADDED = "leading_zeros"
#: A CSV row has the key ``Total`` or the like, and nothing but numbers, so sums count twice.
TOTAL_ROW = "total_row"
ROW_HAZARDS = (EMPTY_ORDER, FUTURE_ORDER, PADDED_KEY, ZERO_PADDED, TOTAL_ROW)

# Hazards of an input's columns.

#: A CSV file, a Parquet file or a DataFrame lacks a column, so NULL would replace a stored value. To add the column,
#: use ``--select '*, NULL AS item'``. In JSON, an omitted field is NULL, and does not stop.
MISSING_COLUMNS = "missing_columns"
#: The missing column orders the topic, so an update loses to the stored row.
MISSING_ORDER = "missing_order"
#: A table of a database other than PostgreSQL lacks a column. It may only be hidden from the user, and NULL would
#: replace its values. Or the schema of change events has lost a column, whose values stay in the unchanged rows.
DROPPED_COLUMN = "dropped_column"
#: A file or a Debezium message lacks a column and brings a new one. If that is a rename, the values are split between
#: both. If it is not, list the new one in ``inferred.columns``.
RENAMED_COLUMN = "renamed_column"
#: A file brings a new column such as ``op`` or ``is_deleted``, so deletes may be lost. Set ``delete_when``, or
#: list the column in ``inferred.columns``.
NEW_DELETE_FLAG = "new_delete_flag"
#: Records have a ``key`` but no ``value``, so the keys are deleted. If that is meant, set the tombstone flag. Flat rows
#: with only their key columns are ``missing_columns``, and stay live.
ONLY_KEYS = "only_keys"
#: AWS DMS files have no header, so values may land in the wrong columns. Set ``columns``.
GUESSED_COLUMNS = "guessed_columns"
#: A change event without a schema has a decimal or bytes that can be read in two ways, or a number that ``DOUBLE``
#: would round, so a wrong value is stored. The same goes for base64 in a ``BINARY`` column of JSON from Spark.
DOUBTFUL_VALUE = "doubtful_value"
#: An unquoted CSV value is ``\N`` or ``NULL``, looks escaped, or is ``1.250`` among integers, and no option of the
#: source says how to read it. Set ``null``, ``escapes`` or ``thousands_separator``.
AMBIGUOUS_TEXT = "ambiguous_text"
#: A transform's result depends on ``input_file_name()``, which is empty there. Use ``F.lit(delivery.path)``.
EMPTY_FILE_NAME = "empty_file_name"
#: A Debezium or Avro schema adds a column with a default, or a Maxwell insert omits a column, so rows have NULL in
#: place of the default.
MISSING_DEFAULT = "missing_default"
#: A message's schema names a decimal, a date or bytes, but the topic or its mapping may rely on the encoded form. Set
#: ``logical.types``. This stops under any policy.
ENCODED_COLUMN = "encoded_column"
COLUMN_HAZARDS = (
    MISSING_COLUMNS,
    MISSING_ORDER,
    DROPPED_COLUMN,
    RENAMED_COLUMN,
    NEW_DELETE_FLAG,
    ONLY_KEYS,
    GUESSED_COLUMNS,
    EMPTY_FILE_NAME,
    AMBIGUOUS_TEXT,
    DOUBTFUL_VALUE,
    MISSING_DEFAULT,
    ENCODED_COLUMN,
)

# Hazards of a file as a whole.

#: Files are named in another order than that of their paths, in which they load, so the wrong file may win.
REORDERED_FILES = "reordered_files"
#: A late or corrected file cannot take its place before later loads, so old rows return.
LATE_FILE = "late_file"
#: A source's file has the content of an earlier one, so old rows return.
COPIED_FILE = "copied_file"
#: A file has nearly all live keys but lacks some, and its source has no ``sync``, so deleted rows stay.
UNSYNCED_DUMP = "unsynced_dump"
#: A dump has no rows, so every key is deleted. This needs confirmation under any policy.
EMPTY_DUMP = "empty_dump"
#: A dump would delete more than ``sync.max.delete.ratio`` of the rows, as a failed export does. This needs confirmation
#: under any policy.
MASS_DELETE = "mass_delete"
#: A source's CSV file lacks the final line break that the last one had, so its last value may be cut short and later
#: rows may be missing.
CUT_FILE = "cut_file"
#: A dump in parts has waited in vain for a part or for its marker, so keys may be deleted wrongly. This stops under any
#: policy.
INCOMPLETE_DUMP = "incomplete_dump"
#: A new data file is in a subfolder of a source that is not ``recursive``, or behind a link to a folder, so its rows
#: are missing.
UNREAD_FOLDER = "unread_folder"
#: All files that AWS DMS had written are gone, as after a ``TRUNCATE``, so deleted rows stay. Or a file of a
#: database's stream is gone before it was loaded, so its changes are missing.
REMOVED_FILES = "removed_files"
#: A restore removed input that its source still has, so the next run would publish it again. This stops under any
#: policy.
RESTORED_INPUT = "restored_input"
#: A source has the mapping or the transform that a backfill, its undo or a new hash has replaced, as in an outdated
#: checkout, so it may publish clear values again. This stops under any policy.
REPLACED_MAPPING = "replaced_mapping"
FILE_HAZARDS = (
    REORDERED_FILES,
    LATE_FILE,
    COPIED_FILE,
    UNSYNCED_DUMP,
    EMPTY_DUMP,
    MASS_DELETE,
    CUT_FILE,
    INCOMPLETE_DUMP,
    UNREAD_FOLDER,
    REMOVED_FILES,
    RESTORED_INPUT,
    REPLACED_MAPPING,
)

# Hazards of the changes to a key.

#: ``delete_when`` misses another spelling, such as ``d`` for ``D``, or matches a placeholder such as ``""`` or ``0``.
#: Or a change feed has the old row of an update without the new one. Deletes are lost, or live rows are deleted.
MISSED_DELETE = "missed_delete"
#: A row has a mark such as ``op = 'D'`` or ``is_deleted``, but its source has no ``delete_when``, so it stays live.
#: ``init --delete-when none`` allows this.
IGNORED_DELETE = "ignored_delete"
#: A transform drops the delete of a live key, or of a key that cannot be traced, so the deleted row stays.
DROPPED_DELETES = "dropped_deletes"
#: A transform aggregates, as with ``groupBy`` and ``sum``, and returns a key that the topic or an earlier delivery has,
#: so the total of one delivery replaces the total so far. Or it computes a column over a window that has earlier rows,
#: which it does not see.
PARTIAL_TOTALS = "partial_totals"
#: ``where`` skips the newest row of a live key, so its old row stays. To delete such rows, use ``delete_when``.
SKIPPED_UPDATE = "skipped_update"
#: After a full load, AWS DMS updates a key that the topic lacks. That is how it sends a changed primary key, so the old
#: row stays.
UNKNOWN_KEY = "unknown_key"
#: Maxwell inserts a key that is live. The table was probably truncated, which it does not report, so old rows stay.
REPEATED_INSERT = "repeated_insert"
#: A Delta source replaces a row by one with a lower ordering value, which loses, so the earlier values stay.
LOWERED_ORDER = "lowered_order"
#: A Delta source removes the winning row of a key and keeps its older rows, so the removed values stay.
REMOVED_WINNER = "removed_winner"
#: Rows have left a Delta source that has no ``removed_rows``, and nothing shows whether they were deleted or only
#: trimmed. Their keys are deleted, or with a transform they stay. This stops under any policy.
REMOVED_KEYS = "removed_keys"
#: A ``RESTORE`` of a Delta source takes back versions that the topic has loaded, so their rows stay. The message has
#: the ``revert`` command.
RESTORED_SOURCE = "restored_source"
#: A partial update, or a corrected file, arrives after a newer partial update of its key, so its values are lost.
LATE_PARTIAL_UPDATE = "late_partial_update"
#: An old record follows a delete without a version, so the key returns.
REVIVED_KEY = "revived_key"
#: A record has the version of a row that a sync deleted, so the key returns.
TIED_DELETE = "tied_delete"
#: One Delta commit, the first read of a Delta source, or one transformed file has different rows for a key, and no
#: ordering column decides between them. Either row may be published.
UNORDERED_ROWS = "unordered_rows"
#: A file has different rows for a key that ``init`` guessed, and nothing orders them. If the key needs another column,
#: all but the last of those rows are lost.
GUESSED_KEY = "guessed_key"
#: A streaming query has rows of an erased key, which may have been sent before or after the erasure. They stay out.
ERASED_KEY = "erased_key"
#: Later rows took values from a load, as partial updates do, so they keep those values if the load is reverted.
DERIVED_ROWS = "derived_rows"
#: Several Kafka partitions change one key, or one has a ``TRUNCATE``, and nothing orders them, so either may win.
UNORDERED_PARTITIONS = "unordered_partitions"
#: A compacted Kafka topic no longer has live keys, so deleted rows may stay. If it has certainly lost their tombstones,
#: this stops under any policy.
MISSING_KEYS = "missing_keys"
#: A database's new snapshot lacks live keys, so deleted rows stay.
SNAPSHOT_LACKS_KEYS = "snapshot_lacks_keys"
#: Keys are to be deleted as missing, but a message's key cannot be read, so a live key may be among them. None is
#: deleted until you allow this.
UNREADABLE_KEYS = "unreadable_keys"
#: A database's log positions went back, as after a failover, so changes may be missing.
RESTARTED_POSITIONS = "restarted_positions"
#: More than eight partial updates of one key fail a quality rule because of each other, so a row may have quarantined
#: values.
INHERITED_VALUES = "inherited_values"
#: Under ``soft.delete.values=fail``, the source has flagged a row that has values. It would keep its earlier values, or
#: not be published if its key is new.
FLAGGED_ROW = "flagged_row"
#: The input that the old job has applied gives other rows than the adopted table has, so runs would write such rows.
#: This stops under any policy.
DIFFERS_FROM_TABLE = "differs_from_table"
#: A later overwrite of a Delta source repeats rows of a load, so reverting that load removes them too.
SHARED_ROWS = "shared_rows"
#: Under ``header`` ordering, the delete of a live key has no version, so it loses. Set ``tombstone.unversioned``.
UNVERSIONED_DELETE = "unversioned_delete"
#: A stream without delete events has a tombstone that lacks its key or its table, so the deleted row stays.
LOST_DELETE = "lost_delete"
#: A MongoDB update changes part of a nested field and comes without its document, so the old value stays.
UNAPPLIED_UPDATE = "unapplied_update"
#: A Kafka message's key differs from the key in its value, so its tombstone misses the row. Set ``key.identifies.row``.
OTHER_KEY = "other_key"
#: A replicated table is gone, or hidden from the user, so its last rows stay published.
DROPPED_TABLE = "dropped_table"
KEY_HAZARDS = (
    MISSED_DELETE,
    IGNORED_DELETE,
    DROPPED_DELETES,
    PARTIAL_TOTALS,
    SKIPPED_UPDATE,
    UNKNOWN_KEY,
    REPEATED_INSERT,
    LOWERED_ORDER,
    REMOVED_WINNER,
    RESTORED_SOURCE,
    LATE_PARTIAL_UPDATE,
    REMOVED_KEYS,
    REVIVED_KEY,
    TIED_DELETE,
    UNORDERED_ROWS,
    GUESSED_KEY,
    ERASED_KEY,
    DERIVED_ROWS,
    UNORDERED_PARTITIONS,
    MISSING_KEYS,
    SNAPSHOT_LACKS_KEYS,
    UNREADABLE_KEYS,
    RESTARTED_POSITIONS,
    UNVERSIONED_DELETE,
    LOST_DELETE,
    UNAPPLIED_UPDATE,
    OTHER_KEY,
    DROPPED_TABLE,
    INHERITED_VALUES,
    DIFFERS_FROM_TABLE,
    SHARED_ROWS,
    FLAGGED_ROW,
)

ALLOWABLE_HAZARDS = (*ROW_HAZARDS, *COLUMN_HAZARDS, *FILE_HAZARDS, *KEY_HAZARDS)

# Starts the warning of a record that is a hazard, and ends its kind. See `tag_hazard`.
HAZARD_TAG = "\x1f"

# In inferred.columns: every column, also one that is added later, and the prefix of an exception.
ALL_COLUMNS = "*"
EXCEPT = "-"


def tag_hazard(kind: str, sentence: str) -> str:
    """Mark the warning of a record as a hazard. Executors pass on only text, which `hazards.select_tagged` reads."""
    return f"{HAZARD_TAG}{kind}{HAZARD_TAG}{sentence}"


def parse_aliases(text: str) -> dict[str, str]:
    """Parse ``title=name,sku=id`` into the column that each alias stands for. Raises `ValueError` if malformed."""
    aliases: dict[str, str] = {}
    for item in filter(str.strip, text.split(",")):
        names = [name.strip() for name in item.split("=")]
        if len(names) != 2 or not all(names) or aliases.setdefault(names[0], names[1]) != names[1]:
            raise ValueError("must be ALIAS=COLUMN pairs with one column for each alias, such as title=name,sku=id")
    if not {alias.lower() for alias in aliases}.isdisjoint(map(str.lower, aliases.values())):
        raise ValueError("must be ALIAS=COLUMN pairs in which no name is on both sides")
    return aliases


def format_aliases(aliases: dict[str, str]) -> str:
    """Format the result of `parse_aliases`."""
    return ",".join(f"{alias}={column}" for alias, column in aliases.items())


def normalize_hazards(text: str) -> str:
    """Return a list of `ALLOWABLE_HAZARDS` as it is stored. Raises `ValueError` for an unknown name."""
    names = [name.strip() for name in text.split(",") if name.strip()]
    if not set(names) <= set(ALLOWABLE_HAZARDS):
        raise ValueError(f"must be any of {', '.join(ALLOWABLE_HAZARDS)}, separated by commas")
    return ",".join(names)
