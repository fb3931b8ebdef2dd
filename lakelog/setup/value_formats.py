"""Settle how a source writes its dates and numbers: propose what the sample proves, and ask about the rest."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import fields, replace
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs import guessing, readings
from lakelog.ingest.inputs.readings import Finding, Reading
from lakelog.ingest.options import ValueFormats
from lakelog.ingest.values.numbers import has_separators
from lakelog.ingest.values.texts import is_number
from lakelog.model.hints import name_option, replace_hint, spell_option, spell_options

if TYPE_CHECKING:
    from lakelog.sources.sample import Sample

# The number of columns that a message names.
MAX_NAMES = 5


class Chooser(Protocol):
    """The part of the dialog of ``init`` that asks for a format."""

    def choose(self, text: str, choices: Sequence[str], *, default: int | None) -> int | None:
        """Return the index of the user's choice, or None if nobody can answer."""


class Settled(NamedTuple):
    """The outcome for a source's formats.

    Attributes:
        source: The source's settings with the added formats.
        proposed: Those of the added formats that the user has yet to accept.
        open_formats: For each column whose format is not settled, the options to choose from.
        stop: The error for numbers whose format nobody has chosen, and that would be misread or have several readings.
    """

    source: Mapping[str, Any]
    proposed: Mapping[str, Any]
    open_formats: Mapping[str, str]
    warnings: Sequence[str]
    stop: InvalidRequest | None = None

    def apply(self, sample: Sample, earlier: Mapping[str, Any]) -> Sample:
        """Update a sample that was inferred with the source's ``earlier`` settings."""
        if sample.infer_schema is not None and self.source != earlier:
            sample = replace(sample, schema=sample.infer_schema(ValueFormats(**select_formats(self.source))))
        return replace(sample, warnings=(*sample.warnings, *self.warnings), open_formats=self.open_formats)


def select_formats(source: Mapping[str, Any]) -> dict[str, Any]:
    """Return the date and number formats among a source's settings."""
    return {field.name: source[field.name] for field in fields(ValueFormats) if field.name in source}


def settle_formats(
    sample: Sample, source: Mapping[str, Any], dialog: Chooser, *, keys: Collection[str], may_add: bool
) -> Settled:
    """Find the formats that a sample needs besides those of ``source``. What stays open becomes a warning.

    Args:
        keys: The key columns, if they are known.
        may_add: Formats may be proposed or asked for. Otherwise all findings stay open.
    """
    if sample.infer_schema is None:
        return Settled(source, {}, {}, ())
    given = ValueFormats(**select_formats(source))
    chosen: dict[str, Any] = {}
    proposed: dict[str, Any] = {}
    open_formats: dict[str, str] = {}
    warnings = _describe_labels(sample, given)
    stop = None
    times, numbers = _find_formats(sample, given, keys)
    for finding in filter(None, (times, numbers)):
        choices = [_describe_reading(reading, finding) for reading in finding.readings]
        names = _join_names(list(finding.examples))
        answer = None
        if may_add:
            question = f"What is the format of {names}?"
            answer = dialog.choose(question, [*choices, "Add no format"], default=0 if finding.is_proven else None)
        if answer is not None and answer < len(choices):
            chosen |= finding.readings[answer].options
        elif answer is None and may_add and finding.is_proven:
            proposed |= finding.readings[0].options
        else:
            advice = ", or ".join(choices)
            open_formats |= dict.fromkeys(finding.examples, advice)
            warnings.append(f"{_describe_current(sample, finding)} To choose, {replace_hint()} and {advice}.")
            if finding is numbers and answer is None:
                stop = _build_stop(sample, finding, given, advice)
    return Settled({**source, **chosen, **proposed}, proposed, open_formats, warnings, stop)


def _build_stop(sample: Sample, finding: Finding, given: ValueFormats, advice: str) -> InvalidRequest | None:
    """Build the error for an open format of numbers.

    Columns may stay text if they have only one reading, or if the user has chosen separators that do not fit them.
    """
    names = list(finding.examples)
    may_be_misread = any(is_number(sample.schema[name].dataType.simpleString()) for name in names)
    if not may_be_misread and (finding.is_proven or has_separators(given)):
        return None
    as_text = spell_option("types", ", ".join(f"{name} STRING" for name in names))
    return InvalidRequest(
        f"The format of the numbers in {_join_names(names)} is not settled.",
        effect=NOTHING_WRITTEN,
        fix=f"Add {advice}. To keep them as text, add {as_text}.",
    )


def _describe_labels(sample: Sample, given: ValueFormats) -> list[str]:
    """Return a warning for the columns that stay text although the user's own formats read them as numbers."""
    if not (sample.delimiters and has_separators(given)):
        return []
    labels = []
    for column in sample.schema:
        if column.dataType.typeName() == "string" and column.name not in sample.declared:
            texts = [str(row[column.name]) for row in sample.rows if row.get(column.name)]
            if guessing.parse_numbers(texts, given):
                labels.append(column.name)
    if not labels:
        return []
    return [
        f"STRING was chosen for {_join_names(labels)}, whose values may be identifiers or lists. To load them as"
        f" numbers, {replace_hint()} and {name_option('types')}."
    ]


def _find_formats(sample: Sample, given: ValueFormats, keys: Collection[str]) -> tuple[Finding | None, Finding | None]:
    """Find the formats of times, and those of the numbers in CSV. A column that is declared as text has none."""
    types = {column.name: column.dataType.simpleString() for column in sample.schema}
    texts: dict[str, set[str]] = {}
    for name, values in guessing.to_columns(sample.rows).items():
        if name in types and not (name in sample.declared and types[name] == "string"):
            texts.update(_collect_texts(name, values))

    def may_be_amount(name: str) -> bool:
        if name in sample.declared:
            return is_number(types[name])
        return (
            name in types and fold_name(name) not in map(fold_name, keys) and not guessing.is_label(name, texts[name])
        )

    times = readings.find_time_formats(texts, given)
    if not sample.delimiters:
        return times, None
    amounts = {name: guessing.trim_numbers(name, texts[name]) for name in texts if may_be_amount(name)}
    return times, readings.find_number_formats(amounts, given, sample.delimiters)


def _collect_texts(path: str, values: Sequence[Any]) -> Iterator[tuple[str, set[str]]]:
    """Yield the path and the distinct values of each field that has only text, at any depth."""
    items = list(filter(None, values))
    kinds = set(map(type, items))
    if kinds == {str}:
        yield path, set(items)
    elif kinds == {list}:
        yield from _collect_texts(path, [element for item in items for element in item])
    elif kinds == {dict}:
        for name, nested in guessing.to_columns(items).items():
            yield from _collect_texts(f"{path}.{name}", nested)


def _describe_reading(reading: Reading, finding: Finding) -> str:
    """Spell a reading's options, and show what they do."""
    read = [name for name in finding.examples if name in reading.values]
    effects = [f"{finding.examples[name]!r} is {reading.values[name]}" for name in read[:1]]
    if unread := [name for name in finding.examples if name not in read]:
        effects.append(f"leaves text in {_join_names(unread)}")
    return f"{spell_options(**reading.options)} ({'; '.join(effects)})"


def _describe_current(sample: Sample, finding: Finding) -> str:
    """Say how the columns of an open finding load without another option."""
    types = {column.name: column.dataType.simpleString() for column in sample.schema}
    if declared := [name for name in finding.examples if name in sample.declared]:
        return f"The format of {_join_names(declared)} is not settled, so a run may reject its values."
    if texts := [name for name in finding.examples if not is_number(types.get(name, ""))]:
        return f"STRING was chosen for {_join_names(texts)}, whose format is not settled."
    return f"The period in {_join_names(list(finding.examples))} is read as a decimal point, but may group thousands."


def _join_names(names: Sequence[str]) -> str:
    listed = ", ".join(names[:MAX_NAMES])
    return f"{listed} and {len(names) - MAX_NAMES} more" if len(names) > MAX_NAMES else listed
