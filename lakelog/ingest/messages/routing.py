"""Find the table of each message in a stream of many tables, and the types of new tables. Runs on executors."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Collection, Iterable, Iterator
from typing import TYPE_CHECKING

from lakelog.ingest.messages.decoder import read_columns
from lakelog.ingest.messages.events import TableName
from lakelog.ingest.messages.format import MessageFormat
from lakelog.ingest.messages.options import DecodeOptions
from lakelog.ingest.messages.shapes import convert_to_type
from lakelog.ingest.messages.tables import format_origin
from lakelog.ingest.messages.types import TypeCollector
from lakelog.ingest.messages.values import InvalidMessage
from lakelog.model.changes import CHANGE, DELETE, SKIPPED, SNAPSHOT, TOMBSTONE, TRUNCATE

if TYPE_CHECKING:
    import pyarrow

PASSED_COLUMNS = ("topic", "partition", "block", "line", "kafka_ms", "headers", "key", "value")
# A message's origin, without the server; whether it has other tables too; whether its stream has only tombstones for
# deletes; and why it is unreadable. A row with ``types`` is no message, but describes its origin.
ROUTE_COLUMNS = {
    "origin": "string",
    "shared": "boolean",
    "truncates": "boolean",
    "omits_deletes": "boolean",
    "problem": "string",
    "types": "string",
}
# The origin of a tombstone that does not directly follow its delete event.
NAMELESS = ""
Route = tuple[str | None, bool, bool, bool | None, str | None, str | None]


class TableRouter(TypeCollector):
    """Reads the consecutive messages of one Spark task. It collects no types for the origins in ``known``."""

    def __init__(self, form: type[MessageFormat], options: DecodeOptions, known: Collection[str], *, lines: bool):
        super().__init__(form, options, {}, lines=lines)
        self._known = known
        self._lines = lines
        self._origins: dict[TableName | None, str] = {None: NAMELESS}

    def route(self, key: bytes | None, value: bytes | None, problem: str | None, topic: str) -> list[Route]:
        """Return one route for each table that a message changes."""
        truncated: dict[str, bool] = {}
        try:
            if problem is not None:
                raise InvalidMessage(problem)
            for event in self._reader.read(key, value):
                if event.operation == SKIPPED or (event.operation == TOMBSTONE and event.table and event.key is None):
                    continue
                if event.table is None and event.operation != TOMBSTONE:
                    event.table = self._name_by_topic(topic)
                if (origin := self._origins.get(event.table)) is None:
                    origin = self._origins[event.table] = str(format_origin(event.table, None))
                truncated[origin] = event.operation == TRUNCATE or truncated.get(origin, False)
                if origin and origin not in self._known and event.operation in (CHANGE, SNAPSHOT, DELETE):
                    # The table's own append reports a row that is invalid.
                    with contextlib.suppress(InvalidMessage, AttributeError, KeyError, TypeError, ValueError):
                        self._add_event(event)
        except (InvalidMessage, RecursionError) as error:
            return [(None, False, False, None, str(error).encode(errors="backslashreplace").decode(), None)]
        omits = self._reader.format.omits_deletes
        return [(origin, len(truncated) > 1, truncates, omits, None, None) for origin, truncates in truncated.items()]

    def _name_by_topic(self, topic: str) -> TableName:
        """Name the table of a flattened message by its Kafka topic, which Debezium calls PREFIX.SCHEMA.TABLE."""
        if self._lines:
            raise InvalidMessage("value does not name its table; set add.fields=table in ExtractNewRecordState")
        return TableName(None, None, topic.rpartition(".")[2])

    def describe_tables(self) -> list[Route]:
        """Return a route for each table that has types, as JSON."""
        routes: list[Route] = []
        for table, found in self.tables.items():
            types = {
                "shapes": convert_to_type(found.shapes).jsonValue(),
                "positioned": found.positioned,
                "schemaless": found.schemaless,
                "too_precise": sorted(found.too_precise),
            }
            routes.append((self._origins[table], False, False, None, None, json.dumps(types)))
        return routes


def route_batches(
    batches: Iterable[pyarrow.RecordBatch], router: TableRouter, schema: pyarrow.Schema
) -> Iterator[pyarrow.RecordBatch]:
    """Add `ROUTE_COLUMNS` to the `PASSED_COLUMNS` of each message, and drop those that change no row."""
    import pyarrow

    passed_fields = list(schema)[: len(PASSED_COLUMNS)]
    route_type = pyarrow.struct(list(schema)[len(PASSED_COLUMNS) :])

    def build(passed: list[pyarrow.Array], routes: list[Route]) -> pyarrow.RecordBatch:
        return pyarrow.RecordBatch.from_arrays([*passed, *pyarrow.array(routes, route_type).flatten()], schema.names)

    for batch in batches:
        routed = list(map(router.route, *read_columns(batch, "key", "value", "problem", "topic")))
        indexes = pyarrow.array([index for index, routes in enumerate(routed) for _ in routes], "int64")
        yield build(
            batch.select(PASSED_COLUMNS).take(indexes).columns, [route for routes in routed for route in routes]
        )
    if described := router.describe_tables():
        yield build([pyarrow.nulls(len(described), field.type) for field in passed_fields], described)
