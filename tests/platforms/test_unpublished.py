"""With ``publish.table=false``, a topic from ``init`` is read through its view in a catalog."""

import json
import os

import pytest

from lakelog import Lake, LakelogWarning
from lakelog.api.binding.access import get_context
from lakelog.errors import GateFailed
from lakelog.job import entry
from lakelog.latest.views import find_reader_view
from tests.job.catalogs import count_started_jobs, create_schema
from tests.platforms.connect_server import connect_to
from tests.quality import folders
from tests.table_sizes import set_table_size

FILES = {
    1: "id,status,version,op\n1,new,1,U\n2,new,1,U\n",
    2: "id,status,version,op,note\n1,wrong,2,U,gift\n2,,2,D,\n",
    3: "id,status,version,op,note\n3,new,3,U,rush\n",
}
FIRST_ROWS = [(1, "new"), (2, "new")]
METASTORE = '[session.config]\n"spark.sql.catalogImplementation" = "hive"\n'
INIT = "init orders ./in --key-columns id --order-by version --delete-when \"op = 'D'\""


@pytest.fixture
def inbox(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # The CLI accepts a schema only if a persistent catalog is configured. It then uses the running session.
    (tmp_path / "lakelog.toml").write_text(METASTORE)
    folder = tmp_path / "in"
    folder.mkdir()
    deliver(folder, 1)
    return folder


@pytest.fixture
def schema(spark):
    with create_schema(spark) as name:
        yield name


def deliver(inbox, number):
    file = inbox / f"{number}.csv"
    file.write_text(FILES[number])
    os.utime(file, (number, number))


def read(spark, table, column="status"):
    return sorted(map(tuple, spark.table(table).select("id", column).collect()))


def init(lake, inbox, **options):
    return lake.init("orders", inbox, key_columns="id", order_by="version", delete_when="op = 'D'", **options)


@pytest.mark.parametrize(("root", "has_vectors"), [("shop", True), ("./lake", False)])
def test_only_a_topic_with_a_view_gets_deletion_vectors(cli, inbox, root, has_vectors):
    shown = cli(f"{INIT} --root {root} --set publish.table=false --dry-run --json")
    assert ("deletion.vectors.auto" in json.loads(shown.out)["section"]["settings"]) == has_vectors


@pytest.mark.long
def test_the_view_follows_runs_and_a_revert_over_connect(spark, schema, inbox, monkeypatch):
    set_table_size(monkeypatch, "large")
    view = f"{schema}.orders"
    with connect_to(spark) as client:
        lake = Lake(client, schema)
        runs = lake.run(init(lake, inbox, settings={"publish.table": False}))
        assert f"View: {view}" in runs._repr_html_()
        assert read(client, view) == FIRST_ROWS

        deliver(inbox, 2)
        (run,) = lake.run(init(lake, inbox))
        assert (run.view, run.published) == (view, None)
        assert read(client, view, "note") == [(1, "gift")]

        orders = lake.topic("orders")
        assert orders.config.flag("deletion.vectors")
        assert f"<td>{view}</td>" in orders.revert("2.csv")._repr_html_()
        assert read(client, view) == FIRST_ROWS
        assert not client.catalog.tableExists(f"{view}_published")


@pytest.mark.long
def test_a_failed_audit_is_restored_and_the_table_added_over_connect(spark, schema, inbox, tmp_path):
    view = f"{schema}.orders"
    suites = folders.write(tmp_path / "suites", "orders", table=[folders.rows("right", "status != 'wrong'")])
    with connect_to(spark) as client:
        lake = Lake(client, schema)
        (first,) = lake.run(init(lake, inbox, settings={"publish.table": False}))
        deliver(inbox, 2)
        with pytest.raises(GateFailed, match=f"readers of {view} already see these rows"):
            lake.run(init(lake, inbox, settings={"quality.suites": suites}))
        assert read(client, view) == [(1, "wrong")]

        orders = lake.topic("orders")
        assert orders.restore(first.after["silver"]).view == view
        assert read(client, view) == FIRST_ROWS
        assert f"<td>{view}</td>" in orders.status()._repr_html_()

        orders.revert("2.csv", publish=True)
        (run,) = lake.run(init(lake, inbox, settings={"publish.table": True}))
        assert run.view is None
        assert read(client, run.published["table"]) == read(client, view) == FIRST_ROWS


@pytest.mark.long
def test_commands_and_jobs_name_the_view(spark, schema, inbox, cli, capsys):
    view = f"{schema}.orders"
    assert f"query the view {view}." in cli(f"{INIT} --root {schema} --set publish.table=false").out
    capsys.readouterr()
    assert entry.run("run", ["--topic", "orders"]) == 0
    first = json.loads(capsys.readouterr().out)
    assert first["view"] == view
    deliver(inbox, 2)
    deliver(inbox, 3)
    assert f"orders: query the view {view}\n" in cli("run --all").out
    assert f"query the view {view}." in cli("status orders").out

    (inbox / "3.csv").unlink()
    restored = cli(f"restore orders --to {first['after']['silver']} --yes")
    assert f"the view {view} shows the restored rows" in restored.out
    assert f"Between the two, the view {view} shows its rows again" in restored.err
    assert read(spark, view) == FIRST_ROWS
    advice = restored.out.partition("bring back all but 2.csv:\n")[2].splitlines()[:3]
    undone, reverted, resumed = (cli(f"{line.strip().removeprefix('lakelog ')} --yes") for line in advice)
    assert (undone.code, reverted.code, resumed.code) == (0, 0, 0)
    assert f"the view {view} shows the change" in reverted.out

    assert f"publish it to {view}_published" in cli(f"{INIT} --set publish.table=true").out
    assert "query the view" not in cli("run --all").out
    assert read(spark, f"{view}_published") == read(spark, view) == [*FIRST_ROWS, (3, "new")]


@pytest.mark.long
def test_a_replacement_keeps_the_choice_and_a_missing_view_is_not_named(spark, schema, inbox):
    lake = Lake(spark, schema)
    init(lake, inbox, settings={"publish.table": False})
    with pytest.warns(LakelogWarning):
        init(lake, inbox, replace=True)
    orders = lake.topic("orders")
    assert read(spark, f"{schema}.orders") == FIRST_ROWS
    assert orders.status().view == f"{schema}.orders"
    assert orders.config.flag("deletion.vectors.auto")
    spark.sql(f"DROP VIEW {schema}.orders")
    assert orders.status().view is None


@pytest.mark.long
@pytest.mark.classic("counts the jobs of the session's JVM")
def test_naming_the_view_takes_no_job(spark, schema):
    def count_jobs(session):
        log = get_context(Lake(session, schema).topic("orders")).log
        before = count_started_jobs(spark)
        assert find_reader_view(log) == f"{schema}.orders"
        return count_started_jobs(spark) - before

    Lake(spark, schema).create_topic("orders", key="id BIGINT", value="status STRING")
    assert count_jobs(spark) == 0
    with connect_to(spark) as client:
        assert count_jobs(client) == 0
