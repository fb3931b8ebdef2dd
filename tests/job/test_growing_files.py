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


def test_a_single_run_waits_only_for_csv_that_ends_within_a_line(tmp_path, monkeypatch):
    def select_once(text):
        (tmp_path / "a.csv").write_text(text)
        os.utime(tmp_path / "a.csv", (NOW, NOW))
        return len(DirectorySource(str(tmp_path)).select_complete(list_files(str(tmp_path), recursive=False)))

    def finish_upload(seconds):
        (tmp_path / "a.csv").write_text("id,qty\n2,1275\n")

    monkeypatch.setattr(uploads, "time", SimpleNamespace(time_ns=lambda: NOW * 10**9, sleep=finish_upload))
    assert (select_once("id,qty\n2,12\n"), select_once("id,qty\n2,12")) == (1, 0)


def test_object_store_is_not_waited_for():
    source = DirectorySource("s3://bucket/in")
    assert source.watch(is_continuous=True) is source
