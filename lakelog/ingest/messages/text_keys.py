"""Read a plain text key, such as ``ord-17``, as the only field of a topic's key, in Spark expressions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from lakelog.ingest.messages.values import ENCODED_KEY_PROBLEM, KEY_DIFFERS
from lakelog.ingest.values.conversion import convert_column
from lakelog.ingest.values.variant import convert_variant
from lakelog.model.input_settings import OTHER_KEY, tag_hazard
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType, StructField

# The start of a JSON object, or of a message from a Schema Registry serializer.
ENCODED_KEY = r"^(\s*\{|\x00|\x01)"
OTHER_KEY_WARNING = tag_hazard(
    OTHER_KEY,
    "The message's key differs from the value's {0}, so its tombstone would miss the row, or delete another. Set the"
    " decode option key.identifies.row to true to reject such messages, or to false if the message's key is not the"
    " row's key.",
)


def find_only_field(key_type: DataType) -> StructField | None:
    """Return the field of a key that has exactly one, if text can spell its values."""
    fields: Any = getattr(key_type, "fields", ())
    is_simple = len(fields) == 1 and fields[0].dataType.typeName() not in ("struct", "array", "map", "variant")
    return fields[0] if is_simple else None


def decode_text_key(field: StructField) -> tuple[Column, Column]:
    """Return the column ``key`` as a struct of one field, and the problem of a key that does not fit."""
    from pyspark.sql.types import BinaryType, StringType

    text = F.col("key").cast("string")
    value = F.col("key").cast("binary")
    problem = F.lit(None).cast("string")
    if field.dataType != BinaryType():
        value, mismatch = convert_column(text, StringType(), field.dataType, "key", text=True)
        problem = F.when(~F.is_valid_utf8(text), "key is not UTF-8 text").when(
            text.rlike(ENCODED_KEY), ENCODED_KEY_PROBLEM
        )
        problem = problem if mismatch is None else problem.otherwise(mismatch)
    return F.when(problem.isNull() & text.isNotNull(), F.struct(value.alias(field.name))), problem


def compare_repeated_key(key: Column, field: StructField, repeated: Column) -> Column:
    """Build the problem of a message whose value repeats the key's field (a VARIANT) with other content."""
    value, _ = convert_variant(repeated, field.dataType, "value", document=F.col("value_text"))
    differs = repeated.isNotNull() & ~F.is_variant_null(repeated) & key.isNotNull() & ~value.eqNullSafe(key[field.name])
    return F.when(differs, KEY_DIFFERS.format(field.name))
