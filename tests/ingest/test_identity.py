"""The content-based identity of input files."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from lakelog.errors import Refused
from lakelog.ingest.identity import InputIdentity, identify_files
from lakelog.job.commands.commands import _COMMANDS, JobContext
from lakelog.job.commands.parameters import parse
from tests.tables import read_versions, write_lines

if TYPE_CHECKING:
    from collections.abc import Sequence

    from lakelog import Lake


def write_records(path: Path, *keys: str) -> str:
    return write_lines(path, *(json.dumps({"key": key, "value": "1"}) for key in keys))


def test_identity_ignores_argument_order(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Shell glob order depends on the locale, but files are always read in path order."""
    upper, lower = write_records(tmp_path / "B.ndjson", "b"), write_records(tmp_path / "a.ndjson", "a")
    identities = identify_files([upper, lower])
    assert (identities, identities.text, identities.as_given) == (
        identify_files([lower, upper]),
        identify_files([lower, upper]).text,
        None,
    )
    assert identities.text.startswith("B.ndjson:2:")
    assert identify_files([lower, upper]).as_given not in (None, identities.text)
    monkeypatch.chdir(tmp_path)
    assert (
        identify_files(["a.ndjson", "B.ndjson"]) == identify_files(["./B.ndjson", f"{tmp_path}/a.ndjson"]) == identities
    )
    assert (
        identify_files([f"{tmp_path}/"]).text.split(":")[2]
        == identify_files([str(tmp_path)]).text.split(":")[2]
        == identities.text.split(":")[2]
    )
    assert identify_files([upper, upper]) != identify_files([upper])
    os.rename(upper, tmp_path / "c.ndjson")
    assert identify_files([str(tmp_path / "c.ndjson"), lower]) != identities


def test_changed_files_are_rejected(tmp_path: Path) -> None:
    folder = tmp_path / "in"
    folder.mkdir()
    first, inside = write_records(tmp_path / "a.ndjson", "a"), write_records(folder / "b.ndjson", "b")
    identities = identify_files([first, str(folder)])
    identities.require_unchanged()
    with open(inside, "a") as file:
        file.write("\n")
    with pytest.raises(Refused, match=r"in/b\.ndjson changed while it was being read") as refused:
        identities.require_unchanged()
    assert (refused.value.name, refused.value.details["file"]) == ("SOURCE_CHANGED", inside)
    identities = identify_files([first, str(folder)])
    write_records(folder / "c.ndjson", "c")
    with pytest.raises(Refused, match=r"c\.ndjson"):
        identities.require_unchanged()
    identities = identify_files([first, str(folder)])
    os.remove(first)
    with pytest.raises(Refused):
        identities.require_unchanged()


def test_hidden_files_may_change(tmp_path: Path) -> None:
    """Uploads in progress have names that Spark skips. For compatibility, they still affect the identity."""
    folder = tmp_path / "in"
    for name in ("_tmp", "_day=1"):
        (folder / name).mkdir(parents=True)
    inside, part = write_records(folder / "a.ndjson", "a"), write_records(folder / ".b.ndjson.part", "b")
    identities, without = identify_files([str(folder)]), identify_files([inside])
    assert identities.text.split(":")[2] != without.text.split(":")[2]
    write_records(folder / ".b.ndjson.part", "b", "c")
    write_records(folder / "_tmp" / "c.ndjson", "c")
    identities.require_unchanged()
    os.remove(part)
    identities.require_unchanged()
    write_records(folder / "_day=1" / "d.ndjson", "d")
    with pytest.raises(Refused, match=r"_day=1/d\.ndjson"):
        identities.require_unchanged()


@pytest.mark.long
def test_growing_file_is_appended_once(lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    path = write_records(tmp_path / "grows.ndjson", "a")
    before = read_versions(lake.root, "t")

    def growing(paths: Sequence[str]) -> InputIdentity:
        identities = identify_files(paths)
        write_records(Path(path), "a", "b")
        return identities

    def job(*files: str) -> str:
        return _COMMANDS["append"](JobContext(parse(["append", "--topic", "t", *files]), lake)).report

    with monkeypatch.context() as patch:
        patch.setattr("lakelog.api.operations.appending.named_files.identify_files", growing)
        with pytest.raises(Refused, match="changed while it was being read"):
            job(path)
        write_records(Path(path), "a")
        with pytest.raises(Refused, match="changed while it was being read"):
            topic.load(path, identity=growing([path]))
    assert read_versions(lake.root, "t") == before
    for repeated in (False, True):
        assert json.loads(job(path))["repeated"] is repeated
    assert [row["key"] for row in topic.read().collect()] == ["a", "b"]
