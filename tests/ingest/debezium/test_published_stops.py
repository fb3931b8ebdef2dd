"""Change events that would give wrong rows stop before the write, under default settings."""

import re
import tomllib
from pathlib import Path

import pytest

from lakelog import InvalidRequest
from tests.ingest.debezium.streams import Stream, mysql, postgresql, van, write_lines

pytestmark = pytest.mark.long


def test_a_new_snapshot_that_lacks_a_key(lake, tmp_path):
    stream = Stream(lake, tmp_path)
    stream.send(*(postgresql("c", van(key, "old"), key * 100) for key in (1, 2, 3)))
    before = stream.run()
    marks = {1: "first", 3: "last"}
    stream.send(*(postgresql("r", van(key, "new"), 9000, snapshot=mark, second=60) for key, mark in marks.items()))
    with pytest.raises(InvalidRequest, match=r"without 1 key.*id=2.*snapshot\.missing\.keys=delete"):
        stream.run()
    assert stream.read() == before == dict.fromkeys((1, 2, 3), "old")
    assert stream.run({"snapshot.missing.keys": "delete"}) == {1: "new", 3: "new"}


def test_a_decimal_that_is_also_base64(lake, tmp_path):
    stream = Stream(lake, tmp_path, value="name DECIMAL(12,2)")
    stream.send(postgresql("c", van(1, "1234"), 100))
    with pytest.raises(InvalidRequest, match=r"valid both as a number and as base64.*doubtful_value"):
        stream.run()
    assert str(stream.run({"decimal.handling.mode": "precise"})[1]) == "-26588.24"


def test_the_advice_for_a_renamed_column_works_for_old_and_new_messages(lake, tmp_path):
    stream = Stream(lake, tmp_path)
    stream.send(postgresql("c", van(1, "old"), 100))
    stream.run()
    stream.send(postgresql("u", {"id": 1, "full_name": "new"}, 200))
    stream.topic.configure({"unknown.columns": "add"})
    with pytest.raises(InvalidRequest, match="has no column name") as stopped:
        stream.run()
    select = re.search(r'select "(.*?)"', str(stopped.value))[1]
    assert stream.run(select=select) == {1: "new"}
    stream.send(postgresql("c", van(2, "old"), 150))
    assert stream.run(select=select) == {1: "new", 2: "old"}


def test_the_guide_combines_shards(lake, tmp_path):
    guide = (Path(__file__).parents[3] / "docs/guides/cdc.md").read_text()
    config = tomllib.loads(re.search(r"```toml\n(\[topics\.vans\].*?)```", guide, re.DOTALL)[1])
    (tmp_path / "in").mkdir()
    config["topics"]["vans"]["sources"][0]["directory"] = str(tmp_path / "in")
    events = [mysql("c", van(1, shard), 100, db=shard) for shard in ("east", "west")]
    write_lines(tmp_path / "in", *({"key": {"id": 1}, "value": event} for event in events))
    lake.apply(config)
    lake.run(config)
    published = lake.spark.read.format("delta").load(f"{lake.root}/vans/published")
    assert sorted(published.select("shard", "id", "name").collect()) == [("east", 1, "east"), ("west", 1, "west")]
