"""Formatting of counts and sizes in messages."""

from __future__ import annotations


def format_count(number: int, noun: str, plural: str | None = None) -> str:
    """Format a number with its noun: ``1 record``, ``1,200 records``."""
    return f"{number:,} {noun if number == 1 else plural or noun + 's'}"


def format_size(size: int) -> str:
    """Format a number of bytes in decimal units, to three digits: ``112 bytes``, ``750 kB``, ``1.05 MB``."""
    if abs(size) < 1000:
        return format_count(size, "byte")
    value = float(size)
    for unit in ("kB", "MB", "GB", "TB", "PB"):
        value /= 1000
        if abs(value) < 999.5:
            return f"{value:.3g} {unit}"
    return f"{value:,.0f} PB"
