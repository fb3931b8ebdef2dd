"""What an undo takes back: the backfill's sources and mapping, and files that were corrected since."""

from types import SimpleNamespace

import pytest

from lakelog import InvalidConfig
from lakelog.backfill.undo import list_corrected, list_source_changes, select_brought
from lakelog.log.stored_rows import LedgerRow
from lakelog.sources import loaded_with
from lakelog.sources.configured import parse_source
from tests.backfill.project import Project

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")

CENTS = "id, line, email, amount * 100 AS amount"


def declare(directory, **options):
    return parse_source({"directory": directory, **options}, "source", "/")


def build_entry(directory, first=0, content="a", **fields):
    stored = {"source": declare(directory).identity, "name": "1.csv", "content": content, "more": None, **fields}
    return LedgerRow(0, 0, 0, "batch", 0, {**stored, "offsets": {"0": [first, first + 1]}})


@pytest.mark.parametrize(
    ("earlier", "declared", "first", "set_back"),
    [
        (["/in"], ["/v2"], 0, ["no source /v2", "the source directory /in"]),
        (["/in"], ["/in", "/v2"], 0, ["no source /v2"]),
        (["/in"], ["/in"], 0, []),
        (["/in"], ["/in", "/v2"], 5, []),
        (["/v2"], ["/v2"], 0, []),
        ([], ["/v2"], 0, []),
    ],
)
def test_a_source_that_came_with_the_backfill_goes_with_it(earlier, declared, first, set_back):
    loaded_from = [declare(directory).identity for directory in earlier]
    sources = list(map(declare, declared))
    brought = select_brought([build_entry("/v2", first)], [5], loaded_from, sources)
    assert list_source_changes(brought, loaded_from, sources) == set_back


@pytest.mark.parametrize(("loaded_again", "corrected"), [("b", ["1.csv"]), ("a", [])])
def test_a_reverted_file_is_corrected_only_by_other_content(loaded_again, corrected):
    live = [build_entry("/in", reverted=True), build_entry("/in", content=loaded_again)]
    assert list_corrected([build_entry("/in")], live) == corrected


@pytest.mark.parametrize(("built_with", "accepted"), [("b", ["a", "b"]), ("c", ["b"])])
def test_the_mapping_from_before_an_early_deployment_needs_no_setting_back(monkeypatch, built_with, accepted):
    loads = []
    monkeypatch.setattr(loaded_with, "_measure_log", lambda topic: len(loads))
    monkeypatch.setattr(loaded_with, "_read_position", lambda topic, *identities: "".join(loads))
    sources = {name: [declare("/in", select=name)] for name in "zabc"}
    earlier = SimpleNamespace(name="t", properties=loaded_with.start_record(sources["z"]))
    for name in "zab":
        earlier.properties |= loaded_with.extend_record(earlier, sources[name])
        loads.append("file")

    undone = loaded_with.start_record(sources[built_with])
    assert [name for name in sources if not loaded_with.list_changes(earlier, sources[name], undone=undone)] == accepted


@pytest.mark.long
def test_an_undo_after_an_early_deployment_and_a_corrected_file(lake, clock, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10", "66,1,bad,0")
    project.source["select"] = CENTS
    clock.tick(1000)
    project.load("day2.csv", "2,1,b,20")
    project.backfill()
    clock.tick(1000)
    project.topic.revert("day1.csv")
    project.load("day1.csv", "1,1,a,11")

    del project.source["select"]
    with pytest.warns(Warning, match="has rows from another mapping"):
        assert project.backfill(undo=True).set_back == []
    assert project.read() == [(1, 11), (2, 2000)]


@pytest.mark.long
def test_an_undo_takes_back_the_rows_of_another_folder(lake, clock, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10")
    export = tmp_path / "v2"
    export.mkdir()
    (export / "all.csv").write_text("id,line,email,amount\n1,1,a,999\n2,1,b,999\n")
    project.source["directory"] = str(export)
    clock.tick(1000)
    project.backfill(lost_rows="drop")

    preview = project.backfill(undo=True, dry_run=True)
    assert preview.set_back == [f"no source {export}", f"the source directory {project.folder}"]
    assert (preview.differences.changed, preview.differences.removed) == (1, 1)
    project.source["directory"] = str(project.folder)
    assert project.backfill(undo=True).set_back == []
    assert project.read() == [(1, 10)]

    project.source["directory"] = str(export)
    with pytest.raises(InvalidConfig, match="v2 came with a backfill that was undone"):
        project.run()
    assert project.read() == [(1, 10)]


@pytest.mark.parametrize(("flags", "stopped"), [({}, [True, False, None]), ({"sync": True}, [True])])
def test_a_source_that_an_undo_took_back_loads_only_after_an_acceptance(monkeypatch, flags, stopped):
    asked = []
    monkeypatch.setattr(loaded_with, "_require_accepted", lambda *_: asked.append(sync))
    undone = loaded_with.record_undone(loaded_with.start_record([]), {declare("/in").identity: flags})
    for sync in (True, False, None):
        sources = [declare("/in", **({} if sync is None else {"sync": sync})), declare("/other")]
        topic = SimpleNamespace(name="t", properties=dict(undone))
        topic.properties |= loaded_with.extend_record(topic, sources)
        assert loaded_with.extend_record(topic, sources) == {}
    assert asked == stopped


@pytest.mark.long
def test_an_undo_takes_back_the_declaration_of_dumps(lake, clock, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10", "2,1,b,20")
    clock.tick(1000)
    project.load("day2.csv", "1,1,a,11", "3,1,c,30")
    project.source["sync"] = True
    project.backfill()
    assert project.read() == [(1, 11), (3, 30)]

    assert project.backfill(undo=True).set_back == [f"sync = false on {project.folder}"]
    clock.tick(1000)
    with pytest.raises(InvalidConfig, match="sync = true on .* came with a backfill that was undone"):
        project.load("day3.csv", "1,1,a,12", "3,1,c,30")
    project.source["sync"] = False
    project.run()
    assert project.read() == [(1, 12), (2, 20), (3, 30)]
