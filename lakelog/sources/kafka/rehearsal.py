"""Pass sampled messages through the source that ``init`` is about to declare, with the code of a run."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.inputs.mapping import parse_known_columns, translate_mapping_errors
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.messages.decoding import SIDES, Decoding
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.ingest.transforms.applying import open_records
from lakelog.model.hints import configure_hint, name_option
from lakelog.model.problems import split_problem
from lakelog.model.records import Types
from lakelog.sources.kafka.settings import KafkaSettings
from lakelog.storage import frames, tables

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

ON_FAILURE = "quality.on.failure"


def rehearse(topic: str, source: KafkaSettings, messages: DataFrame, section: Mapping[str, Any]) -> list[str]:
    """Decode and map messages for a topic's section, and return a warning if some are invalid. Writes nothing.

    Raises:
        InvalidRequest: The mapping does not fit, or most messages are invalid, so that an option is probably wrong.
    """
    types = Types(*(frames.parse_type(messages.sparkSession, section[side], what=side) for side in SIDES))
    decoding = Decoding.of(source.decode, "decode")
    # One task is enough for a sample, and needs only one Python worker.
    records = KafkaRecords(messages.coalesce(1), decoding, partial=source.mapping.partial)
    with translate_mapping_errors(source.mapping), tables.translate_input_errors():
        opened = open_records(
            messages.sparkSession, source.deliver(topic, records), FileOptions(mapping=source.mapping), types
        )
        # The topic lacks the fields that have only been null, and gets them with their first value.
        rows = parse_known_columns(opened, source.mapping, types).select("src", "line", "problem").collect()
    invalid = [row for row in rows if row["problem"]]
    if not invalid:
        return []
    first = invalid[0]
    finding = (
        f"{len(invalid):,} of {len(rows):,} sampled messages cannot be loaded. {first['src']}, offset {first['line']}:"
        f" {split_problem(first['problem'])['reason']}."
    )
    quarantines = section["settings"].get(ON_FAILURE) == "quarantine"
    if len(invalid) == len(rows) or (2 * len(invalid) > len(rows) and not quarantines):
        options = f"{name_option('decode')}, {name_option('key_columns')} and {name_option('types')}"
        raise InvalidRequest(f"{source}: {finding}", effect=NOTHING_WRITTEN, fix=f"Check {options}.")
    if quarantines:
        return [f"{finding} Such messages go to the quarantine."]
    command = configure_hint(topic, ON_FAILURE, "quarantine")
    return [f"{finding} The first run stops there, unless you quarantine such messages with {command}."]
