"""Survey and salvage tables that Spark and delta-rs wrote, without Java."""

from __future__ import annotations

from pathlib import Path

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog import Conflict
from lakelog.model.names import TableRef
from lakelog.storage import commit_file
from lakelog.storage.deltars.table import Table
from lakelog.storage.salvage.fsck import Loss, salvage_table
from lakelog.storage.salvage.log_files import locate_vector
from lakelog.storage.salvage.survey import survey_table
from lakelog.storage.salvage.table_files import LocalFiles
from tests.recovery.repair.damages import FILE_DAMAGES, cut_commit

SURVIVORS = {"data": [1, 2, 3], "commit": [0, 1, 2], "checkpoint": [0, 1, 2, 3]}


@pytest.fixture
def numbers(tmp_path) -> TableRef:
    folder = tmp_path / "lake" / "topic" / "numbers"
    for number in range(4):
        rows = pyarrow.table({"n": [number], "part": [["a:b", None][number % 2] if number else "a"]})
        write_deltalake(folder, rows, mode="append", partition_by="part")
        if number == 1:
            DeltaTable(folder).create_checkpoint()
    return TableRef(str(folder))


def read(table: TableRef) -> list[int]:
    return sorted(DeltaTable(table.path).to_pyarrow_dataset().to_table()["n"].to_pylist())


@pytest.mark.parametrize("damage", [name for name in FILE_DAMAGES if name != "missing-commit"])
def test_salvaged_table_keeps_its_id_and_every_readable_row(numbers, damage):
    identity = Table(numbers).id
    assert survey_table(None, numbers).problems == []
    FILE_DAMAGES[damage](Path(numbers.path))
    survey = survey_table(None, numbers)
    assert len(survey.problems) == 1
    salvage_table(None, survey)
    kind = damage.partition("-")[2]
    assert (read(numbers), Table(numbers).id, survey_table(None, numbers).problems) == (SURVIVORS[kind], identity, [])
    assert (Loss.parse(Table(numbers).history(1)[0]) is None) == (kind == "checkpoint")


@pytest.mark.parametrize("writes", range(5))
def test_interrupted_salvage_can_be_repeated(numbers, monkeypatch, writes):
    cut_commit(Path(numbers.path))
    allowed = [LocalFiles.write] * writes
    with monkeypatch.context() as patch, pytest.raises(IndexError):
        patch.setattr(LocalFiles, "write", lambda *arguments, **options: allowed.pop()(*arguments, **options))
        salvage_table(None, survey_table(None, numbers))
    if (survey := survey_table(None, numbers)).problems:
        salvage_table(None, survey)
    assert read(numbers) == [0, 1, 2] and Loss.parse(Table(numbers).history(1)[0]).has_commits
    assert [file.name for file in Path(numbers.path, "damaged").iterdir()] == [f"{3:020}.json.parquet"]


def test_process_that_knew_the_commit_before_a_lost_one_sees_the_repair(numbers, monkeypatch):
    monkeypatch.setattr(commit_file, "LONG_LOG_VERSIONS", 0)
    assert Table(numbers).version == commit_file.find_latest(None, numbers).version == 3
    write_deltalake(numbers.path, pyarrow.table({"n": [4], "part": ["a"]}), mode="append")
    cut_commit(Path(numbers.path))
    salvage_table(None, survey_table(None, numbers))
    assert Table(numbers).version == commit_file.find_latest(None, numbers).version == 5


def test_commit_after_the_survey_is_not_overwritten(numbers):
    survey = survey_table(None, numbers)
    write_deltalake(numbers.path, pyarrow.table({"n": [4], "part": ["a"]}), mode="append")
    with pytest.raises(Conflict):
        salvage_table(None, survey)
    assert read(numbers) == [0, 1, 2, 3, 4]


def test_deletion_vector_is_located():
    vector = {"storageType": "u", "pathOrInlineDv": "xy" + "0" * 19 + "#"}
    assert locate_vector(vector) == "xy/deletion_vector_00000000-0000-0000-0000-000000000054.bin"
