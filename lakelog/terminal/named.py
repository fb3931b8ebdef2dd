"""Combine the sources in lakelog.toml with the source options of a command."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidConfig, InvalidRequest

if TYPE_CHECKING:
    from lakelog.sources.configured import Source
    from lakelog.terminal.settings import Settings


def messages_of(mirror: bool, decode: str | None) -> dict[str, Any]:
    """Return the source fields set by ``--mirror`` and ``--decode``."""
    return {
        **({"mirror": True} if mirror else {}),
        **({"decode": stated_decoding(decode, Path.cwd())} if decode else {}),
    }


def stated_decoding(text: str, folder: Path) -> dict[str, str]:
    """Parse ``--decode debezium`` or ``--decode key=json,value=avro:orders.avsc``.

    Raises:
        InvalidConfig: A format or option is invalid.
    """
    from lakelog.sources.kafka_source import decoding

    pairs = [one.partition("=") for one in text.split(",")]
    if any(not equals for _, equals, _ in pairs):
        raise InvalidConfig(f"--decode {text}: write key=FORM,value=FORM, with the forms json, debezium, avro:FILE.")
    return decoding({side.strip(): said.strip() for side, _, said in pairs}, "--decode", folder)


def sources_of(
    settings: Settings,
    topic: str,
    directories: Sequence[str],
    file_options: Mapping[str, str],
    messages: Mapping[str, Any] = MappingProxyType({}),
    *,
    needed: bool = True,
) -> list[Source]:
    """Return the sources named by ``--from``, or else those in lakelog.toml. Options override their settings.

    Args:
        settings: The loaded lakelog.toml.
        topic: The topic's name.
        directories: The values of ``--from``.
        file_options: Overrides for directory sources.
        messages: The values of ``--mirror`` and ``--decode``.
        needed: Require at least one source.

    Raises:
        InvalidRequest: There is no source, or an option applies to none of them.
        InvalidConfig: A source is named twice.
    """
    from lakelog.sources.configured import DirectorySource, of_name, require_distinct
    from lakelog.sources.kafka_source import KafkaSource

    configured = settings.sources.get(topic, ())
    files: Mapping[str, Any] = file_options
    named = [source for one in directories for source in of_name(one, configured, Path.cwd())] or list(configured)
    sources: list[Source] = [
        replace(one, **files)
        if isinstance(one, DirectorySource)
        else replace(one, **messages)
        if isinstance(one, KafkaSource)
        else one
        for one in named
    ]
    if messages and not any(isinstance(one, KafkaSource) for one in sources):
        raise InvalidRequest(
            "--mirror requires a Kafka source: --from kafka://HOST:PORT/TOPIC, or one in lakelog.toml."
        )
    if needed and not sources:
        raise InvalidRequest(
            f"{topic}: nothing to append. Name files, a directory with --from, or sources in"
            f' {settings.file or "a lakelog.toml"}: [topics.{topic}] sources = ["./in"].'
        )
    if file_options and not any(isinstance(one, DirectorySource) for one in sources):
        raise InvalidRequest(
            f"{', '.join(f'--{name}' for name in file_options)} can only be used with files: --from DIRECTORY, or a"
            " directory source in lakelog.toml."
        )
    require_distinct(sources, "--from")
    return sources
