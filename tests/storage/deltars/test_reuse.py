"""A long local Delta log is not listed again and again, and no commit is missed because of that."""

import os
import shutil

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog.model.names import TableRef
from lakelog.storage import commit_file
from lakelog.storage.deltars import reuse
from lakelog.storage.deltars.table import Table


def append(table, *numbers):
    for number in numbers:
        write_deltalake(table.path, pyarrow.table({"n": [number]}), mode="append")


def read(table, at=None):
    return sorted(row["n"] for row in Table(table, at).select("SELECT n FROM t"))


@pytest.fixture
def table(tmp_path, monkeypatch):
    """A table whose log counts as long, and that this process has read."""
    monkeypatch.setattr(commit_file, "LONG_LOG_VERSIONS", 1)
    ref = TableRef(path=str(tmp_path / "t"))
    append(ref, 0, 1)
    DeltaTable(ref.path).create_checkpoint()
    assert (read(ref), commit_file.find_latest(None, ref).version) == ([0, 1], 1)
    return ref


def test_unchanged_table_is_neither_listed_nor_opened(table, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(os, "listdir", lambda folder: pytest.fail(f"listed {folder}"))
        patch.setattr(reuse, "open_table", lambda *arguments: pytest.fail("opened the table"))
        assert read(table) == read(table, 1) == [0, 1]
        assert commit_file.find_latest(None, table).version == 1


def test_later_commits_are_seen(table):
    append(table, 2, 3)
    assert commit_file.find_latest(None, table).version == 3
    assert [read(table, at) for at in (1, None, 0)] == [[0, 1], [0, 1, 2, 3], [0]]


@pytest.mark.parametrize("numbers", [[7], [7, 8]])
def test_recreated_table_is_seen(table, numbers):
    shutil.rmtree(table.path)
    append(table, *numbers)
    assert commit_file.find_latest(None, table).version == len(numbers) - 1
    assert read(table) == numbers
