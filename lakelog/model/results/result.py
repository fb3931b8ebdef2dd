"""The base class of results, and their conversion to JSON and text."""

from __future__ import annotations

import dataclasses
import datetime
import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, ClassVar, TypeVar

from lakelog.model.display import format_cell, format_value, render_html_table, select_fields
from lakelog.model.text import format_count


def _to_json_value(value: Any) -> Any:
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: _to_json_value(getattr(value, field.name)) for field in dataclasses.fields(value)}
    if isinstance(value, dict):
        return {str(key): _to_json_value(item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [_to_json_value(item) for item in value]
    if isinstance(value, (bytes, bytearray)):
        return {"hex": bytes(value).hex()}
    if isinstance(value, (datetime.datetime, datetime.date)):
        return value.isoformat()
    if isinstance(value, str):
        # Serializers such as YAML's reject a subclass.
        return str.__str__(value)
    return value


class RuleName(str):
    """A key of an append's ``warnings`` that names a failed quality rule. The other keys are sentences."""


def format_warnings(warnings: Mapping[str, int]) -> list[str]:
    """Format the warnings of an append, one line each. A key is a sentence or a `RuleName`."""
    lines = []
    for warning, count in warnings.items():
        records = format_count(count, "record")
        if isinstance(warning, RuleName):
            lines.append(f"{records} failed rule {warning}")
        else:
            lines.append(f"{warning} ({records})" if count else warning)
    return lines


def label_lines(topic: str, lines: Iterable[str]) -> list[str]:
    """Start each line with a topic's name."""
    return [f"{topic}: {line}" for line in lines]


class Result:
    """Base class of results. They print their main fields; ``to_dict()`` and ``to_json()`` return all of them."""

    # The fields or properties to print, if not all.
    _SHOWN: ClassVar[tuple[str, ...]] = ()

    def __init_subclass__(cls) -> None:
        # The dataclass decorator runs next, and would replace a `__repr__` that is only inherited.
        cls.__repr__ = cls.__repr__  # type: ignore[method-assign]

    def __repr__(self) -> str:
        shown = [f"{name}={format_value(value)}" for name, value in select_fields(self, self._SHOWN).items()]
        return f"{type(self).__name__}({', '.join([*shown, '...'] if self._SHOWN else shown)})"

    def _repr_html_(self) -> str:
        shown = select_fields(self, self._SHOWN).items()
        rows = [[name, format_cell(value)] for name, value in shown]
        return render_html_table([type(self).__name__, ""], rows)

    @classmethod
    def _render_list(cls, results: Sequence[Any]) -> str:
        """Render results of this class as an HTML table, without the columns that are empty in all of them."""
        names = cls._SHOWN or [field.name for field in dataclasses.fields(results[0])]
        filled = {name for result in results for name in select_fields(result, names)}
        columns = [name for name in names if name in filled]
        rows = [[format_cell(getattr(result, name)) for name in columns] for result in results]
        return render_html_table(columns, rows)

    def to_dict(self) -> dict[str, Any]:
        """Convert to plain JSON types. Partition numbers become string keys and times become ISO 8601."""
        plain: dict[str, Any] = _to_json_value(self)
        return plain

    def to_json(self) -> str:
        """Serialize as one line of JSON."""
        return json.dumps(self.to_dict(), default=str)

    def _list_warnings(self) -> list[str]:
        """List the warnings to log for a Python caller, each starting with its topic."""
        return []


Item = TypeVar("Item", bound=Result)


class ResultList(list[Item]):
    """An ordinary list of results, which a notebook displays as a table."""

    def _repr_html_(self) -> str | None:
        if not self:
            return None
        return self[0]._render_list(self)
