"""A backfill reads the files from before a column was added, and no other file may lack a column of ``select``."""

import pytest

from lakelog import InvalidRequest
from lakelog.backfill.older_files import list_optional_columns
from tests.backfill.project import Project


@pytest.mark.parametrize(
    ("select", "earlier", "optional"),
    [
        (["id", "upper(Note) AS note"], ["id"], ("id", "note")),
        (["amount * rate AS amount"], ["amount"], ("amount", "rate")),
        (["amount"], ["amt AS amount"], ()),
        (["amount", "amount * 2 AS twice"], ["amt AS amount"], ()),
        (["*"], [], ()),
    ],
)
def test_a_column_is_optional_unless_it_may_have_had_another_name(select, earlier, optional):
    assert list_optional_columns(select, earlier) == optional


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_a_new_column_is_null_in_the_rows_of_older_files(lake, clock, tmp_path):
    project = Project(lake, tmp_path / "in", source={"select": "id, line, email, amount"})
    project.deliver("day1.csv", "1,1,a,10")
    (project.folder / "day2.csv").write_text("id,line,email,amount,note\n2,1,b,20,x\n")
    project.run()
    clock.tick(1000)
    project.section["value"] += ", note STRING, tag STRING"

    project.source["select"] = "id, line, email, amount, noet AS note"
    assert "day2.csv" in str(project.stop(InvalidRequest))

    project.source["select"] = "id, line, email, amount, note, coalesce(upper(note), '-') AS tag"
    with pytest.warns(Warning, match="Older files have no column note"):
        project.backfill()
    assert project.read("id, note, tag") == [(1, None, "-"), (2, "x", "X")]

    project.deliver("day3.csv", "2,1,b,21")
    (project.folder / "day4.csv").write_text("id,line,email,amount,note\n4,1,d,40,y\n")
    assert "day3.csv" in str(project.stop(InvalidRequest))
