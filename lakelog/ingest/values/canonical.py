"""Convert the usual spelling of numbers, booleans and times with Arrow, a whole column at a time.

This is a shortcut past the rules in `texts`. It leaves NULL for any other spelling, and those rules then decide. So a
pattern here may match only text to which they give the same value; ``tests/properties/test_canonical_parity.py``
compares them. This module is shipped to executors, so it imports nothing from lakelog.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import pyarrow

# The patterns are for RE2, which needs linear time.
DAY = r"[1-9]\d{3}-(?:0[1-9]|1[0-2])-(?:0[1-9]|[12]\d|3[01])"
LOCAL_TIME = rf"{DAY}(?:[ T](?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:\.\d{{1,6}})?)?"
ZONED_TIME = rf"{DAY}[ T](?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:\.\d{{1,6}})?(?:Z|[+-](?:0\d|1[0-4])(?::?[0-5]\d)?)"
TRUE = ("true", "True", "TRUE", "t", "1")
FALSE = ("false", "False", "FALSE", "f", "0")
INTEGER_BITS = {"tinyint": 8, "smallint": 16, "int": 32, "bigint": 64}
PATTERNS = {
    **{name: rf"-?\d{{1,{len(str(2 ** (bits - 1)))}}}" for name, bits in INTEGER_BITS.items()},
    "float": r"-?\d{1,18}(?:\.\d{1,20})?(?:[eE][+-]?[01]?\d)?",
    "double": r"-?\d{1,18}(?:\.\d{1,20})?(?:[eE][+-]?\d\d?)?",
    "boolean": "|".join(TRUE + FALSE),
    "date": DAY,
    "timestamp": f"{LOCAL_TIME}|{ZONED_TIME}",
    "timestamp_ntz": LOCAL_TIME,
}


def build_pattern(type_name: str) -> str | None:
    """Return the pattern of a type's usual spelling, or None if the type is not parsed from text."""
    if not type_name.startswith("decimal"):
        return PATTERNS.get(type_name)
    precision, scale = _parse_decimal_type(type_name)
    whole = rf"0|[1-9]\d{{0,{precision - scale - 1}}}" if precision > scale else "0"
    return f"-?(?:{whole})" + (rf"(?:\.\d{{1,{scale}}})?" if scale else "")


def _parse_decimal_type(type_name: str) -> tuple[int, int]:
    precision, scale = type_name.removeprefix("decimal").strip("()").split(",")
    return int(precision), int(scale)


def to_arrow_type(type_name: str) -> pyarrow.DataType:
    """Return the Arrow type for a string, or for a type that has a pattern."""
    import pyarrow

    if type_name.startswith("decimal"):
        return pyarrow.decimal128(*_parse_decimal_type(type_name))
    if type_name.startswith("timestamp"):
        return pyarrow.timestamp("us", "UTC" if type_name == "timestamp" else None)
    if type_name in INTEGER_BITS:
        return pyarrow.type_for_alias(f"int{INTEGER_BITS[type_name]}")
    return pyarrow.type_for_alias({"boolean": "bool", "date": "date32"}.get(type_name, type_name))


def convert_texts(texts: pyarrow.Array, type_name: str) -> pyarrow.Array:
    """Convert the strings that have the usual spelling. The others become NULL.

    All become NULL if one has that spelling but no such value, like 30 February.
    """
    import pyarrow
    from pyarrow import compute

    arrow_type = to_arrow_type(type_name)

    def select(pattern: str | None) -> Any:
        matches = compute.match_substring_regex(texts, f"^(?:{pattern})$")
        return texts if matches.false_count == 0 else compute.if_else(matches, texts, None)

    try:
        if type_name == "timestamp":
            # Arrow reads times with and without a zone only as different types.
            local = select(LOCAL_TIME).cast(pyarrow.timestamp("us")).cast(arrow_type)
            is_complete = local.null_count == texts.null_count
            return local if is_complete else compute.coalesce(local, select(ZONED_TIME).cast(arrow_type))
        usual = select(build_pattern(type_name))
        if type_name == "boolean":
            return compute.if_else(usual.is_valid(), compute.is_in(usual, pyarrow.array(TRUE)), None)
        return usual.cast(arrow_type)
    except pyarrow.ArrowInvalid:
        return pyarrow.nulls(len(texts), arrow_type)
