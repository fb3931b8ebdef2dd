"""An append stages its input a second time after a failed write."""

from unittest.mock import Mock

import pyarrow.parquet
import pytest

from lakelog import Refused
from lakelog.log import append, bronze, guard
from tests.interleaving import run_before_first_call
from tests.quality.folders import rows, write

pytestmark = pytest.mark.long


@pytest.fixture
def stage_batch(monkeypatch):
    spy = Mock(wraps=append.stage_batch)
    monkeypatch.setattr(append, "stage_batch", spy)
    return spy


def write_file(path, keys):
    pyarrow.parquet.write_table(pyarrow.table({"key": list(keys), "value": ["v"] * len(keys)}), path)
    return str(path)


def read_keys(topic):
    return "".join(row["key"] for row in topic.read().collect())


def test_changed_file_is_not_mistaken_for_another_split(lake, tmp_path, monkeypatch, stage_batch):
    topic = lake.create_topic("t", key="STRING", value="STRING")
    files = [write_file(tmp_path / "1.parquet", "abc"), write_file(tmp_path / "2.parquet", "xyz")]
    run_before_first_call(monkeypatch, bronze, "append", lambda: write_file(files[0], "abcde"))
    with pytest.raises(Refused, match="the source changed during the append"):
        topic.append(files)
    assert (stage_batch.call_count, read_keys(topic)) == (2, "")
    topic.append(files)
    assert read_keys(topic) == "abcdexyz"


def test_restaged_batch_follows_an_append_that_overtook_it(lake, tmp_path, monkeypatch, stage_batch):
    """Any failure of a write that evaluates rules leads to a second staging, with the log end of the first."""
    suites = write(tmp_path / "suites", "t", append=[rows("filled", "_tombstone OR value <> ''")])
    topic = lake.create_topic("t", key="STRING", value="STRING", settings={"quality.suites": suites})

    def overtake_and_fail():
        lake.topic("t").append(write_file(tmp_path / "other.parquet", "xy"))
        stage_batch.reset_mock()
        raise RuntimeError("A task failed.")

    run_before_first_call(monkeypatch, guard, "insert", overtake_and_fail)
    assert topic.append(write_file(tmp_path / "1.parquet", "abc")).offsets == {0: (2, 5)}
    assert [call.kwargs for call in stage_batch.call_args_list] == [{"assume": False}]
    assert read_keys(topic) == "xyabc"
