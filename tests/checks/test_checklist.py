"""Every writer makes every check, leaves the append to Spark, or skips the check by name."""

import json
from collections.abc import Callable
from typing import NamedTuple

import pytest

from lakelog import Lake, LakelogError
from lakelog.api.binding.access import get_context
from lakelog.api.operations.appending.bulk_load import BULK_CHECKS
from lakelog.api.operations.appending.checklist import CHECKS, STATED_ROW_CHECKS
from lakelog.checks import adopted_keys
from lakelog.model.results.erasure import BROUGHT_BACK

NAMES = [check.name for check in CHECKS.checks]


class Writer(NamedTuple):
    write: Callable
    skips: tuple[str, ...] = ()


def save(folder, rows):
    path = folder / f"{len(list(folder.iterdir()))}.ndjson"
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return str(path)


def append(topic, folder, rows, **options):
    return topic.append(save(folder, rows), **options)


def load(topic, folder, rows, **options):
    path = save(folder, rows)
    return topic.load(path, identity=path, **options)


def append_natively(topic, folder, rows, **options):
    return Lake(topic.root, clock=get_context(topic).clock).topic(topic.name).append(rows, **options)


def sync(topic, folder, rows):
    return topic.sync(save(folder, rows), confirm=True)


WRITERS = {
    "append": Writer(append),
    "native": Writer(append_natively),
    "bulk": Writer(load, ("corrected_files", "older_records")),
    "sync": Writer(sync, ("tied_deletes", "late_keys", "unknown_keys", "skipped_rows", "completion")),
}


def build_rows(keys, rev, name="a"):
    return [{"id": key, "rev": rev, "name": name} for key in keys]


@pytest.fixture
def topic(lake):
    return lake.create_topic("t", key="id INT", value="rev INT, name STRING", order_by="rev")


def test_lists_differ_only_by_the_named_checks():
    assert len(set(NAMES)) == len(NAMES)
    for checks, writer in [(BULK_CHECKS, "bulk"), (STATED_ROW_CHECKS, "sync")]:
        assert [check.name for check in checks.checks] == [name for name in NAMES if name not in WRITERS[writer].skips]


@pytest.mark.long
def test_each_writer_asks_each_check_in_order(topic, tmp_path, monkeypatch):
    asked = []
    for check in CHECKS.checks:

        def applies(attempt, name=check.name, original=check.applies):
            asked.append(name)
            return original(attempt)

        monkeypatch.setitem(vars(check), "applies", applies)
    for key, (name, writer) in enumerate(WRITERS.items()):
        asked.clear()
        writer.write(topic, tmp_path, build_rows([key], 1))
        assert list(dict.fromkeys(asked)) == [check for check in NAMES if check not in writer.skips], name


@pytest.mark.long
def test_each_writer_gives_the_same_warnings_and_rows(topic, tmp_path):
    topic.configure({"input.hazards": "warn"})
    # Each writer has a key that is erased (1x), one that a sync deletes (2x), one that stays (3x) and a new one (4x).
    append_natively(topic, tmp_path, build_rows([10, 11, 12, 20, 21, 22, 30, 31, 32], 5))
    sync(topic, tmp_path, build_rows([10, 11, 12, 30, 31, 32], 5))
    topic.merge()
    topic.erase(keys=[10, 11, 12])
    adopted_keys.record_newest_version(get_context(topic).log)
    for index, write in enumerate([append, load, append_natively]):
        rows = [*build_rows([10 + index, 20 + index], 5), *build_rows([40 + index], 4)]
        warnings = dict(write(topic, tmp_path, rows).warnings)
        assert (warnings.pop(BROUGHT_BACK), warnings.pop(adopted_keys.WARNING)) == (1, 1), write
        (tie,) = warnings
        assert "same version as the delete" in tie

    topic.configure({"keep.columns": "name", "adopt.late.keys": "ignore"})
    for index, write in enumerate([append, load]):
        rows = [*build_rows([30 + index], 6, name=None), *build_rows([40 + index], 9)]
        (skipped,) = write(topic, tmp_path, rows, where="rev < 9").warnings
        assert f"newest row of 1 key that the topic has, so the old row stays. For example: id={40 + index}." in skipped
        row = Lake(topic.root).topic("t").get(30 + index, fresh=True)
        assert (row["rev"], row["name"]) == (6, "a")
    with pytest.raises(LakelogError, match="which has keep.columns") as refused:
        append_natively(topic, tmp_path, build_rows([32], 6, name=None))
    assert refused.value.name == "NEEDS_SPARK"
