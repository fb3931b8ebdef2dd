"""List the texts that any Java version may give a floating-point key, so that its digest is found again.

A digest covers the key as JSON, in which Java prints the numbers. Since Java 19 that is the shortest text which reads
back as the same number. Before, a large number could have more digits: 2.0E23 was 1.9999999999999998E23. Either text is
the exact value, rounded up or down to some number of digits.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.model.names import quote_identifier

if TYPE_CHECKING:
    from pyspark.sql.types import DataType

# Java versions disagree from these sizes on, where every value is an integer.
FIRST_LARGE = {"float": 2**24, "double": 2**53}
# Larger integers do not fit a DECIMAL.
LIMIT = 1e37
MAX_DIGITS = 18


def list_floats(column: str, data_type: DataType) -> dict[str, str]:
    """Return the SQL and the type of each FLOAT or DOUBLE in a column, which may be a struct."""
    if data_type.typeName() in FIRST_LARGE:
        return {column: data_type.typeName()}
    floats: dict[str, str] = {}
    for field in getattr(data_type, "fields", ()):
        floats |= list_floats(f"{column}.{quote_identifier(field.name)}", field.dataType)
    return floats


def build_texts_sql(json: str, floats: dict[str, str]) -> str:
    """Build the array of a JSON text with each spelling of the ``floats`` in it, including this Java's own."""
    texts = f"array({json})"
    for column, type_name in floats.items():
        size = f"abs(CAST({column} AS DOUBLE))"
        own = f"CAST(abs({column}) AS STRING)"
        spellings = f"filter({_build_roundings_sql(size)}, spelled -> CAST(spelled AS {type_name}) = abs({column}))"
        respelled = f"transform({spellings}, spelled -> replace(whole, {own}, spelled))"
        is_large = f"{size} BETWEEN {FIRST_LARGE[type_name]}D AND {LIMIT}"
        variants = f"IF({is_large}, array_union(array(whole), {respelled}), array(whole))"
        texts = f"flatten(transform({texts}, whole -> {variants}))"
    return texts


def _build_roundings_sql(size: str) -> str:
    """Build the array of a large DOUBLE, rounded down and up to each number of digits, in Java's notation."""
    # A cast to DECIMAL would go through Java's text. A BIGINT and two powers of two are exact.
    shift = f"greatest(int(log2({size})) - 55, 0)"
    factors = [
        f"CAST(bigint({size} / pow(2, {shift})) AS DECIMAL(18, 0))",
        f"CAST(shiftleft(1L, int({shift} DIV 2)) AS DECIMAL(11, 0))",
        f"CAST(shiftleft(1L, int(({shift} + 1) DIV 2)) AS DECIMAL(11, 0))",
    ]
    exact = f"array(string({' * '.join(factors)}))"
    head = "left(digits, int(step DIV 2))"
    rounded = f"string(bigint({head}) + step % 2)"
    fraction = f"coalesce(nullif(trim(TRAILING '0' FROM substr({rounded}, 2)), ''), '0')"
    exponent = f"length(digits) - 1 + length({rounded}) - length({head})"
    text = f"concat(left({rounded}, 1), '.', {fraction}, 'E', string({exponent}))"
    return f"flatten(transform({exact}, digits -> transform(sequence(2, {2 * MAX_DIGITS + 1}), step -> {text})))"
