"""Find the hazards of single records in memory, by the rules of `row_hazards`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.ingest.columns import fold_name
from lakelog.ingest.staging import row_checks
from lakelog.ingest.staging.row_checks import PADDING, Field
from lakelog.ingest.values import leading_zeros
from lakelog.ingest.values.native_records import Record, format_time
from lakelog.ingest.values.scalars import MICROS_PER_DAY
from lakelog.model.equality import make_hashable
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import EMPTY_ORDER, FUTURE_ORDER, PADDED_KEY, ZERO_PADDED

if TYPE_CHECKING:
    from lakelog.model.topic_log import TopicLog

# Returns the ``key``, ``version``, ``tombstone`` and ``value`` of the latest record of at least the given keys.
LookUp = Callable[["TopicLog", Sequence[Any]], Iterable[Mapping[str, Any]]]
EMPTY = (None, "")


class Suspect(NamedTuple):
    """A record that may be a hazard, with the name and the text of the column that makes it so."""

    record: Record
    name: str
    text: str


def find_hazards(
    log: TopicLog, records: Sequence[Record], collected: Any, now: int, *, look_up: LookUp, file: str
) -> dict[Hazard, int]:
    """Return the hazards among valid records, each with its number of records. ``collected`` is their input."""
    hazards = {}
    for kind, fields in row_checks.plan_checks(log).items():
        if kind == ZERO_PADDED:
            found = _find_padded_numbers(log, records, collected, fields)
        else:
            found = _find_suspects(kind, records, fields, row_checks.compute_first_future_day(now))
        if found and kind == EMPTY_ORDER:
            found = _keep_lost_updates(log, found, records, look_up, fields[0])
        elif found and kind == PADDED_KEY:
            found = _keep_second_keys(log, found, records, look_up)
        if found:
            record, name, text = min(found, key=lambda suspect: suspect.record.number)
            count = len({suspect.record.number for suspect in found})
            location = f"{file}, row {record.number + 1}" if file else f"record {record.number}"
            hazards[row_checks.describe(log, kind, location=location, name=name, text=text, count=count)] = count
    return hazards


def _get_cell(record: Record, field: Field) -> Any:
    side = getattr(record, field.path[0])
    return side[field.name] if side is not None and len(field.path) > 1 else side


def _find_suspects(kind: str, records: Sequence[Record], fields: Sequence[Field], future_day: int) -> list[Suspect]:
    def find_text(record: Record, field: Field) -> str | None:
        cell = _get_cell(record, field)
        if kind == EMPTY_ORDER:
            return "" if cell in EMPTY and not record.tombstone else None
        if cell is None:
            return None
        if kind != FUTURE_ORDER:
            return cell if cell != cell.strip(PADDING) else None
        if field.type_name == "date":
            return format_time(cell * MICROS_PER_DAY).split()[0] if cell >= future_day else None
        return format_time(cell) if cell >= future_day * MICROS_PER_DAY else None

    return [
        Suspect(record, field.name, text)
        for field in fields
        for record in records
        if (text := find_text(record, field)) is not None
    ]


def _find_padded_numbers(
    log: TopicLog, records: Sequence[Record], collected: Any, fields: Sequence[Field]
) -> list[Suspect]:
    numbers = list(leading_zeros.find_padded(collected, log.types))
    return [
        Suspect(records[index], field.name, text)
        for field in fields
        for index, name, text in numbers
        if name == fold_name(field.name) and (text.lstrip("0") or "0") == str(_get_cell(records[index], field))
    ]


def _keep_lost_updates(
    log: TopicLog, suspects: Sequence[Suspect], records: Sequence[Record], look_up: LookUp, field: Field
) -> list[Suspect]:
    suspects = [suspect for suspect in suspects if suspect.record.key is not None]
    # The number of each key's first record with an ordering value, or -1 for a stored one.
    firsts = {}
    for row in look_up(log, [suspect.record.key for suspect in suspects]):
        version = row["version"]
        if (version["v0"] if version and len(log.rule.columns) > 1 else version) not in EMPTY:
            firsts[make_hashable(row["key"])] = -1
    for record in records:
        has_version = record.value and any(record.value[name] is not None for name in log.rule.columns)
        if log.rule.barriers and record.tombstone and not has_version:
            firsts[make_hashable(record.key)] = len(records)
        elif _get_cell(record, field) not in EMPTY:
            firsts.setdefault(make_hashable(record.key), record.number)
    return [item for item in suspects if firsts.get(make_hashable(item.record.key), len(records)) < item.record.number]


def _keep_second_keys(
    log: TopicLog, suspects: Sequence[Suspect], records: Sequence[Record], look_up: LookUp
) -> list[Suspect]:
    keys = [suspect.record.key for suspect in suspects]
    live = {make_hashable(row["key"]) for row in look_up(log, [*keys, *map(_trim, keys)]) if not row["tombstone"]}
    twins = live | {make_hashable(record.key) for record in records if not record.tombstone}
    return [
        suspect
        for suspect in suspects
        if make_hashable(suspect.record.key) not in live and make_hashable(_trim(suspect.record.key)) in twins
    ]


def _trim(key: Any) -> Any:
    if isinstance(key, str):
        return key.strip(PADDING)
    return {name: cell.strip(PADDING) if isinstance(cell, str) else cell for name, cell in key.items()}
