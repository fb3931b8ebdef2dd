"""Convert JSON values (VARIANT columns) to declared types. Nothing is rounded, truncated or guessed."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lakelog.ingest.columns import build_names_sql, is_struct
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.values import numbers, times
from lakelog.ingest.values.texts import NO_FORMATS, describe_mismatch, is_exact_number, parse_text
from lakelog.model.problems import WRONG_FIELDS_PREFIX
from lakelog.model.records import MAX_INLINE_FIELDS, coalesce_problems, format_ddl
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column
    from pyspark.sql.types import DataType, StructType

# Bytes in hexadecimal, two digits each.
HEX = r"\A([0-9A-Fa-f]{2})*\z"
OBJECT = "map<string,variant>"
# Numbers that a DOUBLE may not preserve: more than 15 significant digits, or an exponent near its limit.
IMPRECISE = r"(?<![\d.])(?=[0.]*+(?:\d\.?){15}[0.]*[1-9]|[0.]{300}|[\d.]++[eE]-\d{3})[\d.]+(?:[eE][+-]?\d+)?"
COLLISION = "has two fields whose names differ only in case or spaces"
UNKNOWN_FIELD_REMEDY = "; set the topic's unknown.columns=add to add it, or unknown.columns=ignore to drop it"
HEADERS_FORM = 'headers should be [["name", value], …] with values that are integers, text, {"hex": "…"} or null'


def convert_variant(
    json: Column,
    data_type: DataType,
    where: str,
    *,
    document: Column,
    fields: Column | None = None,
    formats: ValueFormats = NO_FORMATS,
    ignore_unknown: bool = False,
) -> tuple[Column, Column]:
    """Convert a VARIANT column to a declared type.

    Args:
        where: The name of the value in error messages.
        document: The JSON text that contains the value.
        fields: For a struct, the object's fields under their declared names, from `columns.build_match_sql`.
        formats: How strings spell dates and numbers.
        ignore_unknown: Drop undeclared fields, at any depth, instead of reporting them.

    Returns:
        The converted value, and an error message that is NULL for valid values.
    """
    remedy = None if ignore_unknown else "" if where == "key" else UNKNOWN_FIELD_REMEDY
    value, problem = _Converter(document, formats, remedy).convert(json, data_type, F.lit(where), fields)
    problems = _detect_envelopes(json, data_type, where)
    if fields is not None:
        collides = fields.isNull() & F.try_variant_get(json, "$", OBJECT).isNotNull()
        problems.append(F.when(collides, f"{where} {COLLISION}"))
    return value(), F.coalesce(*problems, problem())


def _detect_envelopes(json: Column, data_type: DataType, where: str) -> list[Column]:
    """Build the errors for undecoded Debezium messages. Ignoring their fields as unknown would store rows of NULLs."""
    problems = []
    for wrapper, marker in (("after", "source.connector"), ("payload", "schema.fields")):
        if is_struct(data_type) and wrapper not in data_type.names:
            has_wrapper, has_marker = (
                F.try_variant_get(json, f"$.{path}", "variant").isNotNull() for path in (wrapper, marker)
            )
            message = f"{where} looks like a Debezium message, with its columns in {wrapper}; set decode to debezium"
            problems.append(F.when(has_wrapper & has_marker, message))
    return problems


# Builders of a converted value and of its problem. They are lazy because a Spark lambda needs only one of the two.
Conversion = tuple[Callable[[], "Column"], Callable[[], "Column"]]


@dataclass(frozen=True)
class _Converter:
    """Builds conversions. ``remedy`` ends the message for an unknown field; if it is None, those are allowed."""

    document: Column
    formats: ValueFormats
    remedy: str | None

    def convert(self, json: Column, data_type: DataType, where: Column, fields: Column | None = None) -> Conversion:
        from pyspark.sql.types import ArrayType, MapType, StructType

        name = data_type.simpleString()
        if name == "variant":
            return lambda: F.when(~F.is_variant_null(json), json), lambda: F.lit(None).cast("string")
        if isinstance(data_type, StructType):
            return self._convert_struct(json, data_type, where, fields)
        if isinstance(data_type, ArrayType):
            return self._convert_collection(json, name, data_type.elementType, where)
        if isinstance(data_type, MapType):
            entries = self._convert_collection(json, name, data_type.valueType, where)
            has_text_keys = data_type.keyType.simpleString() == "string"
            return entries if has_text_keys else self._convert_keys(json, entries, data_type.keyType, where)
        value = self._convert_scalar(json, data_type)

        def find_problem() -> Column:
            problem = self._report_null(json, value, name, where)
            if not is_exact_number(name):
                return problem
            message = f" has more digits than a JSON number preserves; write it as a string to store it as {name}"
            return problem.when(self._is_rounded(json), F.concat(where, F.lit(message)))

        return lambda: value, find_problem

    def _report_null(self, json: Column, converted: Column, type_name: str, where: Column) -> Column:
        """Report a JSON value other than null whose conversion is NULL."""
        message = describe_mismatch(where, F.to_json(json), type_name, self.formats)
        return F.when(converted.isNull() & F.try_variant_get(json, "$", "string").isNotNull(), message)

    def _is_rounded(self, json: Column) -> Column:
        """Test whether digits were lost because Spark parses an exponent, or over 38 digits, as a DOUBLE."""
        # Java prints some doubles with spurious digits, so the printed form is searched too.
        texts = F.concat_ws(" ", self.document, F.try_variant_get(json, "$", "string"))
        imprecise = F.regexp_extract_all(texts, F.lit(IMPRECISE), 0).try_cast("array<double>")
        magnitude = F.abs(F.try_variant_get(json, "$", "double"))
        return F.schema_of_variant(json).eqNullSafe("DOUBLE") & F.array_contains(imprecise, magnitude)

    def _convert_scalar(self, json: Column, data_type: DataType) -> Column:
        """Convert a JSON scalar. The result is NULL unless there is one lossless reading."""
        name = data_type.simpleString()
        tag = F.schema_of_variant(json)
        text = F.try_variant_get(json, "$", "string")
        if name == "string":
            return F.when(tag == "STRING", text)
        if name == "binary":
            hexed = F.try_variant_get(json, "$.hex", "string")
            is_hex = (tag == "OBJECT<hex: STRING>") & hexed.rlike(HEX)
            return F.when(tag == "STRING", text.cast("binary")).when(is_hex, F.unhex(hexed))
        if name == "boolean":
            return F.when(F.lower(text).isin("true", "false"), text.try_cast(name))
        parsed = parse_text(text, name, self.formats)
        if name in numbers.FLOATS:
            number = F.try_variant_get(json, "$", name)
            return F.when(tag == "STRING", parsed).when((tag != "BOOLEAN") & numbers.is_finite(number), number)
        if name in times.DATETIME_PATTERNS and not times.choose_patterns(name, self.formats):
            millis = F.try_variant_get(json, "$", "bigint")
            is_evident = F.abs(millis.cast("double")).between(*times.EVIDENT_MILLIS)
            counted = F.when(is_evident, times.convert_valid_micros(millis * 1000, name))
            return F.when(tag == "BIGINT", counted).otherwise(parsed)
        if is_exact_number(name) and numbers.has_separators(self.formats):
            return F.when(tag == "STRING", parsed).otherwise(parse_text(text, name, None))
        return parsed

    def _convert_collection(self, json: Column, name: str, element_type: DataType, where: Column) -> Conversion:
        is_map = name.startswith("map")
        path = F.concat(where, F.lit("[]"))
        elements = F.try_variant_get(json, "$", OBJECT if is_map else "array<variant>")

        def build_value() -> Column:
            if is_map:
                return F.transform_values(elements, lambda _, item: self.convert(item, element_type, path)[0]())
            return F.transform(elements, lambda item: self.convert(item, element_type, path)[0]())

        def find_problem() -> Column:
            items = F.map_values(elements) if is_map else elements
            problems = F.transform(items, lambda item: self.convert(item, element_type, path)[1]())
            return self._report_null(json, elements, name, where).otherwise(_pick_first(problems))

        return build_value, find_problem

    def _convert_keys(self, json: Column, entries: Conversion, key_type: DataType, where: Column) -> Conversion:
        """Convert the keys of a map, which JSON writes as strings."""
        names = F.map_keys(F.try_variant_get(json, "$", OBJECT))
        path = F.concat(where, F.lit("[]"))
        keys = F.transform(names, lambda name: self.convert(name.cast("variant"), key_type, path)[0]())
        is_valid = F.size(F.array_distinct(F.array_compact(keys))) == F.size(names)

        def find_problem() -> Column:
            problems = F.transform(names, lambda name: self.convert(name.cast("variant"), key_type, path)[1]())
            collision = F.when(~is_valid, F.concat(where, F.lit(" has two keys that are spellings of the same value")))
            return F.coalesce(entries[1](), _pick_first(problems), collision)

        return lambda: F.when(is_valid, F.map_from_arrays(keys, F.map_values(entries[0]()))), find_problem

    def _convert_struct(self, json: Column, struct: StructType, where: Column, matched: Column | None) -> Conversion:
        """Convert an object, with one expression per field, or one per type that many fields share."""
        fields = F.try_variant_get(json, "$", OBJECT) if matched is None else matched
        by_type: dict[DataType, list[str]] = {}
        for field in struct.fields:
            by_type.setdefault(field.dataType, []).append(field.name)
        groups = {data_type: names for data_type, names in by_type.items() if len(names) > MAX_INLINE_FIELDS}

        def get_field(name: str) -> Column:
            # A path avoids building the map again for each use.
            by_path = matched is None and re.fullmatch(r"\w+", name)
            return F.try_variant_get(json, f"$.{name}", "variant") if by_path else fields[name]

        inline = {
            field.name: self.convert(get_field(field.name), field.dataType, F.concat(where, F.lit(f".{field.name}")))
            for field in struct.fields
            if field.dataType not in groups
        }

        def convert_group(data_type: DataType, part: int) -> Column:
            def convert_fields(bound: Column) -> Column:
                return F.transform(
                    F.expr(build_names_sql(groups[data_type])),
                    lambda name: self.convert(bound[name], data_type, F.concat_ws(".", where, name))[part](),
                )

            return _bind(fields, convert_fields) if matched is None else convert_fields(fields)

        def assemble(arrays: Column | None) -> Column:
            values = {name: build() for name, (build, _) in inline.items()}
            for number, names in enumerate(groups.values()):
                assert arrays is not None
                array = arrays[f"col{number + 1}"]
                values |= {name: array[index] for index, name in enumerate(names)}
            return F.struct(*[values[name] for name in struct.names]).cast(format_ddl(struct))

        def build_value() -> Column:
            arrays = [convert_group(data_type, 0) for data_type in groups]
            return F.when(fields.isNotNull(), _bind(F.struct(*arrays), assemble) if arrays else assemble(None))

        def find_problem() -> Column:
            problem = self._report_null(json, fields, struct.simpleString(), where)
            if self.remedy is not None:
                unknown = F.array_except(F.map_keys(fields), F.expr(build_names_sql(struct.names)))
                message = F.concat(
                    F.lit(WRONG_FIELDS_PREFIX),
                    where,
                    F.lit(" has an unknown field "),
                    F.get(unknown, 0),
                    F.lit(self.remedy),
                )
                problem = problem.when(F.size(unknown) > 0, message)
            shared = [_pick_first(convert_group(data_type, 1)) for data_type in groups]
            return coalesce_problems([problem, *[find() for _, find in inline.values()], *shared])

        return build_value, find_problem


def _bind(column: Column, use: Callable[[Column], Column]) -> Column:
    """Evaluate an expression once, however often ``use`` refers to it."""
    return F.transform(F.array(column), use)[0]


def _pick_first(problems: Column) -> Column:
    """Return the first non-NULL element of an array."""
    return F.try_element_at(F.array_compact(problems), F.lit(1))


def convert_headers(json: Column) -> tuple[Column, Column]:
    """Convert ``[[name, value], …]`` to record headers, and return them with an error column.

    Integers become 8 big-endian bytes, strings UTF-8, and ``{"hex": …}`` the given bytes. Null stays null.
    """
    absent = json.isNull() | (F.schema_of_variant(json) == "VOID")
    pairs = F.try_variant_get(json, "$", "array<array<variant>>")

    def header(pair: Column) -> Column:
        value = F.try_element_at(pair, F.lit(2))
        tag = F.schema_of_variant(value)
        number = F.try_variant_get(value, "$", "bigint")
        hexed = F.try_variant_get(value, "$.hex", "string")
        data = (
            F.when(tag == "BIGINT", F.unhex(F.lpad(F.hex(number), 16, "0")))
            .when(tag == "STRING", F.encode(F.try_variant_get(value, "$", "string"), "UTF-8"))
            .when((tag == "OBJECT<hex: STRING>") & hexed.rlike(HEX), F.unhex(hexed))
        )
        return F.struct(
            F.try_variant_get(F.try_element_at(pair, F.lit(1)), "$", "string").alias("key"), data.alias("value")
        )

    def fits(pair: Column) -> Column:
        name = F.try_element_at(pair, F.lit(1))
        value = F.try_element_at(pair, F.lit(2))
        known = value.isNull() | (F.schema_of_variant(value) == "VOID") | header(pair)["value"].isNotNull()
        return (F.size(pair) == 2) & F.coalesce(F.schema_of_variant(name) == "STRING", F.lit(False)) & known

    problem = F.when(~absent & ~F.coalesce(F.forall(pairs, fits), F.lit(False)), HEADERS_FORM)
    return F.when(problem.isNull(), F.transform(pairs, header)), problem
