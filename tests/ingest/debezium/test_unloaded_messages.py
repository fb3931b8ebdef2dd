"""Neither the quarantine nor cleaning changes what a snapshot or a TRUNCATE deletes."""

import pytest

from lakelog import InvalidRecords, InvalidRequest
from lakelog.checks.cdc import SPARED_KEYS
from lakelog.model.text import command_line_hints
from tests.ingest.debezium.streams import append, create_vans, postgresql, read_rows, van
from tests.printed import run_printed
from tests.quality.folders import rows, write

pytestmark = pytest.mark.long
QUARANTINE = {"quality.on.failure": "quarantine"}


def test_snapshot_spares_the_keys_of_quarantined_rows(lake, tmp_path, cli, monkeypatch):
    def read(key, name, mark="true"):
        return postgresql("r", van(key, name), 9000, snapshot=mark, second=60)

    topic = create_vans(lake, value="name INT", **QUARANTINE, **{"input.hazards": "fail"})
    options = {"snapshot.missing.keys": "delete"}
    append(topic, tmp_path, *(postgresql("c", van(key, 1), key * 100) for key in (1, 2, 3, 4)), read(1, "bad"))
    rest = read(2, 2), read("no key", 2), read(3, "bad", "last")
    with command_line_hints(), pytest.raises(InvalidRequest, match="lack 1 key, but none was deleted") as stopped:
        append(topic, tmp_path, *rest, options=options)
    monkeypatch.setenv("LAKELOG_ROOT", lake.root)
    run_printed(cli, str(stopped.value), "topic configure")
    assert SPARED_KEYS in append(topic, tmp_path, *rest, options=options)
    assert read_rows(topic) == [(1, 1), (2, 2), (3, 1)]


def test_snapshot_spares_the_keys_of_rows_that_fail_a_quality_rule(lake, tmp_path):
    def read(key, mark):
        return postgresql("r", van(key, "bad"), 9000, snapshot=mark, second=60)

    suites = write(tmp_path / "suites", "vans", append=[rows("named", "_tombstone OR name != 'bad'")])
    topic = create_vans(lake, **QUARANTINE, **{"quality.suites": suites})
    append(topic, tmp_path, *(postgresql("c", van(key, "old"), key * 100) for key in (1, 2, 3)), read(1, "true"))
    append(topic, tmp_path, read(2, "last"), options={"snapshot.missing.keys": "delete"})
    assert read_rows(topic) == [(1, "old"), (2, "old")]


def test_truncate_is_never_quarantined_and_outlasts_cleaning(lake, tmp_path, clock):
    topic = create_vans(lake, **QUARANTINE)
    options = {"truncate.handling.mode": "delete"}
    changes = postgresql("c", van(1, "old"), 100), postgresql("t", None, 300)
    with pytest.raises(InvalidRecords, match=r"truncate.handling.mode .* was not written\.$"):
        append(topic, tmp_path, *changes, select="id, upper(name) AS name")
    append(topic, tmp_path, *changes, options=options)
    for _ in range(2):
        clock.tick(2 * 86_400_000)
        topic.roll()
        topic.clean(force=True)
    assert topic.read().isEmpty()
    append(topic, tmp_path, postgresql("c", van(2, "late"), 200), postgresql("c", van(3, "new"), 400), options=options)
    assert read_rows(topic) == [(3, "new")]
