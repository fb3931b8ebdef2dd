"""Combine the sources in lakelog.toml with the input options of a command."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidConfig, InvalidRequest
from lakelog.ingest.options import INPUT_OPTIONS, KAFKA_OPTIONS, parse_value
from lakelog.model.hints import name_option, spell_option
from lakelog.model.mapping import MAPPING_OPTIONS, RowMapping

if TYPE_CHECKING:
    from lakelog.project.settings import Settings
    from lakelog.sources.protocol import Source


def parse_inputs(given: Mapping[str, Any]) -> dict[str, Any]:
    """Pick the input options that the user gave from a command's arguments, as keywords of `Topic.append`.

    An option that has its default value counts as given, so that it can override lakelog.toml.

    Raises:
        InvalidConfig: A mapping or decoder option is invalid.
    """
    inputs = {
        name: parse_value(name, value)
        for name in INPUT_OPTIONS
        if (value := given.get(name)) is not None and value is not False and value != []
    }
    mapping = RowMapping.of(*(inputs.pop(name, None) for name in MAPPING_OPTIONS))
    if decode := inputs.pop("decode", None):
        inputs["decode"] = parse_decode_option(decode, Path.cwd())
    return inputs | mapping.arguments()


def parse_decode_option(text: str, folder: Path) -> dict[str, str]:
    """Parse ``--decode debezium`` or ``--decode key=json,value=avro:orders.avsc``."""
    from lakelog.ingest.messages.decoding import SIDES, normalize_decode

    settings: dict[str, str] = {}
    for index, item in enumerate(text.split(",")):
        name, equals, value = (part.strip() for part in item.partition("="))
        if not equals and index:
            raise InvalidConfig(
                f"{spell_option('decode', text)}: write FORMAT or key=FORMAT,value=FORMAT, then OPTION=VALUE pairs."
            )
        settings |= {name: value} if equals else dict.fromkeys(SIDES, name)
    return normalize_decode(settings, name_option("decode"), folder)


def select_sources(
    settings: Settings, topic: str, locations: Sequence[str], inputs: Mapping[str, Any], *, needed: bool = True
) -> list[Source]:
    """Return the sources named by ``--from``, or else those in lakelog.toml.

    Args:
        locations: The values of ``--from``.
        inputs: The result of `parse_inputs`. An option overrides that setting in each source that has it.
        needed: Require at least one source.

    Raises:
        InvalidRequest: There is no source, or an option applies to none of them.
        InvalidConfig: A source is named twice.
    """
    from lakelog.sources.configured import require_distinct, resolve_sources

    if "file_order" in inputs:
        raise InvalidRequest("--file-order requires FILE. For a directory source, set file_order in lakelog.toml.")
    configured = settings.sources.get(topic, ())
    named = [source for text in locations for source in resolve_sources(text, configured, Path.cwd())] or configured
    has_broker = any("mirror" in source.SETTINGS for source in named)
    if not has_broker and (flags := inputs.keys() & KAFKA_OPTIONS):
        raise InvalidRequest(
            f"--{min(flags)} requires a Kafka source: --from kafka://HOST:PORT/TOPIC, or one in lakelog.toml."
        )
    if needed and not named:
        raise InvalidRequest(
            f"{topic}: nothing to append.",
            fix=f"Name files, a directory with --from, or sources in {settings.file or 'a lakelog.toml'}:"
            f' [topics.{topic}] sources = ["./in"].',
        )
    mapping = RowMapping(**{name: inputs[name] for name in MAPPING_OPTIONS if name in inputs})
    sources = []
    used = set(MAPPING_OPTIONS)
    for source in named:
        options = {name: value for name, value in inputs.items() if name in source.SETTINGS}
        # Beside a Kafka source, a directory usually holds plain rows, so --decode leaves it alone.
        if has_broker and "mirror" not in source.SETTINGS:
            options.pop("decode", None)
        used |= options.keys()
        sources.append(source.override(options).with_mapping(mapping))
    if unused := [INPUT_OPTIONS[name].flag for name in inputs if name not in used]:
        raise InvalidRequest(
            f"{', '.join(unused)} can only be used with files: --from DIRECTORY, or a directory source in lakelog.toml."
        )
    require_distinct(sources, "--from")
    return sources
