"""Each file of a load can be reverted alone, or else the message says why not."""

import pytest

from lakelog import InvalidRequest, Lake
from lakelog.model import segments
from lakelog.sources.files import batches


def test_a_batch_row_names_all_files_of_a_source_s_batch():
    files = tuple((f"in/{number}.csv", 1) for number in range(batches.MAX_BATCH_FILES))
    placed = segments.OffsetAssignment(0, 0, len(files), 0, False, 1, 1, len(files), 1, False, files=files)
    assert len(placed.to_control(0)["files"]) == len(files)


@pytest.mark.long
def test_a_load_that_names_only_its_first_files(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(segments, "MAX_NAMED_FILES", 2)
    (tmp_path / "in").mkdir()
    for number in (1, 2, 3):
        (tmp_path / "in" / f"{number}.csv").write_text(f"id,n\n{number},1\n")
    assert cli("init t ./in --key-columns id").code == cli("run t").code == 0
    topic = Lake(spark, "./lake").topic("t")
    with pytest.raises(InvalidRequest, match="does not record the file of each record"):
        topic.revert("3.csv")
    topic.revert("2.csv")
    assert sorted(row["id"] for row in spark.read.format("delta").load(f"{topic.root}/t/published").collect()) == [1, 3]
