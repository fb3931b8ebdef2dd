"""The position of a Debezium change event in the log of its database. Runs on executors."""

from __future__ import annotations

import re
from typing import Any

SQL_SERVER_LSN = re.compile(r"([0-9a-f]{8}):([0-9a-f]{8}):([0-9a-f]{4})", re.IGNORECASE)
# The fields that give commit order come first. SQL Server and Oracle leave them out of some snapshot rows.
POSITION_FIELDS = ("commit_lsn", "commit_scn", "change_lsn", "scn")


def read_position(source: dict[str, Any]) -> tuple[int | None, int | None, bool]:
    """Read the position of a change from its ``source`` block.

    PostgreSQL logs an INSERT before it waits for a concurrent DELETE of the same key, so ``lsn`` alone would rank it
    below that delete. ``sequence`` starts with the end of the previous commit, which is above every earlier change. The
    greater of the two is in commit order, and is comparable with the plain LSNs that a topic may already hold.

    Returns:
        The position or None, the place in the log if that is lower, and whether the position is in commit order.
    """
    lsn = source.get("lsn")
    if (type(lsn) is not int or lsn >> 63) and (lsn := parse_position(lsn)) is None:
        position = _read_other_position(source)
        return position, _read_change_position(source, position), True
    try:
        previous_commit = int(source["sequence"].split(",")[0][2:-1])
    except (KeyError, AttributeError, ValueError):
        return lsn, None, False
    return (previous_commit, lsn, True) if lsn < previous_commit < 2**63 else (lsn, None, True)


def _read_other_position(source: dict[str, Any]) -> int | None:
    sequence = source.get("sequence")
    file = source.get("file")
    offset = parse_position(source.get("pos"))
    if type(file) is str and offset is not None and (number := parse_position(file.rpartition(".")[2])) is not None:
        # MySQL's source.row restarts with every event, so changes that share a position are ordered by offset.
        return pack_binlog_position(number, offset)
    # An incremental snapshot of PostgreSQL has no lsn, but its sequence shows how far the stream has advanced.
    if type(sequence) is str and source.get("connector") == "postgresql":
        return max(map(int, re.findall(r"\d{1,18}", sequence)), default=None)
    positions = (parse_position(source.get(name)) for name in POSITION_FIELDS)
    return next((position for position in positions if position is not None), None)


def _read_change_position(source: dict[str, Any], commit: int | None) -> int | None:
    """Return where SQL Server or Oracle logged a change. All changes of a transaction share its ``commit``."""
    is_committed = source.get("commit_lsn") or source.get("commit_scn")
    if commit is None or not is_committed:
        return None
    change = parse_position(source.get("change_lsn") or source.get("scn"))
    return change if change is not None and change <= commit else None


def pack_binlog_position(file_number: int, offset: int) -> int:
    """Return the position of a MySQL change. It wraps after 2^23 files, which an append treats as a restart."""
    return file_number % 2**23 << 40 | min(offset, 2**40 - 1)


def parse_position(value: Any) -> int | None:
    """Return an integer, a string of digits or a SQL Server LSN as a position, or None if it is none of these."""
    if type(value) is str:
        if value.isdecimal() and len(value) < 100:
            value = int(value)
        elif match := SQL_SERVER_LSN.fullmatch(value):
            # The number of the virtual log file wraps like that of a binlog. Changes past its first 32 GiB tie.
            file, block, slot = (int(part, 16) for part in match.groups())
            value = file % 2**21 << 42 | min(block << 16 | slot, 2**42 - 1)
    return value if type(value) is int and 0 <= value < 2**63 else None
