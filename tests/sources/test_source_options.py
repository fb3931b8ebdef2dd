"""How command-line options select and override sources."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from lakelog import InvalidConfig, InvalidRequest, Topic, types_like
from lakelog.cli import running
from lakelog.ingest.inputs.opening import FileOptions
from lakelog.ingest.options import FILE_OPTIONS, INPUT_OPTIONS
from lakelog.job.commands.parameters import parse
from lakelog.project.settings import Settings
from lakelog.project.source_options import parse_inputs, select_sources
from lakelog.sources.configured import DirectorySource, Source, parse_sources
from lakelog.sources.kafka.source import KafkaSource
from tests.conftest import CliResult

KAFKA = "kafka://broker:9092/orders"


def taken(configured: Sequence[Source], named: Sequence[str], **written: Any) -> list[Source]:
    return select_sources(Settings(root="/lake", sources={"orders": tuple(configured)}), "orders", named, written)


def test_options_override_configuration(
    cli: Callable[..., CliResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An option overrides the configuration even when it has its default value."""
    writes: list[dict[str, Any]] = []
    monkeypatch.setattr(running, "append_from", lambda call, topic, directories, written: writes.append(written))
    cli("append orders --encoding utf-8 --delimiter ,")
    cli("append orders --delimiter \\\\t")
    cli("append orders --null ''")
    assert writes == [{"encoding": "utf-8", "delimiter": ","}, {"delimiter": "\t"}, {"null": ""}]
    source = DirectorySource("/in", files={"format": "csv", "delimiter": ";", "encoding": "cp1252"})
    assert taken([source], [], **writes[0]) == [DirectorySource("/in", files={"format": "csv", **writes[0]})]
    assert taken([source], []) == [source]


def test_file_options_require_a_file_source() -> None:
    kafka = KafkaSource("orders", "broker:9092")
    for written in ({"format": "csv"}, {"null": ""}, {"delimiter": ","}, {"encoding": "utf-8"}):
        with pytest.raises(InvalidRequest, match="can only be used with files"):
            taken([], [KAFKA], **written)
        with pytest.raises(InvalidRequest, match="can only be used with files"):
            taken([kafka], [], **written)
    with pytest.raises(InvalidRequest, match="nothing to append"):
        taken([], [], format="csv")
    assert taken([kafka, DirectorySource("/in")], [], format="csv") == [
        kafka,
        DirectorySource("/in", files={"format": "csv"}),
    ]


def test_from_selects_all_sources_of_a_directory() -> None:
    two = [DirectorySource("/in", pattern="*.csv"), DirectorySource("/in", name="notes", pattern="*.ndjson")]
    assert taken([*two, DirectorySource("/other")], ["/in/"]) == two
    assert taken(two, ["/in/below"]) == [DirectorySource("/in/below")]
    with pytest.raises(InvalidConfig, match="Name each once"):
        taken(two, ["/in", "/in/"])


def test_job_and_toml_take_the_options_of_the_cli() -> None:
    arguments = parse(["append", "--topic=orders", "--delimiter", "\\t", "--skip-lines=0", "--null=", "--partial"])
    assert parse_inputs(vars(arguments)) == {"delimiter": "\t", "skip_lines": 0, "null": "", "partial": True}
    (source,) = parse_sources([{"directory": "/in", "delimiter": "\\t"}], where="s", folder="/")
    assert source == DirectorySource("/in", files={"delimiter": "\t"})


def test_every_input_option_is_a_keyword_of_append() -> None:
    assert set(INPUT_OPTIONS) - set(inspect.signature(Topic.append).parameters) == {"mirror", "resync"}
    assert set(FILE_OPTIONS) <= set(inspect.signature(Topic.load).parameters)


@pytest.mark.parametrize("function", [Topic.append, Topic.load, types_like])
def test_public_signatures_have_the_declared_defaults(function: Callable[..., Any]) -> None:
    for name, parameter in inspect.signature(function).parameters.items():
        assert name not in FILE_OPTIONS or parameter.default is FILE_OPTIONS[name].default, name


def test_file_options_reach_their_fields_and_unknown_ones_are_rejected() -> None:
    options = FileOptions.of(format="csv", columns="id, item", currency_symbol="$")
    assert (options.form, options.csv.columns, options.formats.currency_symbol) == ("csv", ("id", "item"), "$")
    with pytest.raises(TypeError, match=r"'delimeter'.*delimiter"):
        FileOptions.of(delimeter=";")
