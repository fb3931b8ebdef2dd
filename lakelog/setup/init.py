"""Derive a topic's section of lakelog.toml from a sample of its source, as ``lakelog init`` does."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest, extend_message
from lakelog.ingest.columns import fold_name, is_struct, match_names
from lakelog.ingest.inputs.drift import drop_untyped
from lakelog.ingest.inputs.inference import split_schema
from lakelog.ingest.inputs.mapping import apply_mapping
from lakelog.ingest.inputs.tabular import flatten_type
from lakelog.ingest.messages.kafka import DerivedTopic
from lakelog.model import soft_deletes
from lakelog.model.config import AUTO_VECTORS, INFERRED, did_you_mean
from lakelog.model.delete_signs import find_markers, list_delete_words
from lakelog.model.hints import command_hint, name_invocation, name_option, spell_option, spell_options
from lakelog.model.input_settings import ALL_COLUMNS, ALLOWED_HAZARDS, EXCEPT, IGNORED_DELETE, PADDED_KEY
from lakelog.model.mapping import MAPPING_OPTIONS, RowMapping, find_references
from lakelog.model.records import FLAT_FIELDS, UNUSED_FIELD, Types, format_ddl
from lakelog.model.text import get_hinted_topic
from lakelog.model.topic_defaults import choose_for_init
from lakelog.model.transform import INPUT_TYPES
from lakelog.model.widening import MAX_PRECISION, build_struct
from lakelog.publishing.target import SETTING, is_enabled
from lakelog.setup import sample_checks
from lakelog.sources.files.options import FOLDER_OPTIONS
from lakelog.sources.sample import Additions, Chosen, Sample, Sampler
from lakelog.storage import frames, tables
from lakelog.storage.change_feed import FEED_COLUMNS

if TYPE_CHECKING:
    from pyspark.sql import SparkSession
    from pyspark.sql.types import StructType


# The value of an option that declines its proposal.
NONE = "none"
KEYWORDS = ("and", "or", "not", "in", "is", "like", "null", "true", "false", NONE)
PARTS_BY_DATE = "parts_by_date"
# The options that a later file can show to be needed, and that a stopped load then asks for.
TEXT_OPTIONS = ("null", "quote", "escapes")
# The options of a source that can change without making it another topic.
ADJUSTABLE = (
    *TEXT_OPTIONS,
    *(name for name, option in FOLDER_OPTIONS.items() if option.adjustable),
    "options",
    "starting_offsets",
    "max_offsets",
    "missing_keys",
    "resync",
    "starting_version",
    "reload_without_feed",
    "removed_rows",
)
COMMENT_CLAUSE = re.compile(r" COMMENT '(?:[^'\\]|\\.)*'")
WIDE_KEY_TYPES = r"BIGINT|STRING|DECIMAL\(\d+,\d+\)"
SETTING_COMMENTS = {
    SETTING: "publish.table keeps an ordinary Delta table with the live rows.",
    AUTO_VECTORS: "deletion.vectors.auto keeps merges into the latest table cheap as the topic grows.",
    INFERRED: 'The types of inferred.columns widen to fit later input. "*,-amount" means all columns except amount.',
}
COMMENTS = {
    "key": "The columns that identify a row.",
    "value": "The other columns. To add or widen one, edit this line and run `lakelog apply`.",
    "order_by": "Of the changes to a row, the highest value wins, whenever it arrives.",
    "after": "`lakelog run --all` loads these topics first, and waits while one of them is not up to date.",
    "sources": "`lakelog run --all` loads what is new here, exactly once.",
}


@dataclass(frozen=True)
class Choices:
    """What the user has decided, as the text of each option. None is undecided, and `NONE` declines."""

    key_columns: str | None = None
    order_by: str | None = None
    delete_when: str | None = None
    sync: bool | None = None

    def format_options(self) -> str:
        """Format the decided choices as command-line options, or as the keywords of a Python call."""
        return spell_options(**vars(self))


def split_names(text: str | None) -> list[str]:
    """Return the columns that an option names."""
    return [] if text in (None, NONE) else [name.strip() for name in str(text).split(",") if name.strip()]


def describe_section(section: Mapping[str, Any]) -> dict[str, str]:
    """Return the comment above each entry of a section. Only the settings that it has are explained."""
    lines = [text for name, text in SETTING_COMMENTS.items() if name in section.get("settings", {})]
    return {**COMMENTS, "settings": "\n".join(lines)}


def declare_types(spark: SparkSession, sample: Sample | DerivedTopic, text: str) -> Sample | DerivedTopic:
    """Replace the inferred types of the columns in ``text``, such as ``zip STRING, price DECIMAL(18,4)``."""
    from pyspark.sql.types import StructType

    declared = frames.parse_type(spark, text, what=name_option("types"))
    if not isinstance(declared, StructType):
        raise InvalidRequest(
            f"{spell_option('types', text)} names no column.", effect=NOTHING_WRITTEN, fix="Write it as 'zip STRING'."
        )
    if isinstance(sample, DerivedTopic):
        return _declare_message_types(spark, sample, declared)
    names = _find_columns(sample, declared.names, name_option("types"))
    columns = {column.name: column.dataType for column in sample.schema}
    columns |= {name: column.dataType for name, column in zip(names, declared, strict=True)}
    return replace(sample, schema=build_struct(columns), declared=tuple(names))


def _declare_message_types(spark: SparkSession, topic: DerivedTopic, declared: StructType) -> DerivedTopic:
    """Replace the types of fields in the key and the value of change messages."""
    sides = {side: frames.parse_type(spark, getattr(topic, side), what=side) for side in ("key", "value")}
    fields = {side: flatten_type(side, data_type) for side, data_type in sides.items()}
    columns = Sample(build_struct(fields["key"] | fields["value"]), rows=(), inputs={})
    names = _find_columns(columns, declared.names, name_option("types"))
    types = {name: column.dataType for name, column in zip(names, declared, strict=True)}
    changed: dict[str, Any] = {}
    for side, of_side in fields.items():
        if not types.keys().isdisjoint(of_side):
            replaced = {name: types.get(name, data_type) for name, data_type in of_side.items()}
            changed[side] = format_ddl(build_struct(replaced) if is_struct(sides[side]) else replaced[side])
    return replace(topic, **changed)


def impose_types(sample: Sample, columns: StructType, order: Collection[str]) -> Sample:
    """Give a sample the types of an adopted table's columns. Of its other columns, only ``order`` will be stored."""
    imposed = {fold_name(column.name): column.dataType for column in columns}
    types = {column.name: imposed.get(fold_name(column.name), column.dataType) for column in sample.schema}
    declared = [name for name in types if name in sample.declared or fold_name(name) in imposed]
    stated = [
        name for name in types if name in (*sample.stated, *declared) or fold_name(name) not in map(fold_name, order)
    ]
    return replace(sample, schema=build_struct(types), declared=tuple(declared), stated=tuple(stated))


def find_dumps(sampler: Sampler[Any], sample: Sample, choices: Choices) -> str | None:
    """Say why the newest files look like full dumps. None if they do not, or if the choices settle the question."""
    has_deletes = choices.delete_when not in (None, NONE, "")
    if choices.sync is not None or has_deletes:
        return None
    keys = _find_columns(sample, split_names(choices.key_columns), name_option("key_columns"))
    return sampler.find_dumps(sample, keys)


def has_unknown_names(sample: Sample, *conditions: str | None) -> bool:
    """Return whether conditions have a word that is neither a column nor a common keyword. Spark must check it."""
    known = {*map(str.lower, sample.schema.names), *KEYWORDS}
    return any(path[0].lower() not in known for path in find_references(*conditions))


def list_types(schema: StructType) -> dict[str, str]:
    """Return the name of each column's type."""
    return {column.name: column.dataType.simpleString() for column in schema}


def resolve_choices(sample: Sample | DerivedTopic, choices: Choices, source: Mapping[str, Any]) -> Chosen:
    """Find the chosen columns in the sample, and add the other choices to the source's table.

    Raises:
        InvalidRequest: A choice names a column that the sample lacks, or orders by the key.
    """
    source = dict(source)
    if choices.delete_when not in (None, NONE, ""):
        source["delete_when"] = choices.delete_when
    if choices.sync is not None:
        source["sync"] = choices.sync
    keys = split_names(choices.key_columns)
    order = split_names(choices.order_by)
    if isinstance(sample, Sample):
        keys = _find_columns(sample, keys or sample.key_columns, name_option("key_columns"))
        order = _find_columns(sample, order, name_option("order_by"))
        if set(keys) & set(order):
            raise InvalidRequest(
                f"{spell_option('order_by', choices.order_by)} names a key column, which is the same in all changes of"
                " a row.",
                effect=NOTHING_WRITTEN,
                fix=f"Name a column that grows with each change, or give {spell_option('order_by', NONE)}.",
            )
    declines_deletes = choices.delete_when in (NONE, "")
    return Chosen(
        keys, order, by_arrival=choices.order_by == NONE, source_table=source, declines_deletes=declines_deletes
    )


def build_section(
    spark: SparkSession | None,
    sample: Sample | DerivedTopic,
    chosen: Chosen,
    declare: Callable[[], Additions],
    defaults: Mapping[str, Any],
    *,
    in_catalog: bool,
) -> tuple[dict[str, Any], list[str]]:
    """Return the topic's section without the lake's ``defaults``, and warnings.

    ``declare`` returns what the source adds, and is called after the conditions are checked. That needs a session.

    Raises:
        InvalidRequest: A condition is invalid, or a choice does not fit the source.
    """
    order = list(chosen.order)
    settings = choose_for_init(defaults, is_latest_private=in_catalog or is_enabled(defaults.get(SETTING, True)))
    if isinstance(sample, DerivedTopic):
        types = {"key": sample.key, "value": sample.value}
        warnings = list(sample.warnings)
        if not order:
            settings |= sample.config
    else:
        flag = soft_deletes.Flag.parse(defaults.get(soft_deletes.SETTING, ""))
        types, inferred, warnings = _derive_types(spark, sample, chosen.keys, order, chosen.source_table, flag)
        if ALLOWED_HAZARDS not in defaults and (allowed := _list_allowed_hazards(sample, chosen)):
            settings[ALLOWED_HAZARDS] = ",".join(allowed)
        settings[INFERRED] = ",".join(inferred)
        if chosen.adopted_table is None and is_enabled(defaults.get(SETTING, True)):
            _reject_reserved_names(types["value"])
    additions = declare()
    content = {
        **types,
        "order_by": order[0] if len(order) == 1 else order,
        "settings": {**settings, **additions.settings},
        "sources": [{**chosen.source_table, **additions.source}],
        "partitions": additions.partitions,
    }
    return {name: value for name, value in content.items() if value}, [*warnings, *additions.warnings]


def _list_allowed_hazards(sample: Sample, chosen: Chosen) -> list[str]:
    """List the hazards that the sample or the user's choices show to be intended."""
    allowed = []
    if sample_checks.has_fixed_width_keys(sample, chosen.keys):
        allowed.append(PADDED_KEY)
    # An adopted table has the rows that its old job kept.
    keeps_marked = chosen.declines_deletes or (chosen.adopted_table and "delete_when" not in chosen.source_table)
    if keeps_marked and any(map(list_delete_words, sample.schema.names)):
        allowed.append(IGNORED_DELETE)
    return allowed


def _reject_reserved_names(value: str) -> None:
    """Reject a column that the published table, which has a change feed of its own, could not have."""
    if match := re.search(rf"(?:^|, )({'|'.join(FEED_COLUMNS)}) ", value):
        name = match[1]
        select = spell_option("select", f"* EXCEPT ({name}), {name} AS {name.removeprefix('_')}")
        raise InvalidRequest(
            f"A Delta table cannot have the column {name}.", effect=NOTHING_WRITTEN, fix=f"Rename it, as in {select}."
        )


def _find_columns(sample: Sample, names: Sequence[str], option: str) -> list[str]:
    known = sample.schema.names
    spellings = match_names(names, known)
    for name in names:
        if spellings.get(name, name) not in known:
            raise InvalidRequest(
                f"{option}: the source has no column {name}.{did_you_mean(name, known)}",
                effect=NOTHING_WRITTEN,
                fix=f"Columns: {', '.join(known)}.",
                column=name,
            )
    return [spellings.get(name, name) for name in names]


def _derive_types(
    spark: SparkSession | None,
    sample: Sample,
    keys: Sequence[str],
    order: Sequence[str],
    source: Mapping[str, Any],
    flag: soft_deletes.Flag | None = None,
) -> tuple[dict[str, str], list[str], list[str]]:
    """Return the key and value types, the items of ``inferred.columns``, and warnings.

    A column that only marks deletes is not part of the table. An empty one is added when its type is known.
    """
    from pyspark.sql.types import BooleanType, DecimalType, IntegralType, LongType

    columns = {column.name: column.dataType for column in sample.schema}
    warnings = list(sample.warnings)
    condition = source.get("delete_when", "")
    operands = [path[0].lower() for path in find_references(condition)]
    markers = [one for one in find_markers(list_types(sample.schema), sample.rows) if one.column.lower() in operands]
    for marker in markers:
        if marker.column not in (*keys, *order):
            del columns[marker.column]
    mapping = RowMapping.of(*map(source.get, MAPPING_OPTIONS))
    if flag is not None and flag.is_read_by(condition):
        # The flag of deleted rows takes the place of the source's own.
        columns = {
            name: kind for name, kind in columns.items() if name.lower() != flag.name.lower() or name in (*keys, *order)
        }
    inferred = [name for name in columns if name not in (*sample.declared, *sample.stated)]
    for name in order:
        if name in inferred:
            warnings += sample_checks.check_order(sample, name)
        elif name not in sample.declared:
            sample_checks.check_stated_order(sample, name)
    read = {path[0].lower() for path in find_references(condition, source.get("where"))}
    values = [name for name in inferred if name not in (*keys, *FLAT_FIELDS)]
    awaited = [name for name in values if drop_untyped(columns[name]) is None and name.lower() not in read]
    changing = [ALL_COLUMNS, *awaited, *(EXCEPT + name for name in sample.declared)]
    warnings += sample_checks.find_doubtful_types(sample, inferred, awaited)
    warnings += sample_checks.find_stray_texts(sample, [name for name in inferred if name.lower() not in read])
    warnings += sample_checks.find_mixed_fields(sample, inferred)
    columns = {name: columns[name] for name in columns if name not in awaited}
    # A key cannot be widened later.
    for name in set(keys).intersection(inferred):
        key_type = columns[name]
        if isinstance(key_type, IntegralType):
            columns[name] = LongType()
        elif isinstance(key_type, DecimalType):
            columns[name] = DecimalType(MAX_PRECISION, key_type.scale)
    if columns.keys() <= set(keys):
        columns[UNUSED_FIELD] = BooleanType()
    types = split_schema(spark, build_struct(columns), keys, stated=sample.stated, comments=sample.comments)
    if mapping.transforms and spark is not None:
        parsed = Types(*(frames.parse_type(spark, types[side], what=side) for side in ("key", "value")))
        _check_mapping(sample, mapping, parsed)
    for marker in markers:
        warnings += sample_checks.find_missed_deletes(marker, condition)
    return types, changing, warnings


def _check_mapping(sample: Sample, mapping: RowMapping, types: Types) -> None:
    """Check a mapping against each layout, because the first file that it does not fit would stop every run."""
    errors = {}
    for name, open_input in sample.inputs.items():
        try:
            with tables.translate_input_errors():
                apply_mapping(open_input(), mapping, types, raw=False, ignore_unknown=False)
        except InvalidRequest as error:
            errors[name] = error
    for name, failure in errors.items():
        if len(errors) < len(sample.inputs):
            append = command_hint("append()", "append", get_hinted_topic(), "FILE")
            extend_message(
                failure,
                before=f"{name}:",
                after="If this file is a first full export, move it out of the directory and repeat"
                f" {name_invocation()}. Then load it with {append}, before the first run.",
            )
        raise failure


def is_same_topic(
    existing: Mapping[str, Any], section: Mapping[str, Any], *, compare_value: bool, given_formats: Collection[str]
) -> bool:
    """Return whether two sections make the same choices. What varies with the sample is not compared.

    Args:
        compare_value: The user has given value types, which were therefore not only inferred.
        given_formats: The entries of the source's ``decode`` that the user has given.
    """

    def get_type(declared: Mapping[str, Any], side: str) -> str:
        return COMMENT_CLAUSE.sub("", declared.get(side, ""))

    # A sample may lack the keys that made the topic's type wider than BIGINT.
    key = re.sub(r"\b(BIG)?INT\b", lambda match: rf"({match[0]}|{WIDE_KEY_TYPES})", re.escape(get_type(section, "key")))
    # A narrower decimal key is the same choice.
    key = key.replace(rf"DECIMAL\({MAX_PRECISION},", r"DECIMAL\(\d+,")
    if not re.fullmatch(key, get_type(existing, "key")):
        return False
    if compare_value and any(get_type(existing, side) != get_type(section, side) for side in ("key", "value")):
        return False
    has_same_sources = _list_sources(existing, given_formats) == _list_sources(section, given_formats)
    return has_same_sources and existing.get("order_by") == section.get("order_by")


def _list_sources(section: Mapping[str, Any], given_formats: Collection[str]) -> list[Any]:
    """List a section's sources without their `ADJUSTABLE` options and the formats and types that were detected."""
    sources = []
    for source in section.get("sources", ()):
        if isinstance(source, Mapping):
            source = {"select": "*", **source, **dict.fromkeys((*ADJUSTABLE, INPUT_TYPES))}
            if isinstance(source.get("decode"), Mapping):
                source["decode"] = {name: source["decode"].get(name) for name in given_formats}
        sources.append(source)
    return sources
