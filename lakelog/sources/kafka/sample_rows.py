"""Derive the columns of a topic, and the ``decode`` setting that fills them, from sampled messages, without Spark."""

from __future__ import annotations

import contextlib
import difflib
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import clean_name, fold_name
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.events import ChangeEvent
from lakelog.ingest.messages.formats.connect import collect_comments
from lakelog.ingest.messages.kafka import DerivedTopic, combine_tables, describe_table
from lakelog.ingest.messages.options import (
    KEY_COLUMN,
    KEY_IDENTIFIES_ROW,
    LAYOUT_OPTIONS,
    USE_LATEST,
    VALUE_COLUMN,
    DecodeOptions,
)
from lakelog.ingest.messages.primitives import LAYOUTS, PRIMITIVE_FORMATS
from lakelog.ingest.messages.reader import EventReader
from lakelog.ingest.messages.row_layout import is_object, parse_text_key
from lakelog.ingest.messages.shapes import VOID, convert_to_shape, convert_to_type
from lakelog.ingest.messages.stated import StatedSchema, complete_shape
from lakelog.ingest.messages.types import ISO_TIME, TypeCollector
from lakelog.ingest.messages.values import NANOSECOND_OPTION, NANOSECONDS, InvalidMessage
from lakelog.ingest.options import ValueFormats
from lakelog.model.hints import name_option
from lakelog.model.proposals import is_key_name
from lakelog.model.widening import build_struct
from lakelog.sources.kafka.detection import Messages, detect_formats, is_usual
from lakelog.sources.sample import Sample, guess_columns

# An offset range [first, end) by partition.
Spans = Mapping[int, tuple[int, int]]


@dataclass(frozen=True)
class MessageSample(Sample):
    """A sample of messages whose values are rows.

    Attributes:
        decode: The setting that reads them, apart from what depends on the user's later choices.
        precise: The columns that have times with fractions of a microsecond.
        spans: The sampled offsets.
    """

    decode: Mapping[str, str] = field(default_factory=dict)
    precise: Collection[str] = ()
    spans: Sequence[Spans] = ()


@dataclass(frozen=True)
class ChangeSample(DerivedTopic):
    """The topic for a sample of change events. ``decode`` and ``spans`` are as in `MessageSample`."""

    decode: Mapping[str, str] = field(default_factory=dict)
    spans: Sequence[Spans] = ()


def examine(
    messages: Messages, given: Mapping[str, str], keys: Sequence[str], *, unwraps: bool = True
) -> MessageSample | ChangeSample:
    """Find out how to read the messages, and which columns they have. Invalid messages are left out.

    ``given`` is the user's ``decode`` setting, and ``keys`` are the user's key columns. See `detect_formats`.

    Raises:
        InvalidRequest: No message can be read, or change events do not determine a topic.
    """
    decode = detect_formats(messages, given, unwraps=unwraps)
    decoding = Decoding.of(decode, "decode")
    has_schemas = any(reader.form not in PRIMITIVE_FORMATS for reader in decoding.readers.values())
    if has_schemas and not decoding.value_format.has_changes:
        decode.setdefault(USE_LATEST, "true")
    examination = _Examination(messages, decode, keys)
    return examination.describe_changes() if decoding.value_format.has_changes else examination.describe_rows()


class _Examination:
    """Reads a sample twice: as it is, to see how keys and values relate, and then with the options that follow."""

    def __init__(self, messages: Messages, decode: Mapping[str, str], keys: Sequence[str]) -> None:
        self._topic = messages.topic
        self._decode = dict(decode)
        self._user_keys = list(keys)
        self._decoding = Decoding.of(decode, "decode")
        self._keys = messages.read_side("key", self._decoding)
        self._values = messages.read_side("value", self._decoding)
        self._readable: list[tuple[bytes | None, bytes | None]] = []
        self._events = self._read_events()
        self._keyed = [event for event in self._events if event.key is not None]
        if 2 * len(self._keyed) < len(self._events):
            self._keyed = []

    def _read_events(self) -> list[ChangeEvent]:
        """Return the events that have a row, and note the readable messages."""
        settings = {name: text for name, text in self._decoding.settings.items() if name not in LAYOUT_OPTIONS}
        form = self._decoding.value_format
        has_text_keys = "key" not in settings and KEY_COLUMN in form.own_options
        reader = EventReader(form, DecodeOptions(settings), (), (), lambda _: None, lines=False, raw_keys=has_text_keys)
        events = []
        problems = []
        for (key, key_problem), (value, value_problem) in zip(self._keys.texts, self._values.texts, strict=True):
            try:
                if value_problem or key_problem:
                    raise InvalidMessage(f"value {value_problem}" if value_problem else f"key {key_problem}")
                for event in reader.read(key, value):
                    if has_text_keys and event.key is not None:
                        event.key = parse_text_key(event.key)
                    if event.row is not None:
                        events.append(event)
                if value is not None:
                    self._readable.append((key, value))
            except InvalidMessage as error:
                problems.append(str(error))
        if not events and (problems or not form.has_changes):
            raise self._build_error(problems[0] if problems else "value is null")
        return events

    def _build_error(self, problem: str) -> InvalidRequest:
        return InvalidRequest(
            f"No sampled message of {self._topic} has a row that can be read as {self._decode['value']}: {problem}.",
            effect=NOTHING_WRITTEN,
            fix=f"Name the format of the messages with {name_option('decode')}.",
        )

    def _collect(self, key_columns: Sequence[str], **overrides: str) -> tuple[TypeCollector, list[ChangeEvent]]:
        options = DecodeOptions({**self._decode, **overrides})
        collector = TypeCollector(self._decoding.value_format, options, {}, lines=False, key_columns=key_columns)
        events = []
        for key, value in self._readable:
            with contextlib.suppress(InvalidMessage):
                events += [event for event in collector.add(key, value) if event.row is not None]
        return collector, events

    def _list_key_fields(self) -> list[str]:
        """List the fields of the messages' keys. The list is empty if the keys are single values."""
        layouts = Counter(tuple(event.key) if is_object(event.key) else () for event in self._keyed)
        return list(layouts.most_common(1)[0][0]) if layouts else []

    def _find_repeating_column(self) -> str | None:
        """Return the field of the value that usually equals a key of one value. The user's key is preferred."""
        counts = Counter[str]()
        distinct = {str(event.key) for event in self._keyed}
        for event in self._keyed:
            key = next(iter(event.key.values()), None) if is_object(event.key) else event.key
            if is_object(event.row):
                counts.update(name for name, value in event.row.items() if _spells(key, value))
        wanted = set(map(fold_name, self._user_keys))
        usual = [name for name in counts if 2 * counts[name] >= len(self._keyed)]
        # A quantity can equal a small id by chance.
        is_chance = len(distinct) < 3 and all(len(key) < 3 for key in distinct)
        likely = [
            name
            for name in usual
            if fold_name(name) in wanted
            or is_key_name(name)
            or (counts[name] >= 0.9 * len(self._keyed) and not is_chance)
        ]
        return max(likely, key=lambda name: (fold_name(name) in wanted, counts[name], is_key_name(name)), default=None)

    def describe_changes(self) -> ChangeSample:
        """Derive the topic for change events."""
        decode = self._decode
        keys = self._user_keys
        fields = self._list_key_fields()
        if self._keyed and KEY_COLUMN in self._decoding.value_format.own_options and not (fields and "key" in decode):
            if not fields and (column := decode.get(KEY_COLUMN) or self._find_repeating_column()):
                decode[KEY_COLUMN] = column
                fields = [column]
            keys = keys or fields
            decode.setdefault(KEY_IDENTIFIES_ROW, "true" if fields and set(keys) == set(fields) else "false")
        table = combine_tables(self._collect(keys)[0], self._decoding)
        shapes = table.shapes["value"]
        precise = sorted(name for name in table.too_precise if "timestamp" in shapes.get(name, VOID))
        warnings = []
        if precise and NANOSECOND_OPTION not in decode:
            decode[NANOSECOND_OPTION] = "truncate"
            warnings.append(describe_truncation(precise))
        derived = describe_table(table, replace(self._decoding, settings=decode), keys)
        return ChangeSample(derived.key, derived.value, derived.config, (*derived.warnings, *warnings), decode)

    def describe_rows(self) -> MessageSample:
        """Derive the columns of messages whose values are rows. A schema's types win over what the values suggest."""
        if not is_usual(is_object(event.row) for event in self._events):
            self._decode.setdefault(VALUE_COLUMN, "value")
        spellings = {fold_name(name): name for event in self._events if is_object(event.row) for name in event.row}
        fields = self._name_key(spellings)
        key_columns = [spellings.get(fold_name(name), name) for name in fields]
        collector, events = self._collect(fields, **{KEY_IDENTIFIES_ROW: "true"})
        if not events:
            raise self._build_error("value has an invalid Kafka Connect schema")
        identifying = {*key_columns, *self._user_keys}
        rows = []
        precise = set()
        for event in events:
            key = event.key if type(event.key) is dict else {}
            row = {column: key.get(name) for column, name in zip(key_columns, fields, strict=True)} | event.row
            # Two keys must not become one, so a key keeps its digits.
            rows.append({name: value if name in identifying else _cut_times(value) for name, value in row.items()})
            precise |= {clean_name(name) for name in row if row[name] != rows[-1][name]}
        stated = self._state_columns(collector, events, [name for name in fields if fold_name(name) not in spellings])
        # A key cannot be widened later, although its schema can.
        stated.shape |= {name: "long" for name in identifying if stated.shape.get(name) in ("byte", "short", "integer")}
        guessed = convert_to_shape(guess_columns("ndjson", None, rows, ValueFormats(), self._user_keys))
        shapes = complete_shape(stated.shape, guessed)
        return MessageSample(
            schema=build_struct({name: convert_to_type(shape) for name, shape in shapes.items()}),
            rows=rows,
            inputs={},
            warnings=self._describe_doubts(spellings),
            key_columns=() if self._decode.get(KEY_IDENTIFIES_ROW) == "false" else tuple(map(clean_name, key_columns)),
            stated=tuple(name for name, shape in stated.shape.items() if shape != VOID),
            comments={".".join(path): comment for path, comment in stated.comments.items()},
            written_names=tuple(spellings.values()),
            decode=self._decode,
            precise=precise,
        )

    def _name_key(self, spellings: Mapping[str, str]) -> list[str]:
        """Return the columns for the message's key, and set ``key.column`` if the key does not name them itself.

        ``spellings`` has the fields of the values by their folded names.
        """
        fields = self._list_key_fields()
        if not self._keyed or len(fields) > 1:
            return fields
        if KEY_COLUMN not in self._decode:
            repeating = self._find_repeating_column()
            if fields and (fold_name(fields[0]) in spellings or [repeating] != self._user_keys):
                return fields
            names = [*(self._user_keys or ["id"]), "message_key"]
            # A misspelled field must not become the name of the message's key.
            new = (name for name in names if not difflib.get_close_matches(fold_name(name), spellings, cutoff=0.9))
            unused = next(new, "kafka_message_key")
            self._decode[KEY_COLUMN] = repeating or unused
        return [self._decode[KEY_COLUMN]]

    def _state_columns(
        self, collector: TypeCollector, events: Sequence[ChangeEvent], key_only: Collection[str]
    ) -> StatedSchema:
        """Return the columns that the schemas state: the ``key_only`` fields of the key, and those of the value."""
        key = self._keys.stated
        value = self._values.stated
        if column := self._decode.get(KEY_COLUMN):
            key = StatedSchema({column: next(iter(key.shape.values())) if type(key.shape) is dict else key.shape})
        if column := self._decode.get(VALUE_COLUMN):
            value = StatedSchema({column: value.shape})
        for event in events:
            for side, stated, schema in (("key", key, event.key_schema), ("value", value, event.schema)):
                if schema:
                    stated.shape = collector.tables[None].shapes[side]
                    collect_comments(schema, stated)
        columns = {name: key.shape[name] for name in key_only if type(key.shape) is dict and name in key.shape}
        if type(value.shape) is dict:
            columns |= value.shape
        return StatedSchema({clean_name(name): shape for name, shape in columns.items()}, key.comments | value.comments)

    def _describe_doubts(self, spellings: Collection[str]) -> tuple[str, ...]:
        """Warn of binary numbers that nothing confirms, because any bytes of their size can be read as such."""
        return tuple(
            f"The {side}s are read as the format {self._decode[side]}, which gives {getattr(events[0], part)} for the"
            f" first message. If that is wrong, name their format with the decode option {side}."
            for side, part, events in (("key", "key", self._keyed), ("value", "row", self._events))
            if events
            and self._decode.get(side) in LAYOUTS
            and fold_name(self._decode[f"{side}.column"]) not in spellings
        )


def _spells(key: Any, value: Any) -> bool:
    """Return whether a key is a spelling of a value. Producers pad numbers so that their keys sort."""
    text = str(key)
    return text == (str(value).zfill(len(text)) if type(value) is int else str(value))


def _cut_times(value: Any) -> Any:
    """Cut the times at every depth of a value to microseconds, as ``nanosecond.handling.mode=truncate`` does."""
    if type(value) is dict:
        return {name: _cut_times(item) for name, item in value.items()}
    if type(value) is list:
        return list(map(_cut_times, value))
    return NANOSECONDS.sub("", value) if type(value) is str and ISO_TIME.fullmatch(value) else value


def describe_truncation(columns: Sequence[str]) -> str:
    """Say that the times in some columns lose digits."""
    return (
        f"The times in {', '.join(columns)} are cut to microseconds, which is all that Spark's timestamps hold. To keep"
        " every digit, declare such a column as STRING."
    )
