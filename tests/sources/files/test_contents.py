"""The digests of a directory's files. No Spark."""

import gzip
import hashlib
import random
import threading

import pytest

from lakelog import NotFound
from lakelog.sources.files import contents as module
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.listing import list_files
from lakelog.storage import input_access


@pytest.fixture
def readers(monkeypatch):
    """The name of the thread that has opened a file, for each time that one was opened."""
    names = []
    original = input_access.open_directly

    def open_directly(location):
        names.append(threading.current_thread().name)
        return original(location)

    monkeypatch.setattr(input_access, "open_directly", open_directly)
    return names


def test_large_files_are_hashed_once_in_other_threads(tmp_path, readers):
    texts = [random.Random(seed).randbytes(module.MIN_PARALLEL_BYTES // 2) for seed in range(4)]
    for index, text in enumerate(texts):
        (tmp_path / f"{index}.csv.gz").write_bytes(gzip.compress(text, 1))
    files = list_files(str(tmp_path), recursive=False)
    contents = Contents()
    contents.read_ahead(files)
    entries = [contents.build_entry(file, file.name) for file in files]

    assert len(readers) == 2 * len(files)
    assert all(name.startswith("lakelog-hash") for name in readers)
    assert entries == [Contents().build_entry(file, file.name) for file in files]
    assert [entry.unpacked.digest for entry in entries] == [hashlib.sha256(text).hexdigest() for text in texts]


def test_unreadable_file_fails_only_when_it_is_asked_for(tmp_path):
    for name in "ab":
        (tmp_path / f"{name}.csv").write_bytes(bytes(module.MIN_PARALLEL_BYTES))
    first, second = list_files(str(tmp_path), recursive=False)
    (tmp_path / "b.csv").unlink()
    contents = Contents()
    contents.read_ahead([first, second])
    assert contents.hash(first) == hashlib.sha256(bytes(module.MIN_PARALLEL_BYTES)).hexdigest()
    with pytest.raises(NotFound, match="was removed"):
        contents.hash(second)
