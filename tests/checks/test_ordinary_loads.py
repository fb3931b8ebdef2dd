"""The checks as a user meets them: a run that a hazard stops, and a bulk load that is interrupted."""

from pathlib import Path

import pytest

from lakelog import Conflict, InvalidRequest
from lakelog.model.results.erasure import BROUGHT_BACK
from tests.printed import run_printed

pytestmark = pytest.mark.long


def read_published(spark, root, *columns):
    rows = spark.read.format("delta").load(f"{root}/t/published")
    return sorted(map(tuple, rows.select(*columns).collect()))


def test_advice_gets_a_run_past_one_hazard_at_a_time(spark, cli, tmp_path, monkeypatch):
    def run(code):
        answer = cli("run --all")
        assert answer.code == code, answer
        return answer.out + answer.err

    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    Path("in/1.csv").write_text("id,name,city\n1,a,Oslo\n2,b,Rome\n3,c,Bern\n")
    # The advice must also work if lakelog.toml has its own value for the setting.
    assert cli("init t ./in --key-columns id --set input.hazards.allowed=padded_key").code == 0
    run(0)
    Path("in/2.csv").write_text("id,name\n1,x\n")
    Path("in/3.csv").write_text("id,name,city\n02,y,Graz\n")
    run_printed(cli, run(2), "padded_key,missing_columns")
    stopped = run(2)
    assert read_published(spark, tmp_path / "lake", "id", "city") == [(1, None), (2, "Rome"), (3, "Bern")]
    run_printed(cli, stopped, "padded_key,missing_columns,leading_zeros")
    run(0)
    assert read_published(spark, tmp_path / "lake", "id", "name") == [(1, "x"), (2, "y"), (3, "c")]


def test_bulk_load_resumes_with_a_condition_kept_values_and_a_new_column(lake, spark, write_file):
    def interrupt(done, total):
        raise KeyboardInterrupt

    settings = {"keep.columns": "name", "unknown.columns": "add", "publish.table": True}
    topic = lake.create_topic("t", key="id INT", value="name STRING, price DOUBLE", settings=settings)
    topic.append([{"id": key, "name": "old", "price": 1.0} for key in (1, 2)])
    path = write_file("1.csv", "id;name;price;city", "1;-;2,5;Oslo", "2;b;3;Rome", "3;c;4;Bern", "3;-;5,5;Graz")
    options = {"identity": path, "chunk": 2, "where": "id != 2", "null": "-", "decimal_comma": True}
    with pytest.raises(InvalidRequest, match="where skips the newest row of 1 key") as stopped:
        topic.load(path, **options)
    topic.resume(accept=stopped.value.details["accept"])
    with pytest.raises(KeyboardInterrupt):
        topic.load(path, tell=interrupt, **options)
    assert "For example: id=2." in " ".join(topic.load(path, **options).warnings)
    assert sum(topic.ends().values()) == 5
    topic.merge()
    topic.publish()
    assert read_published(spark, lake.root, "id", "name", "price", "city") == [
        (1, "old", 2.5, "Oslo"),
        (2, "old", 1.0, None),
        (3, "c", 5.5, "Graz"),
    ]


@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_erasure_stops_a_bulk_load_before_its_next_chunk(lake, write_file):
    topic = lake.create_topic("t", key="id INT", value="name STRING")
    topic.append([{"id": 3, "name": "c"}])
    path = write_file("1.csv", "id,name", "1,a", "2,b", "3,c")
    with pytest.raises(Conflict, match="keys were erased.* 2 of 3 records"):
        topic.load(path, identity=path, chunk=2, tell=lambda done, total: lake.topic("t").erase({"id": 3}))
    assert sorted(row["id"] for row in topic.latest(fresh=True).collect()) == [1, 2]
    assert topic.load(path, identity=path, chunk=2).warnings == {BROUGHT_BACK: 1}
