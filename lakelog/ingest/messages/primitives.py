"""Convert what Kafka's own serializers write, such as ``LongSerializer``, to JSON text on executors.

This module is sent to executors by value. It must not import lakelog.
"""

from __future__ import annotations

import json
import math
import struct

# The layout of each format that has a fixed size. These formats are named as both Kafka and Spark name their types.
LAYOUTS = {"boolean": ">?", "short": ">h", "integer": ">i", "long": ">q", "float": ">f", "double": ">d"}
PRIMITIVE_FORMATS = ("string", "binary", *LAYOUTS)


class PrimitiveReader:
    """A reader for one of the `PRIMITIVE_FORMATS`."""

    def __init__(self, form: str) -> None:
        self.form = form

    def read(self, payload: bytes) -> tuple[str | None, str | None]:
        """Return the value as JSON and None, or None and the reason why it is invalid."""
        if self.form == "binary":
            return json.dumps({"hex": payload.hex()}), None
        if self.form == "string":
            try:
                return json.dumps(payload.decode()), None
            except UnicodeDecodeError:
                return None, "is not UTF-8 text"
        size = struct.calcsize(LAYOUTS[self.form])
        if len(payload) != size:
            return None, f"has a length of {len(payload)}, but the format {self.form} has {size} bytes"
        (value,) = struct.unpack(LAYOUTS[self.form], payload)
        return json.dumps(value if math.isfinite(value) else json.dumps(value)), None
