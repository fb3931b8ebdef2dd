"""The syntax of the topic settings that list input columns and hazards."""

from __future__ import annotations

ALIASES = "column.aliases"
HAZARD_POLICY = "input.hazards"
ALLOWED_HAZARDS = "input.hazards.allowed"
SKIP_OLDER = "tombstone.skip.older"

# Hazards of single rows. docs/reference/records.md describes each hazard.
EMPTY_ORDER = "empty_order"
FUTURE_ORDER = "future_order"
PADDED_KEY = "padded_key"
ZERO_PADDED = "leading_zeros"
TOTAL_ROW = "total_row"
ROW_HAZARDS = (EMPTY_ORDER, FUTURE_ORDER, PADDED_KEY, ZERO_PADDED, TOTAL_ROW)

# Hazards of an input's columns.
MISSING_COLUMNS = "missing_columns"
MISSING_ORDER = "missing_order"
DROPPED_COLUMN = "dropped_column"
RENAMED_COLUMN = "renamed_column"
NEW_DELETE_FLAG = "new_delete_flag"
ONLY_KEYS = "only_keys"
GUESSED_COLUMNS = "guessed_columns"
COLUMN_HAZARDS = (
    MISSING_COLUMNS,
    MISSING_ORDER,
    DROPPED_COLUMN,
    RENAMED_COLUMN,
    NEW_DELETE_FLAG,
    ONLY_KEYS,
    GUESSED_COLUMNS,
)

# Hazards of a file as a whole.
REORDERED_FILES = "reordered_files"
LATE_FILE = "late_file"
COPIED_FILE = "copied_file"
UNSYNCED_DUMP = "unsynced_dump"
EMPTY_DUMP = "empty_dump"
FILE_HAZARDS = (REORDERED_FILES, LATE_FILE, COPIED_FILE, UNSYNCED_DUMP, EMPTY_DUMP)

# Hazards of the changes to a key.
MISSED_DELETE = "missed_delete"
DROPPED_DELETES = "dropped_deletes"
REVIVED_KEY = "revived_key"
TIED_DELETE = "tied_delete"
UNORDERED_ROWS = "unordered_rows"
UNORDERED_PARTITIONS = "unordered_partitions"
MISSING_KEYS = "missing_keys"
SNAPSHOT_LACKS_KEYS = "snapshot_lacks_keys"
UNREADABLE_KEYS = "unreadable_keys"
RESTARTED_POSITIONS = "restarted_positions"
INHERITED_VALUES = "inherited_values"
KEY_HAZARDS = (
    MISSED_DELETE,
    DROPPED_DELETES,
    REVIVED_KEY,
    TIED_DELETE,
    UNORDERED_ROWS,
    UNORDERED_PARTITIONS,
    MISSING_KEYS,
    SNAPSHOT_LACKS_KEYS,
    UNREADABLE_KEYS,
    RESTARTED_POSITIONS,
    INHERITED_VALUES,
)

ALLOWABLE_HAZARDS = (*ROW_HAZARDS, *COLUMN_HAZARDS, *FILE_HAZARDS, *KEY_HAZARDS)

# In inferred.columns: every column, also one that is added later, and the prefix of an exception.
ALL_COLUMNS = "*"
EXCEPT = "-"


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
