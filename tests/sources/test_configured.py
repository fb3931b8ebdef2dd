"""Parsing of source settings."""

from __future__ import annotations

import pytest

from lakelog import InvalidConfig
from lakelog.sources.configured import DirectorySource, parse_sources, resolve_sources


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ("./in", "must be a list"),
        ([3], r"s\[0\] must be a directory"),
        ([{"directry": "./in"}], r"no setting directry\. Did you mean directory\?"),
        ([{"directory": "./in", "recursive": "yes"}], r"recursive must be true or false"),
        ([{"directory": ""}], "directory must be a non-empty string"),
        ([{"name": "a"}], "needs exactly one of directory, table, kafka and jdbc"),
        (["./in", "in/"], "directory /here/in is listed twice"),
        (["./in", "file:///here/in"], "directory /here/in is listed twice"),
        (["file:/here/in/", "file:///here/in"], "directory /here/in is listed twice"),
        ([{"table": "./raw"}, {"table": "file:///here/raw/"}], "table /here/raw is listed twice"),
    ],
)
def test_invalid_source_settings(settings: object, problem: str) -> None:
    with pytest.raises(InvalidConfig, match=problem):
        parse_sources(settings, where="s", folder="/here")


def test_source_paths_and_identities() -> None:
    parsed_sources = parse_sources(
        ["in", {"directory": "s3://bucket/in/", "name": "shop", "null": ""}], where="s", folder="/here"
    )
    assert parsed_sources == (
        DirectorySource("/here/in"),
        DirectorySource("s3://bucket/in", name="shop", files={"null": ""}),
    )
    assert [source.identity for source in parsed_sources] == ["directory /here/in", "directory shop"]
    for written in ("in", "/here/in/", "file:/here/in", "file:///here/in"):
        assert resolve_sources(written, parsed_sources, "/here") == parsed_sources[:1]
    ledger = parse_sources(["file:///here/in", "//here/in", "s3a://b/in"], where="s", folder="/")
    assert [entry.identity for entry in ledger] == ["directory /here/in", "directory //here/in", "directory s3a://b/in"]
