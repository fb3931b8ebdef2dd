"""A backfill of a topic that follows a folder, and its undo, judged by the published table."""

import pytest

from lakelog import InvalidRequest, NotFound, Refused
from tests.backfill.project import Project

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

CENTS = "id, line, email, if(id = 2, amount * 100, amount) AS amount"


@pytest.mark.parametrize("root", [pytest.param("lake", marks=pytest.mark.required), "catalog"])
def test_readers_get_one_commit_with_the_changed_rows_and_an_undo_brings_the_snapshots_back(root, request, tmp_path):
    project = Project(request.getfixturevalue(root), tmp_path / "in")
    project.load("day1.csv", "1,1,a,10", "2,1,b,20")
    project.topic.snapshot("good")
    project.source["select"] = CENTS
    version = project.read_version()

    preview = project.backfill(dry_run=True)
    assert (preview.differences.changed, preview.differences.columns) == (1, {"amount": 1})
    assert preview.differences.examples == ["id=2: amount 20 -> 2000"]
    assert (project.read_version(), project.lake.topics()) == (version, ["orders"])

    assert project.backfill().undo_until is not None
    assert project.read_version() == version + 1
    assert project.read_feed(version) == [(2, "update_postimage", 2000), (2, "update_preimage", 20)]
    assert project.topic.snapshots() == []

    undone = project.backfill(undo=True)
    assert undone.set_back == [f"no select on {project.folder}"]
    assert (project.read(), project.read_version()) == ([(1, 10), (2, 20)], version + 2)
    assert project.topic.latest(at="good").count() == 2
    if root == "catalog":
        assert project.lake.spark.table(f"{project.lake.root}.orders").count() == 2
    project.stop(NotFound, undo=True)


def test_rows_without_input_are_kept_in_their_order_unless_they_would_bypass_a_new_mapping(lake, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.deliver("day1.csv", "1,1,a,10", "2,1,b,20", "5,1,e,-5")
    project.load("day2.csv", "2,1,b,21", "3,1,c,30", "4,1,d,40", "6,1,f,60")
    corrections = [{"id": key, "line": 1, "email": "x", "amount": key * 11} for key in (3, 4)]
    project.topic.append([*corrections, {"key": {"id": 6}, "tombstone": True}])
    (project.folder / "day1.csv").unlink()
    project.deliver("day3.csv", "4,1,d,41")

    project.source["select"] = "id, line, sha2(email, 256) AS email, amount"
    error = project.stop(Refused)
    assert (error.name, error.details["rows"], error.details["files"]) == ("SOURCE_EXPIRED", 3, ["day1.csv"])
    assert "lost_rows='keep'" in str(error)

    del project.source["select"]
    project.source["where"] = "amount > 0"
    project.backfill()
    assert project.read() == [(1, 10), (2, 21), (3, 33), (4, 41)]

    project.deliver("day1.csv", "1,1,a,10", "2,1,b,20", "5,1,e,-5")
    project.run()
    assert project.read() == [(1, 10), (2, 21), (3, 33), (4, 41)]


@pytest.mark.required
def test_a_late_file_does_not_replace_kept_rows(lake, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("2026-01-03.csv", "1,1,a,30")
    (project.folder / "2026-01-03.csv").unlink()
    for select in ("id, line, email, amount", "*"):
        project.source["select"] = select
        assert project.backfill(lost_rows="keep").kept == 1
    project.deliver("2026-01-01.csv", "2,1,b,10")
    project.run()
    project.deliver("2026-01-02.csv", "1,1,a,20")
    with pytest.raises(
        InvalidRequest, match=r"02.csv arrived after 2026-01-03.csv.*backfill\(config, topic='orders'\)"
    ):
        project.run()
    assert project.read() == [(1, 30), (2, 10)]
    project.deliver("2026-01-03.csv", "1,1,a,30")
    assert project.backfill().kept == 0
    project.run()
    assert project.read() == [(1, 30), (2, 10)]


def test_a_new_key_keeps_erased_keys_and_reverted_files_out(lake, tmp_path):
    project = Project(lake, tmp_path / "in", source={"select": "*"})
    project.deliver("day1.csv", "1,1,a,10", "2,1,b,20")
    project.deliver("day2.csv", "1,2,a,11", "2,2,b,21")
    project.load("day3.csv", "9,1,z,90")
    project.topic.revert("day3.csv")
    project.topic.erase({"id": 2})

    project.section |= {"key": "line INT", "value": "id BIGINT, email STRING, amount BIGINT"}
    assert project.stop(Refused).name == "INPUT_MAY_RETURN"

    project.section |= {"key": "id BIGINT, line INT", "value": "email STRING, amount BIGINT"}
    version = project.read_version()
    assert project.backfill().differences.added == 1
    assert (project.read(), project.read_feed(version)) == ([(1, 10), (1, 11)], [(1, "insert", 10)])
    assert project.backfill().repeated

    assert project.backfill(undo=True).set_back[0] == 'key = "`id` bigint"'
    assert project.read() == [(1, 11)]


def test_an_undo_keeps_the_rows_reverts_and_erasures_since_the_switch(lake, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.deliver("day1.csv", "1,1,a,10", "2,1,b,20")
    project.load("day2.csv", "3,1,c,30")
    project.source["select"] = CENTS
    project.backfill()
    project.load("day3.csv", "2,1,b,22", "4,1,d,40")
    project.topic.revert("day2.csv")
    project.topic.erase({"id": 1})
    project.topic.append([{"id": 7, "line": 1, "email": "g", "amount": 70}])

    assert "no select on" in str(project.stop(Refused, undo=True))
    del project.source["select"]
    assert project.stop(Refused, undo=True).details["rows"] == 1
    assert project.backfill(undo=True, lost_rows="keep").set_back == []
    assert project.read() == [(2, 22), (4, 40), (7, 70)]
    assert project.topic.verify().ok


def test_a_reloaded_file_is_one_commit_and_a_plain_revert_ends_the_wait_for_it(lake, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.deliver("day1.csv", "1,1,a,10")
    project.load("day2.csv", "2,1,b,20", "3,1,c,0")
    version = project.read_version()
    project.source["select"] = CENTS
    project.topic.revert("day2.csv", reload=True)
    with pytest.raises(Refused, match=r"has not loaded day2\.csv again"):
        project.topic.publish()
    project.run()
    assert project.read_version() == version + 1
    assert project.read_feed(version) == [(2, "update_postimage", 2000), (2, "update_preimage", 20)]

    project.topic.revert("day2.csv", reload=True)
    (project.folder / "day2.csv").unlink()
    project.run()
    project.topic.erase({"id": 3})
    assert project.read() == [(1, 10), (2, 2000)]
    project.topic.revert("day2.csv")
    assert project.read() == [(1, 10)]


def test_a_file_that_was_overwritten_since_its_load_keeps_the_rows_that_it_had(lake, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("nightly.csv", "1,1,a,10", "2,1,b,20")
    project.deliver("nightly.csv", "2,1,b,21")
    project.backfill()
    assert project.read() == [(1, 10), (2, 21)]


def test_a_coarser_key_is_one_commit_and_a_later_duplicate_is_removed(lake, tmp_path):
    project = Project(lake, tmp_path / "in", key="id BIGINT, line INT", value="email STRING, amount BIGINT")
    project.load("day1.csv", "1,1,a,10", "1,2,a,11", "2,1,b,20")
    version = project.read_version()
    project.section |= {"key": "id BIGINT", "value": "line INT, email STRING, amount BIGINT", "order_by": "line"}
    project.backfill()
    assert (project.read(), project.read_version()) == ([(1, 11), (2, 20)], version + 1)

    lake.spark.sql(f"INSERT INTO {project.published} SELECT * FROM {project.published} WHERE id = 2")
    project.topic.publish(overwrite=True)
    assert project.read() == [(1, 11), (2, 20)]
