"""A continuous run loads a local file only once it has stopped changing."""

import os
from types import SimpleNamespace

import pytest

from lakelog.sources.files import uploads
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.listing import list_files

NOW = 1_800_000_000


def select(folder, monkeypatch, ages, meanwhile=lambda: None):
    """Return the names of the files to load, and the seconds waited for them."""
    for name, age in ages.items():
        (folder / name).write_text("x")
        os.utime(folder / name, (NOW - age, NOW - age))
    pauses = []

    def sleep(seconds):
        pauses.append(seconds)
        meanwhile()

    monkeypatch.setattr(uploads, "time", SimpleNamespace(time_ns=lambda: NOW * 10**9, sleep=sleep))
    files = sorted(list_files(str(folder), recursive=False))
    source = DirectorySource(str(folder)).watch(is_continuous=True)
    return [file.name for file in source.select_complete(files)], sum(pauses)


@pytest.mark.parametrize(("age", "seconds"), [(60, 0), (1, 1), (0, 2), (-3600, 0)])
def test_only_a_recent_file_is_waited_for(tmp_path, monkeypatch, age, seconds):
    assert select(tmp_path, monkeypatch, {"a": 60, "b": age}) == (["a", "b"], seconds)


def test_growing_file_holds_back_later_ones(tmp_path, monkeypatch):
    names, _ = select(tmp_path, monkeypatch, {"a": 0, "b": 0, "c": 60}, lambda: (tmp_path / "b").write_text("xy"))
    assert names == ["a"]


@pytest.mark.parametrize(
    ("name", "text", "seconds"),
    [("a.csv", "id,qty\n2,12", 2), ("a.csv", "id,qty\n2,12\n", 0.25), ("a.ndjson", '{"id": 2}\n', 0.25)],
)
@pytest.mark.parametrize("is_growing", [False, True])
def test_a_single_run_leaves_a_growing_file(tmp_path, monkeypatch, name, text, seconds, is_growing):
    file = tmp_path / name
    file.write_text(text)
    os.utime(file, (NOW, NOW))
    pauses = []

    def sleep(duration):
        pauses.append(duration)
        if is_growing:
            file.write_text(text * 2)

    monkeypatch.setattr(uploads, "time", SimpleNamespace(time_ns=lambda: NOW * 10**9, sleep=sleep))
    files = list_files(str(tmp_path), recursive=False)
    assert DirectorySource(str(tmp_path)).select_complete(files) == ([] if is_growing else files)
    assert pauses == [seconds]


def test_object_store_is_not_waited_for():
    source = DirectorySource("s3://bucket/in")
    assert source.watch(is_continuous=True) is source
