"""The ``decode`` setting, and the decoding of raw, JSON, Avro and Protobuf messages in Spark expressions.

JSON is as strict as NDJSON: nothing is rounded, truncated or guessed. A message that cannot be decoded is an invalid
record, which fails the batch or is quarantined. Change events and all else that `Decoding.needs_python` are decoded by
`lakelog.ingest.messages.decoder`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidConfig, InvalidRequest
from lakelog.ingest.columns import build_match_sql, is_struct, list_names
from lakelog.ingest.files.ndjson import has_lone_surrogate, is_single_value, parse_framed
from lakelog.ingest.limits import TOO_DEEP, is_too_deep
from lakelog.ingest.messages import text_keys, wire
from lakelog.ingest.messages.format import MessageFormat
from lakelog.ingest.messages.formats import FORMATS
from lakelog.ingest.messages.options import CHANGE_OPTIONS, Choices, find_choices, has_layout, validate_option
from lakelog.ingest.messages.parsing import REGISTRY_ADVICE, describe_not_json
from lakelog.ingest.messages.values import NANOSECOND_OPTION
from lakelog.ingest.values.conversion import convert_column
from lakelog.ingest.values.variant import OBJECT, convert_variant
from lakelog.model.config import did_you_mean
from lakelog.model.spark_functions import F
from lakelog.model.text import choose_hint

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame
    from pyspark.sql.types import DataType, StructField

SIDES = ("key", "value")
# The formats that take schemas from files.
SCHEMA_FORMATS = ("avro", "debezium", "protobuf")


@dataclass(frozen=True)
class Decoding:
    """How to decode messages.

    Attributes:
        settings: The result of `normalize_decode`.
        readers: For each side that is binary or framed by a Schema Registry, the reader that converts it to JSON.
    """

    settings: Mapping[str, str] = field(default_factory=dict)
    readers: Mapping[str, wire.WireReader] = field(default_factory=dict)

    @classmethod
    def of(cls, decode: str | Mapping[str, Any], where: str) -> Decoding:
        """Parse a ``decode`` setting and read its schema files. ``where`` names the setting in error messages.

        Raises:
            InvalidConfig: A format, an option or a schema file is invalid.
        """
        settings = normalize_decode(decode, where)
        readers = wire.build_readers(settings, where)
        # Registry options may hold credentials, and the settings are sent to executors.
        return cls({name: value for name, value in settings.items() if not wire.is_option(name)}, readers)

    @property
    def forms(self) -> dict[str, str]:
        """The format of each side that has one."""
        return {side: self.settings[side].partition(":")[0] for side in SIDES if side in self.settings}

    @property
    def value_format(self) -> type[MessageFormat]:
        """The format of the values, for the Python decoder."""
        return FORMATS[self.forms.get("value", "json")]

    @property
    def needs_python(self) -> bool:
        """Whether the formats or options are beyond `decode_side`. Protobuf's reader cuts its own timestamps."""
        truncates = self.settings.get(NANOSECOND_OPTION) == "truncate" and self.forms.get("value") != "protobuf"
        has_connect = "value" in self.forms and "connect" in self.forms.values()
        return self.value_format.has_changes or has_layout(self.settings) or has_connect or truncates

    def find_text_key(self, key_type: DataType) -> StructField | None:
        """Return the field that a plain text key fills: the only one of a key that has no format or layout."""
        return None if "key" in self.forms or has_layout(self.settings) else text_keys.find_only_field(key_type)

    def decode_side(
        self,
        rows: DataFrame,
        side: str,
        data_type: DataType,
        *,
        ignore_unknown: bool = False,
        repeated: str | None = None,
    ) -> tuple[DataFrame, Column, Column]:
        """Decode the keys or the values. Returns the rows with intermediate columns, the result and its problem.

        A side that has a format needs the columns of `KafkaRecords.add_texts`.
        ``repeated`` names a field of the key that a value may have too. It moves to the column ``value_repeated``.

        Raises:
            InvalidRequest: The side has no format, and its type needs one.
        """
        if side == "key" and (key_field := self.find_text_key(data_type)):
            return rows, *text_keys.decode_text_key(key_field)
        if side not in self.forms:
            return rows, *_keep_raw(side, data_type)
        framed = parse_framed(f"{side}_text")
        rows = rows.withColumn(f"{side}_halves", F.try_variant_get(framed, "$", "map<string,variant>"))
        document = F.when(is_single_value(F.col(f"{side}_halves")), F.try_element_at(f"{side}_halves", F.lit("")))
        rows = rows.withColumn(f"{side}_json", document)
        if self.forms[side] in ("debezium", "connect"):
            rows = rows.withColumn(f"{side}_json", _strip_schema(F.col(f"{side}_json")))
        fields = None
        if is_struct(data_type):
            rows = rows.withColumn(f"{side}_object", F.try_variant_get(f"{side}_json", "$", OBJECT))
            names = [*list_names(side, data_type), *([repeated] if repeated else [])]
            matched = F.expr(build_match_sql(f"{side}_object", names))
            rows = rows.withColumn(f"{side}_fields", matched)
            fields = F.col(f"{side}_fields")
            if repeated:
                rows = rows.withColumn("value_repeated", F.try_element_at(fields, F.lit(repeated)))
                rows = rows.withColumn(f"{side}_fields", F.map_filter(fields, lambda name, _: name != repeated))
        value, mismatch = convert_variant(
            F.col(f"{side}_json"),
            data_type,
            side,
            document=F.col(f"{side}_text"),
            fields=fields,
            ignore_unknown=ignore_unknown,
        )
        deep = F.when(F.isnull(f"{side}_json") & is_too_deep(f"{side}_text"), f"{side} {TOO_DEEP}")
        return rows, value, F.coalesce(F.col(f"{side}_problem"), deep, _find_syntax_problem(side), mismatch)


def normalize_decode(decode: str | Mapping[str, Any], where: str, folder: str | Path | None = None) -> dict[str, str]:
    """Validate a ``decode`` setting, without any I/O, and return it as a flat mapping.

    A string is the format of both sides. Nested tables become dotted names. Schema files are resolved against
    ``folder`` if it is given.

    Raises:
        InvalidConfig: A format or an option is invalid.
    """
    settings = _flatten(dict.fromkeys(SIDES, decode) if isinstance(decode, str) else decode, where)
    for side in SIDES:
        if side in settings:
            _validate_format(side, settings[side], where)
    options = _list_options(FORMATS[settings.get("value", "json").partition(":")[0]])
    for name, value in settings.items():
        if (choices := find_choices(name, options)) is not None:
            validate_option(name, value, choices, where)
        elif name not in SIDES and not wire.is_option(name):
            raise _build_option_error(name, options, where)
    if "value" not in settings and (own := sorted(settings.keys() & options.keys())):
        raise InvalidConfig(
            f'{where}: {own[0]} requires a format for the values, such as value = "json".', setting=where
        )
    wire.validate(settings, where)
    for side in SIDES:
        name, _, files = settings.get(side, "").partition(":")
        if files and folder is not None:
            entries = [entry.strip().rpartition("=") for entry in files.split(";")]
            paths = [f"{schema_id}{equals}{Path(folder, file.strip())}" for schema_id, equals, file in entries]
            settings[side] = f"{name}:{';'.join(paths)}"
    return settings


def describe_decode(decode: str | Mapping[str, Any]) -> dict[str, str]:
    """Return a ``decode`` setting by dotted name, without the schema files, which move, and the registry's login."""
    described = {}
    for name, value in normalize_decode(decode, "decode").items():
        if not wire.is_option(name):
            described[f"decode.{name}"] = value.partition(":")[0] if name in SIDES else value
    return described


def _list_options(form: type[MessageFormat]) -> Choices:
    return {**(CHANGE_OPTIONS if form.has_changes else {}), **form.own_options}


def _build_option_error(name: str, options: Choices, where: str) -> InvalidConfig:
    if owners := [owner for owner, form in FORMATS.items() if find_choices(name, _list_options(form)) is not None]:
        return InvalidConfig(
            f"{where}: {name} applies only to these formats: {', '.join(owners)}. Set value to one of them, or remove"
            " the option.",
            setting=where,
        )
    known = (*SIDES, *options)
    return InvalidConfig(
        f"{where}: unknown option {name}.{did_you_mean(name, (*known, *wire.OPTIONS))} Options: {', '.join(known)},"
        " schema.registry.*.",
        setting=where,
    )


def _flatten(table: object, where: str) -> dict[str, str]:
    if not isinstance(table, Mapping):
        raise InvalidConfig(
            f"{where} must be a string or a table of options, not {type(table).__name__}.", setting=where
        )
    flat = {}
    for name, value in table.items():
        if isinstance(value, (str, int, float)):
            flat[str(name)] = str(value).lower() if isinstance(value, bool) else str(value)
        else:
            flat |= {f"{name}.{child}": text for child, text in _flatten(value, f"{where}.{name}").items()}
    return flat


def _validate_format(side: str, text: str, where: str) -> None:
    name, _, files = text.partition(":")
    if name not in FORMATS or (files and name not in SCHEMA_FORMATS):
        hint = did_you_mean(name, FORMATS) if name not in FORMATS else ""
        raise InvalidConfig(
            f"{where}.{side}: unknown format {text}.{hint} Formats: {', '.join(FORMATS)}, avro:FILE,"
            " avro:ID=FILE;ID=FILE, protobuf:FILE.",
            setting=where,
        )


def _keep_raw(side: str, data_type: DataType) -> tuple[Column, Column]:
    from pyspark.sql.types import BinaryType

    if data_type.simpleString() not in ("binary", "string"):
        example = choose_hint(f"decode={{'{side}': 'json'}}", f"--decode {side}=json")
        raise InvalidRequest(
            f"The topic's {side} is {data_type.simpleString()}, but messages contain bytes. Specify their format, for"
            f' example {example} (lakelog.toml: decode = {{{side} = "json"}}). Formats: json, debezium, avro:FILE,'
            " protobuf:FILE."
        )
    value, problem = convert_column(F.col(side), BinaryType(), data_type, side, text=False)
    return value, F.lit(None).cast("string") if problem is None else problem


def _find_syntax_problem(side: str) -> Column:
    """Build the error message for a side that is not JSON. It is NULL for valid JSON and for a NULL side."""
    text = F.col(f"{side}_text")
    problem = F.when(text.startswith("\0") & (F.octet_length(text) > 5), f"{side} is not JSON{REGISTRY_ADVICE}")
    problem = problem.when(~F.is_valid_utf8(text), f"{side} is not UTF-8 text")
    problem = problem.when(
        has_lone_surrogate(text), f"{side} has half of a surrogate pair (\\ud800 to \\udfff), which is not valid text"
    )
    problem = problem.when(text.isNotNull() & F.col(f"{side}_halves").isNull(), describe_not_json(side))
    return problem.when(text.isNotNull() & ~is_single_value(F.col(f"{side}_halves")), f"{side} is not one JSON value")


def _strip_schema(json: Column) -> Column:
    """Remove the schema that Kafka Connect's JSON converter may wrap around a message."""
    fields = F.try_variant_get(json, "$", "map<string,variant>")
    wrapped = (F.size(fields) == 2) & F.map_contains_key(fields, "schema") & F.map_contains_key(fields, "payload")
    return F.when(F.coalesce(wrapped, F.lit(False)), F.try_element_at(fields, F.lit("payload"))).otherwise(json)
