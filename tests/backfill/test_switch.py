"""Kills and other writers during a backfill."""

import contextlib
import os
import traceback

import pytest
from deltalake import DeltaTable

from lakelog import Conflict, Lake, NotFound
from lakelog.backfill import switch
from lakelog.storage import commit_cache, moving
from tests.backfill.project import Project
from tests.interleaving import run_before_first_call
from tests.properties.incidents.operators import read_rows

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

BEFORE = [(1, 10), (2, 20)]
AFTER = [(1, 10), (2, 2000)]
CENTS = "id, line, email, if(id = 2, amount * 100, amount) AS amount"


class Killed(BaseException):
    pass


def repeat_with_kills(monkeypatch, call, check):
    """Repeat a call, and kill it before each commit or move that it has not been killed at. Return their tables."""
    track_write = commit_cache.track_write
    killed = set()

    def kill_once(table):
        frames = [frame for frame in traceback.extract_stack() if "/lakelog/" in frame.filename]
        place = (
            str(table),
            *((frame.filename, frame.lineno) for frame in frames if "backfill.py" not in frame.filename),
        )
        if place not in killed:
            killed.add(place)
            raise Killed
        return track_write(table)

    while True:
        with monkeypatch.context() as patch, contextlib.suppress(Killed):
            patch.setattr(commit_cache, "track_write", kill_once)
            call()
            return [place[0] for place in killed]
        check()


@pytest.fixture
def project(lake, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10", "2,1,b,20")
    project.topic.snapshot("good")
    project.source["select"] = CENTS
    return project


@pytest.mark.parametrize("undo", [False, True])
def test_a_kill_at_each_commit_loses_nothing(project, monkeypatch, undo):
    old, new = (AFTER, BEFORE) if undo else (BEFORE, AFTER)
    if undo:
        project.backfill()
    version = project.read_version()
    uuid = project.topic.uuid
    # The checks are repeated for every commit, so they read without Spark.
    reader = Lake(project.lake.root)
    published = f"{project.lake.root}/orders/published"

    def list_amounts(rows):
        return sorted((row["id"], row["amount"]) for row in rows)

    def check():
        is_published = DeltaTable(published).version() != version
        assert list_amounts(read_rows(published)) == (new if is_published else old)
        try:
            topic = reader.topic("orders")
        except Conflict:
            with pytest.raises(Conflict, match="switching"):
                project.lake.apply(project.config)
        else:
            assert list_amounts(topic.latest().collect()) == (old if topic.uuid == uuid else new)

    killed = repeat_with_kills(monkeypatch, lambda: project.backfill(undo=undo), check)
    assert len(killed) > 10
    tables = {os.path.relpath(table, project.lake.root) for table in killed}
    source = "orders__undo" if undo else "orders__backfill"
    assert tables >= {"_lakelog/runs", "orders/bronze", "orders/published", f"{source}/bronze", f"{source}/silver"}
    assert (project.read(), project.read_version()) == (new, version + 1)
    assert sorted(os.listdir(project.lake.root)) == ["_lakelog", "orders", *([] if undo else ["orders__undo"])]
    assert project.lake.topic("orders" if undo else "orders__undo").latest(at="good").count() == 2
    assert project.topic.verify().ok


def test_a_write_during_the_switch_is_kept_or_rejected_and_a_pause_stays(lake, tmp_path, monkeypatch):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10", "2,1,b,20")
    project.section["value"] = "line INT, email STRING, amount DECIMAL(20,0)"
    writer = project.topic
    writer.pause("migration")

    def append(key):
        writer.append([{"id": key, "line": 1, "email": "x", "amount": key * 11}])

    def append_too_late():
        with pytest.raises(Conflict, match="switching"):
            append(4)

    run_before_first_call(monkeypatch, switch, "begin", lambda: append(2))
    run_before_first_call(monkeypatch, switch, "finish", append_too_late)
    assert project.backfill().kept == 1
    assert project.read() == [(1, 10), (2, 22)]
    assert project.topic.resume().reason == "migration"

    append(4)
    assert project.topic.latest(fresh=True).count() == 3


def test_maintenance_expires_the_earlier_topic_and_deleting_the_topic_removes_a_staged_one(project, clock):
    project.backfill()
    project.topic.maintain()
    assert "orders__undo" in os.listdir(project.lake.root)
    clock.tick(31 * 86_400_000)
    project.topic.maintain()
    assert sorted(os.listdir(project.lake.root)) == ["_lakelog", "orders"]
    project.stop(NotFound, undo=True)

    project.backfill(dry_run=True)
    project.lake.delete_topic("orders")
    assert sorted(os.listdir(project.lake.root)) == ["_lakelog", "orders"]


def test_tables_on_an_object_store_are_copied_with_their_versions(project, monkeypatch):
    monkeypatch.setattr(moving, "resolve_local_path", lambda spark, path: None)
    project.backfill()
    assert project.read() == AFTER
    project.backfill(undo=True)
    assert project.read() == BEFORE
    assert project.topic.latest(at="good").count() == 2


def test_a_catalog_that_cannot_rename_tables_names_the_snapshots_that_it_loses(catalog, tmp_path, monkeypatch):
    monkeypatch.setattr(moving, "keeps_history", lambda spark, table: False)
    project = Project(catalog, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10", "2,1,b,20")
    project.topic.snapshot("good")
    project.source["select"] = CENTS
    with pytest.warns(Warning, match="an undo will lack good"):
        project.backfill()
    project.load("day2.csv", "3,1,c,30")
    assert project.read() == [*AFTER, (3, 30)]
    assert project.topic.verify().ok
