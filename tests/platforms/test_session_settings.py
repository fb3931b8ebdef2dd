"""No setting of the session changes a result in silence."""

import contextlib
import datetime

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake
from pyarrow import parquet

from lakelog import Damaged, InvalidRequest, Lake, LakelogWarning, Refused
from lakelog.api.binding.access import get_context
from lakelog.model.time_zones import SESSION_TIME_ZONE
from lakelog.publishing import target
from lakelog.run.leases import runs_table
from lakelog.sources.append import append_from
from lakelog.sources.table import TableSource
from lakelog.storage.operation_conf import RESULT_CONF
from lakelog.storage.workarounds.timestamp_statistics import EXCLUDED_RULES, TIMESTAMP_TYPE
from tests.administrator import list_data_files, take_away
from tests.job.catalogs import Orders, create_schema
from tests.job.lazy_runs import run_lazily
from tests.platforms.connect_server import connect_to
from tests.scale.sizes import lower_limits
from tests.sessions import create_session
from tests.tables import write_lines
from tests.worst_settings import SKIPPING_WARNING, WORST_SETTINGS, apply_worst_settings, create_worst_session


@pytest.fixture
def lake(spark, tmp_path, clock):
    return Lake(create_worst_session(spark), str(tmp_path / "lake"), clock=clock)


def read_fresh(topic, *columns):
    rows = Lake(topic.root).topic(topic.name).latest(fresh=True).toArrow().to_pylist()
    return sorted(tuple(row[name] for name in columns) for row in rows)


def check_runs(lake, inbox):
    """Run a topic before, while and after a file of its latest table is away."""
    orders = Orders.create(lake, inbox)
    orders.deliver("1.csv", {1: "new", 2: "it's \\ new"})
    orders.run()
    orders.topic.append([{"id": 3, "status": "new"}])
    (file,) = list_data_files(lake.spark, orders.topic.silver, "bucket=0")
    with take_away(file), pytest.raises(Damaged, match=f"{file.name} is missing"):
        orders.topic.merge()
    orders.run()

    assert orders.read_published() == {1: "new", 2: "it's \\ new", 3: "new"}
    with pytest.warns(LakelogWarning, match=SKIPPING_WARNING):
        assert sorted(row["id"] for row in orders.topic.latest().collect()) == [1, 2, 3]
    assert {name: lake.spark.conf.get(name) for name in WORST_SETTINGS} == WORST_SETTINGS


@pytest.mark.long
def test_runs_under_the_worst_settings(lake, tmp_path):
    check_runs(lake, tmp_path / "in")
    assert DeltaTable(f"{lake.root}/_lakelog/runs").protocol().min_writer_version == 2


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:The SQL config .* has been deprecated")
def test_runs_under_the_worst_settings_over_connect(spark, tmp_path, clock):
    with create_schema(spark) as schema, connect_to(spark) as client:
        check_runs(Lake(apply_worst_settings(client), schema, clock=clock), tmp_path / "in")


@pytest.mark.long
def test_overrides_are_the_defaults_of_real_settings(spark):
    assert {name: spark.conf.get(name) for name in RESULT_CONF} == RESULT_CONF


@pytest.mark.long
def test_input_under_the_worst_settings(lake, tmp_path):
    topic = lake.create_topic("t", key="id BIGINT", value="day DATE, at TIMESTAMP_LTZ")
    file = write_lines(tmp_path / "1.csv", "id,day,at", "1,05/01/2026,05/01/2026 10:00:00.000456 +01:00")
    topic.append(file, date_format="dd/MM/yyyy", timestamp_format="dd/MM/yyyy HH:mm:ss.SSSSSS XXX")
    # Only the legacy parser, which the author of this DataFrame has chosen, ignores the text after a date.
    topic.append(lake.spark.sql("SELECT 2L AS id, to_date('06/01/2026 noon', 'dd/MM/yyyy') AS day, NULL AS at"))

    dump = [tmp_path / f"{key}.parquet" for key in (1, 2)]
    for key, path in enumerate(dump, 1):
        parquet.write_table(pyarrow.table({"id": [key], "day": [datetime.date(2026, 2, 1)]}), path)
    dump[1].write_bytes(dump[1].read_bytes()[:-20])
    with pytest.raises(InvalidRequest, match="2.parquet"):
        topic.sync(dump, confirm=True)

    assert read_fresh(topic, "id", "day", "at") == [
        (1, datetime.date(2026, 1, 5), datetime.datetime(2026, 1, 5, 9, 0, 0, 456, datetime.UTC)),
        (2, datetime.date(2026, 1, 6), None),
    ]


@pytest.mark.long
@pytest.mark.parametrize("platform", ["path", "connect"])
def test_timestamps_are_found_when_the_default_type_has_no_zone(spark, tmp_path, monkeypatch, platform):
    times = [datetime.datetime(2026, 1, 5, hour, tzinfo=datetime.UTC) for hour in (9, 10, 11)]
    users_rule = "org.apache.spark.sql.catalyst.optimizer.ConvertToLocalRelation"
    with contextlib.ExitStack() as stack:
        if platform == "connect":
            root = stack.enter_context(create_schema(spark))
            session = stack.enter_context(connect_to(spark))
        else:
            root = str(tmp_path / "lake")
            session = create_session(spark)
        session.conf.set(TIMESTAMP_TYPE, "TIMESTAMP_NTZ")
        session.conf.set(SESSION_TIME_ZONE, "Europe/Berlin")
        session.conf.set(EXCLUDED_RULES, users_rule)
        # Only the merge and the publish of a large table look for ranges of keys.
        lower_limits(monkeypatch)
        topic = Lake(session, root).create_topic(
            "readings", key="taken TIMESTAMP_LTZ", value="level INT", settings={"publish.table": True}
        )
        for level in (0, 1):
            topic.append([{"taken": time, "level": level} for time in times[level : level + 2]])
            topic.merge()
            published = topic.publish()

        rows = session.table(target.locate(get_context(topic).log).sql()).toArrow().to_pylist()
        assert {row["taken"]: row["level"] for row in rows} == dict(zip(times, [0, 1, 1], strict=True))
        assert published.method == "incremental"
        assert topic.get(times[1])["level"] == 1
        assert topic.offset_for("2000-01-01T00:00:00Z") == topic.start()
        assert session.conf.get(EXCLUDED_RULES) == users_rule


@pytest.mark.long
def test_vacuumed_append_of_a_delta_source_has_expired(lake, tmp_path):
    topic = lake.create_topic("t", key="id BIGINT", value="item STRING")
    table = tmp_path / "source"
    for key in (1, 2):
        earlier = set(table.glob("*.parquet"))
        write_deltalake(table, pyarrow.table({"id": [key], "item": ["bolt"]}), mode="append")
    (appended,) = set(table.glob("*.parquet")) - earlier
    source = TableSource(str(table), starting_version=1)

    with take_away(appended), pytest.raises(InvalidRequest, match=f"{appended.name} does not exist"):
        append_from(get_context(topic), [source])
    DeltaTable(table).optimize.compact()
    DeltaTable(table).vacuum(retention_hours=0, dry_run=False, enforce_retention_duration=False)
    with pytest.raises(Refused, match="version 1 of") as expired:
        append_from(get_context(topic), [source])
    assert expired.value.name == "SOURCE_EXPIRED"


@pytest.mark.long
def test_repair_empties_the_latest_table_despite_dynamic_overwrites(lake, spark):
    topic = lake.create_topic("t", key="id INT", value="item STRING")
    topic.append([{"id": 1, "item": "bolt"}])
    topic.merge()
    spark.sql(f"RESTORE TABLE {topic.bronze.sql()} TO VERSION AS OF 0").collect()
    topic.repair()
    assert read_fresh(topic, "id") == []


@pytest.mark.long
def test_run_records_expire_in_a_table_that_only_spark_compacts(lake, spark, clock, monkeypatch):
    topic = lake.create_topic("t", key="id INT", value="item STRING", settings={"maintenance.interval.ms": 0})
    runs = runs_table.get_runs_table(lake.root).sql()
    spark.sql(f"ALTER TABLE {runs} SET TBLPROPERTIES (delta.enableDeletionVectors = true)")
    run_lazily(lake)
    monkeypatch.setattr(runs_table, "COMPACTION_INTERVAL", 1)
    clock.tick(400 * runs_table.DAY_MS)
    topic.append([{"id": 1, "item": "bolt"}])
    run_lazily(lake)
    assert spark.table(runs).filter("verb = 'run'").count() == 1
