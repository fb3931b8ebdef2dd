"""What the schemas of messages state about their columns, in one form for Avro, Protobuf, JSON Schema and Connect."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from lakelog.ingest.messages.debezium.values import DECIMAL
from lakelog.ingest.messages.events import Schema
from lakelog.ingest.messages.shapes import LOGICAL_TYPES, NUMBERS, VOID, Shape, merge_shapes

# The type of what no other Spark type can hold: a choice between types, or a type that contains itself.
ANY_TYPE = "variant"
# The names that lead to a field. As in Delta, ``element`` enters an array, and ``value`` enters a map.
FieldPath = tuple[str, ...]


@dataclass
class StatedSchema:
    """The type of keys or values according to their schemas.

    Attributes:
        shape: The type. It is `VOID` wherever the schemas leave it open.
        comments: The documentation of the fields.
        defaults: The fields that have a value other than null in a message from before they were added.
        encoded: The Connect schemas of the fields that have one of its encodings. ``shape`` has their encoded type.
        is_from_connect: One of Kafka Connect's converters wrote the schema, so a later version may have such fields.
    """

    shape: Shape = VOID
    comments: dict[FieldPath, str] = field(default_factory=dict)
    defaults: set[FieldPath] = field(default_factory=set)
    encoded: dict[FieldPath, Schema] = field(default_factory=dict)
    is_from_connect: bool = False

    def add_logical_type(self, path: FieldPath, name: object, parameters: object) -> None:
        """Record a field's encoding, if ``name`` is a logical type of Connect or Debezium."""
        if name in (DECIMAL, *LOGICAL_TYPES):
            self.encoded[path] = {"name": name, "parameters": parameters or {}}
            self.is_from_connect = True

    def add_comment(self, path: FieldPath, text: object) -> None:
        """Record the documentation of a field on one line, if it has any."""
        if isinstance(text, str) and text.strip():
            self.comments[path] = " ".join(text.split())


def combine_schemas(schemas: Iterable[StatedSchema]) -> StatedSchema:
    """Return a schema that holds the messages of all the given schemas. The last comment of a field counts."""
    combined = StatedSchema()
    for schema in schemas:
        combined.shape = merge_shapes(combined.shape, schema.shape)
        combined.comments |= schema.comments
        combined.defaults |= schema.defaults
        combined.encoded |= schema.encoded
        combined.is_from_connect |= schema.is_from_connect
    return combined


def unite_shapes(branches: Iterable[Shape]) -> Shape:
    """Return the type of a field that has one of several types."""
    united = VOID
    for branch in branches:
        if united not in (VOID, branch) and not (united in NUMBERS and branch in NUMBERS):
            return ANY_TYPE
        united = merge_shapes(united, branch)
    return united


def complete_shape(stated: Shape, guessed: Shape) -> Shape:
    """Return the stated type. The type that was guessed from values fills only what the schema leaves open."""
    if stated == VOID:
        return guessed
    if type(stated) is dict and type(guessed) is dict:
        return {name: complete_shape(stated.get(name, VOID), guessed.get(name, VOID)) for name in stated | guessed}
    if type(stated) is list and type(guessed) is list:
        return [complete_shape(stated[0], guessed[0])]
    return stated
