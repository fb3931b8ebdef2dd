"""Another writer comes between two steps of a publish or an export.

The table locks are reentrant, so the other writer passes them, as it would in an object store.
"""

import pyarrow.parquet
import pytest

from lakelog import Conflict
from lakelog.api.binding.access import get_context
from lakelog.api.operations.publishing import publish_topic
from lakelog.erasure.targets import KeyDigests
from lakelog.maintenance.transfer import export, export_registry, manifest
from lakelog.publishing import state, writing
from tests.interleaving import conflict_once, list_retries, run_before_first_call
from tests.publishing.tables import create_published, put, read_published
from tests.recovery.revert.lakes import without_spark

pytestmark = pytest.mark.long

ROWS = [(1, "a"), (2, "b"), (3, "c"), (4, "d")]
CHANGED = "the published table changed during the publish"


def read_exported_ids(directory):
    columns = [pyarrow.parquet.read_table(file)["key"] for file in directory.rglob("*.parquet")]
    return sorted(key["id"] for column in columns for key in column.to_pylist() if key)


def test_publish_removes_a_key_that_was_erased_before_its_commit(lake, monkeypatch, caplog):
    topic = create_published(lake)
    put(topic, k5="erased", k6="f")
    run_before_first_call(monkeypatch, writing, "_merge", lambda: lake.topic(topic.name).erase({"id": 5}))
    conflict_once(monkeypatch, writing, "commit")
    result = topic.publish()
    assert list_retries(caplog) == [f"{CHANGED}; attempt 2", f"{CHANGED}; attempt 3"]
    assert (result.inserted, result.deleted) == (2, 1)
    assert read_published(topic) == [*ROWS, (6, "f")]


def test_publish_of_an_audited_version_does_not_undo_a_later_publish(lake, monkeypatch, caplog):
    topic = create_published(lake)
    other = lake.topic(topic.name)
    audited = put(topic, k4="older").version

    def overtake():
        put(other, k4="newer", k5="e")
        other.publish()
        put(other, k6="not audited")

    run_before_first_call(monkeypatch, writing, "_merge", overtake)
    publish_topic(get_context(topic), version=audited)
    assert list_retries(caplog) == [f"{CHANGED}; attempt 2"]
    assert read_published(topic) == [*ROWS[:3], (4, "newer"), (5, "e")]
    assert state.is_due(get_context(topic).log)


def test_export_stops_if_a_key_is_erased_before_it_is_registered(lake, tmp_path, monkeypatch):
    """The erasure cannot find the export yet, and the version of the log that is exported still has the key."""
    topic = create_published(lake)
    without_spark(topic).append([{"key": {"id": number}, "value": {"email": "unmerged"}} for number in (4, 5)])
    directory = tmp_path / "export"
    run_before_first_call(monkeypatch, export, "export", lambda: lake.topic(topic.name).erase({"id": 4}))
    with pytest.raises(Conflict, match="erased during the export"):
        topic.export(directory)
    assert read_exported_ids(directory) == []
    topic.merge()
    topic.export(directory)
    assert read_exported_ids(directory) == [1, 2, 3, 5]


@pytest.mark.parametrize("step", ["_rewrite_without_key", "_count_key_rows"], ids=["before writing", "after writing"])
def test_two_erasures_leave_an_export_whole(lake, tmp_path, monkeypatch, step):
    topic = create_published(lake)
    directory = tmp_path / "export"
    topic.export(directory)

    def erase(number):
        return export_registry.erase_keys(
            get_context(topic).log, KeyDigests.from_keys(get_context(topic).log, [{"id": number}]).digests
        )

    def overtake_at_next_listing():
        run_before_first_call(monkeypatch, manifest, "list_files", lambda: erase(2))

    run_before_first_call(monkeypatch, export_registry, step, overtake_at_next_listing)
    held = erase(1).held
    assert read_exported_ids(directory) == [1, 3, 4]
    assert len(held) == 1 and "another process modified this export" in held[0].where
    assert erase(1) == export_registry.ExportOccurrences(1, [])
    assert read_exported_ids(directory) == [3, 4]
    manifest.verify_files(str(directory), manifest.read(str(directory)))
