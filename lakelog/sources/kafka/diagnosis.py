"""Check a Kafka source for ``lakelog doctor``."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from lakelog.errors import LakelogError
from lakelog.model.checks import Check
from lakelog.model.hints import cli_hint
from lakelog.model.text import format_count
from lakelog.sources.kafka.client_options import describe_ineffective_options, find_mistake
from lakelog.sources.kafka.reader import Connection, fetch_end_offsets
from lakelog.sources.kafka.settings import KafkaSettings

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def check_source(source: KafkaSettings, start_spark: Callable[[], SparkSession] | None) -> Check:
    """Ask the broker for the topic. Only Spark has the network access of a run, so without it, check the options."""
    name = source.identity
    try:
        connection = Connection.of(source)
        if start_spark is not None:
            ends = fetch_end_offsets(start_spark(), connection, is_interactive=True)
            found = f"{source} has {format_count(len(ends), 'partition')}"
        elif mistake := find_mistake(connection.servers, connection.options):
            return Check(name, "warn", str(mistake), mistake.fix)
        else:
            found = f"{source} (not contacted; check it with {cli_hint('doctor', spark=True)})"
    except LakelogError as error:
        # A secret may be set only where the runs take place.
        return Check(name, "warn" if start_spark is None else "fail", error.problem, error.fix or "")
    warnings = describe_ineffective_options(source.options)
    return Check(name, "warn" if warnings else "ok", found, " ".join(warnings))
