"""An administrator's steps. None of them may change a row, or stop a later step."""

from __future__ import annotations

from pathlib import Path

import pytest

from lakelog import Damaged
from lakelog.adoption.switch import switch
from lakelog.api.binding.access import get_context
from lakelog.model.names import TableRef
from lakelog.publishing.adoption import examine
from lakelog.storage import own_session
from tests import tables
from tests.administrator import list_data_files, take_away, vacuum_everything
from tests.properties.stateful.episode import Episode
from tests.properties.stateful.operations import operation, publish


def list_tables(episode: Episode, *, with_latest: bool = True) -> list[TableRef]:
    """List the log, the latest table, and the published table if the topic has written one."""
    found = [episode.topic.bronze, episode.topic.silver] if with_latest else [episode.topic.bronze]
    status = episode.reader.status().published
    if status is not None and status.state != "unpublished":
        found.append(TableRef(path=status.table))
    return found


@operation(1)
def comment(episode):
    for table in list_tables(episode):
        episode.lake.spark.sql(f"COMMENT ON TABLE {table.sql()} IS 'Reviewed at step {episode.step}'")


@operation(1, when=lambda episode: episode.model.merged)
def optimize(episode):
    for table in list_tables(episode):
        episode.lake.spark.sql(f"OPTIMIZE {table.sql()}").collect()


@operation(1, when=lambda episode: episode.model.merged)
def vacuum(episode):
    _drop_old_versions(episode, lambda table: vacuum_everything(episode.lake.spark, table))


@operation(1, when=lambda episode: episode.model.merged and not episode.widened)
def expire_history(episode):
    _drop_old_versions(episode, lambda table: tables.expire_history(Path(table.path)))


def _drop_old_versions(episode, drop):
    """Snapshots and an incomplete log rely on old versions of the latest table, whose retention then protects them."""
    model = episode.model
    model.expire_log_versions()
    with_latest = not model.lossy and not episode.reader.snapshots()
    episode.note(f"with the latest table: {with_latest}")
    for table in list_tables(episode, with_latest=with_latest):
        drop(table)
    if with_latest:
        episode.followed = episode.reader.status().silver_version
        model.versions = {episode.followed: model.merged}


@operation(2, when=lambda episode: episode.model.merged and episode.model.merged != episode.model.timeline)
def merge_without_a_file(episode):
    """While a file is away, the merge either does not need it, or fails and changes nothing."""
    table = episode.random.choice([episode.topic.silver, episode.topic.silver, episode.topic.bronze])
    try:
        with take_away(_draw_file(episode, table)):
            episode.topic.merge()
    except Damaged as error:
        episode.note(error.name)
    else:
        episode.model.merge()


@operation(1, when=lambda episode: episode.model.merged and len(list_tables(episode)) == 3)
def publish_without_a_file(episode):
    """Whatever a publish does while a file is away, the next one must find or leave the right rows."""
    try:
        with take_away(_draw_file(episode, episode.topic.silver)):
            episode.topic.publish()
    except Damaged as error:
        episode.note(error.name)
    publish(episode)


@operation(1, when=lambda episode: episode.model.merged and len(list_tables(episode)) == 3)
def repair_a_lost_published_file(episode):
    """The repair must also take the log and the latest table for healthy, whatever has happened to them."""
    publish(episode)
    files = list_data_files(episode.lake.spark, list_tables(episode)[-1])
    for file in files:
        file.unlink()
    assert len(episode.topic.repair().problems) == bool(files)
    publish(episode)


def _draw_file(episode, table):
    # File names are random, so they cannot order the choice of a seed.
    files = sorted(list_data_files(episode.lake.spark, table), key=lambda file: (file.parent, file.stat().st_mtime_ns))
    file = episode.random.choice(files)
    episode.note(str(file.relative_to(episode.lake.root)))
    return file


@operation(0.5, when=lambda episode: episode.model.merged)
def switch_and_go_back(episode):
    """Switch to a table that another job has kept correct, which must append and correct nothing."""
    episode.topic.merge()
    episode.model.merge()
    publish(episode)
    spark = episode.lake.spark
    table = TableRef(path=str(episode.directory / episode.create_name("production") / "shop" / "orders"))
    spark.read.format("delta").load(episode.topic.status().published.table).write.format("delta").save(table.path)
    with own_session.run_operation(spark):
        existing = examine(episode.topic.spark, table, ["id"], [])
        switched = switch(get_context(episode.topic), existing, load=lambda: None, confirm=pytest.fail)
    assert (switched.corrected, switched.kept, switched.applied) == (0, 0, 0)
    publish(episode)
    episode.topic.configure({"publish.table": True})
    publish(episode)
