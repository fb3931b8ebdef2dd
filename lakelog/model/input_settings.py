"""The syntax of the topic settings that list input columns and hazards."""

from __future__ import annotations

ALIASES = "column.aliases"
ALLOWED_HAZARDS = "input.hazards.allowed"
SKIP_OLDER = "tombstone.skip.older"

EMPTY_ORDER = "empty_order"
FUTURE_ORDER = "future_order"
PADDED_KEY = "padded_key"
ZERO_PADDED = "leading_zeros"
TOTAL_ROW = "total_row"
ROW_HAZARDS = (EMPTY_ORDER, FUTURE_ORDER, PADDED_KEY, ZERO_PADDED, TOTAL_ROW)
EMPTY_DUMP = "empty_dump"
REVIVED_KEY = "revived_key"
UNORDERED_ROWS = "unordered_rows"
ALLOWABLE_HAZARDS = (*ROW_HAZARDS, REVIVED_KEY, EMPTY_DUMP, UNORDERED_ROWS)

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
