"""Under header ordering, a delete without a version loses. By default, that stops a load if a row would stay."""

import pyarrow
import pyarrow.parquet
import pytest

from lakelog import InvalidRequest, Lake
from tests.printed import run_printed

BY_HEADER = {"compaction.strategy": "header", "compaction.strategy.header": "seq", "compaction.header.encoding": "text"}


def build_table(*changes):
    """Return records from keys, values and versions. A value of None is a delete."""
    rows = [
        {
            "id": key,
            "v": value,
            "_tombstone": value is None,
            "_headers": [{"key": "seq", "value": str(version).encode()}] if version else None,
        }
        for key, value, version in changes
    ]
    return pyarrow.Table.from_pylist(rows)


@pytest.mark.long
def test_a_delete_that_would_lose_stops(lake, cli, spark, tmp_path):
    topic = lake.create_topic("t", key="id BIGINT", value="v STRING", settings={**BY_HEADER, "publish.table": "true"})
    topic.append(build_table((1, "a", 1), (2, "a", 1)))
    harmless = [(2, None, None), (2, "b", 2), (3, None, None), (4, "a", None), (4, None, None)]
    deletes = build_table(*harmless, (1, None, None))
    for writer in (Lake(lake.root).topic("t"), topic):
        with pytest.raises(InvalidRequest, match=r"delete of 1 key has no header seq.* For example: id=1\."):
            writer.append(deletes)
    assert not topic.append([{"key": {"id": 2}, "value": None}]).warnings

    pyarrow.parquet.write_table(deletes, tmp_path / "deletes.parquet")
    command = ["--root", lake.root, "append", "t", str(tmp_path / "deletes.parquet")]
    run_printed(cli, cli(command).err, "win_by_offset")
    assert cli(command).code == cli(["--root", lake.root, "run", "t"]).code == 0
    assert spark.read.format("delta").load(f"{lake.root}/t/published").collect() == [(2, "b")]
