"""Operations leave no trace in the user's session, and still see all that is in it."""

import contextlib
import gc
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
from deltalake import DeltaTable
from pyspark.errors import AnalysisException, PySparkException

from lakelog import BatchAppender, InvalidConfig, Lake
from lakelog.api.binding.access import get_context
from lakelog.model.names import TableRef
from lakelog.model.waiting import run_in_background
from lakelog.run.engines import Engines
from lakelog.run.leases.lease import LEASE_TAKEN
from lakelog.storage import history, own_session, tables
from lakelog.storage.location import is_connect_session
from lakelog.storage.markers import build_raise_sql, has_error_marker
from lakelog.storage.operation_conf import (
    COMMIT_SETTINGS,
    ENRICH_ERRORS,
    IDEMPOTENT_WRITE_SETTINGS,
    LASTING_SETTINGS,
    SHUFFLE_PARTITIONS,
    USER_METADATA,
)
from lakelog.storage.session_state import get_state
from lakelog.storage.statement import lock_for_commit, override_conf, small_statement, use_writer_conf
from lakelog.storage.workarounds import connect_clone
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sessions import create_session
from tests.storage.deltars.damages import create_three_versions

TIME_ZONE = "spark.sql.session.timeZone"
over_connect = pytest.mark.parametrize("user", ["connect"], indirect=True)


@pytest.fixture(params=["classic", "connect"])
def user(request, spark):
    with contextlib.ExitStack() as stack:
        session = create_session(spark)
        if request.param == "connect":
            session = stack.enter_context(connect_to(session))
        session.conf.unset(SHUFFLE_PARTITIONS)
        session.conf.set("spark.sql.artifact.isolation.enabled", "true")
        # Delta adds settings of its own with a session's first query.
        session.sql("SELECT 1").collect()
        yield session


@contextlib.contextmanager
def watch_settings(session):
    """Yield the names of the settings that a second thread sees change."""
    before = session.conf.getAll
    changed = set()

    def compare():
        changed.update(name for name, _ in before.items() ^ session.conf.getAll.items())

    def watch(ended):
        while not ended.wait(0.1):
            compare()

    with run_in_background(watch):
        yield changed
    compare()


def call_in_thread(work):
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(work).result()


def set_transaction(session):
    for name in IDEMPOTENT_WRITE_SETTINGS:
        session.conf.set(name, "1")


@pytest.mark.long
def test_operations_change_no_setting_and_exchange_dataframes(user, tmp_path):
    set_transaction(user)
    lake = Lake(user, str(tmp_path / "lake"))
    expired = create_three_versions(tmp_path / "expired")
    with watch_settings(user) as changed:
        topic = lake.create_topic("t", key="id BIGINT", value="n BIGINT")
        user.range(2).createTempView("wanted")
        user.sql("CREATE TEMPORARY FUNCTION twice(n BIGINT) RETURNS BIGINT RETURN 2 * n")
        topic.append(user.table("wanted").selectExpr("id", "id + 1 AS n"), select=["id", "twice(n) AS n"])
        fresh = topic.latest(fresh=True)
        topic.register()

    assert changed == set()
    assert lake.spark is topic.spark is fresh.sparkSession is user
    with pytest.raises(AnalysisException, match="deletedFileRetentionDuration"):
        user.sql(tables.build_version_query(expired, 0)).collect()
    user.conf.set(SHUFFLE_PARTITIONS, "1")
    assert sorted(row["n"] for row in fresh.join(user.table("wanted"), "id").collect()) == [2, 4]
    assert user.table("t").columns == topic.latest().union(fresh).columns


@pytest.mark.long
def test_a_retry_during_a_commit_writes_no_duplicate(user, tmp_path):
    path = str(tmp_path / "mine")
    set_transaction(user)
    writer = user.range(1).write.format("delta").mode("append")
    writer.save(path)
    table = TableRef.of(str(tmp_path), "t", "bronze")
    with own_session.run_operation(user), lock_for_commit(own_session.resolve(user), table, creating=True):
        call_in_thread(lambda: writer.save(path))
    assert len(user.read.format("delta").load(path).collect()) == 1


@pytest.mark.long
@pytest.mark.parametrize("can_clone", [True, False])
def test_a_stream_that_starts_during_a_small_statement_keeps_its_partitions(user, tmp_path, can_clone):
    get_state(user).platform.can_clone = can_clone
    (tmp_path / "in").mkdir()
    (tmp_path / "in" / "1.txt").write_text("a\n")
    writer = user.readStream.text(str(tmp_path / "in")).writeStream.format("noop").trigger(availableNow=True)
    with own_session.run_operation(user), small_statement(own_session.resolve(user)):
        call_in_thread(lambda: writer.start(checkpointLocation=str(tmp_path / "state")).awaitTermination())
    assert f'"{SHUFFLE_PARTITIONS}":"200"' in (tmp_path / "state/offsets/0").read_text()


@pytest.mark.long
@over_connect
def test_without_a_clone_a_constrained_column_is_widened(user, tmp_path):
    get_state(user).platform.can_clone = False
    user.conf.set(SHUFFLE_PARTITIONS, "1")
    lake = Lake(user, str(tmp_path / "lake"))
    topic = lake.create_topic("t", key="id BIGINT", value="n INT", settings={"publish.table": True})
    table = f"delta.`{topic.publish().table}`"
    user.sql(f"ALTER TABLE {table} ADD CONSTRAINT positive CHECK (n > 0)")
    topic.configure(value="n BIGINT")
    topic.append([{"id": 1, "n": 2**40}])
    topic.merge()
    with watch_settings(user) as changed:
        topic.publish()
    assert user.table(table).collect() == [(1, 2**40)]
    assert changed.isdisjoint(LASTING_SETTINGS)


@pytest.mark.long
@pytest.mark.parametrize("can_clone", [True, False])
def test_a_retained_version_stays_readable_in_the_users_session(user, tmp_path, can_clone):
    get_state(user).platform.can_clone = can_clone
    table = create_three_versions(tmp_path / "table")
    with own_session.run_operation(user):
        rows = own_session.hand_over(history.read_pinned(own_session.resolve(user), table, 0))
    assert [row["n"] for row in rows.union(user.range(7, 8)).collect()] == [0, 7]
    with pytest.raises(AnalysisException, match="deletedFileRetentionDuration"):
        user.sql(tables.build_version_query(table, 0)).collect()


@pytest.mark.long
def test_each_operation_sees_what_the_user_has_changed(user):
    def query(expression):
        with own_session.run_operation(user):
            return own_session.resolve(user).sql(f"SELECT {expression}").collect()[0][0]

    assert query("1") == 1
    user.conf.set(TIME_ZONE, "Asia/Tokyo")
    assert query("current_timezone()") == "Asia/Tokyo"
    user.sql("SELECT 2").createTempView("mine")
    assert query("* FROM mine") == 2
    user.sql("CREATE OR REPLACE TEMP VIEW mine AS SELECT 3")
    assert query("* FROM mine") == 3
    user.udf.register("four", lambda: 4, "INT")
    assert query("typeof(four())") == "int"
    user.catalog.dropTempView("mine")
    with pytest.raises(AnalysisException, match="TABLE_OR_VIEW_NOT_FOUND"):
        query("* FROM mine")
    user.sql("CREATE SCHEMA chosen")
    user.catalog.setCurrentDatabase("chosen")
    assert query("current_schema()") == "chosen"
    user.sql("DROP SCHEMA chosen")


@pytest.mark.long
@pytest.mark.parametrize(
    ("user", "way"),
    [("classic", "tag"), ("classic", "all"), ("classic", "group"), ("connect", "tag"), ("connect", "all")],
    indirect=["user"],
)
def test_the_user_cancels_the_jobs_of_all_threads(user, tmp_path, way):
    if way == "group" and is_connect_session(user):
        pytest.skip("Spark Connect has no job groups")
    engines = Engines(None, lambda: get_context(Lake(user, str(tmp_path))))
    engines.start_spark()
    engines.parallel = 2
    errors = []

    def sleep_in_spark(own, item):
        try:
            own.start_spark().spark.sql("SELECT reflect('java.lang.Thread', 'sleep', 10L) FROM range(2000)").collect()
        except Exception as error:
            errors.append(str(error))

    user.addTag("mine")
    if way == "group":
        user.sparkContext.setJobGroup("mine", "")
    apply_labels = own_session.capture_job_labels(user)
    caller = threading.Thread(target=lambda: (apply_labels(), engines.for_each("ab", sleep_in_spark)))
    caller.start()
    cancel = {
        "tag": lambda: user.interruptTag("mine"),
        "all": lambda: user.interruptAll(),
        "group": lambda: user.sparkContext.cancelJobGroup("mine"),
    }
    while caller.is_alive():
        time.sleep(0.3)
        cancel[way]()
    if way == "group":
        user.sparkContext.setLocalProperty("spark.jobGroup.id", None)
    assert ["CANCEL" in error.upper() for error in errors] == [True, True]


@pytest.mark.long
def test_later_operations_compile_no_code_again(user, spark):
    if is_connect_session(spark):
        pytest.skip("counts classes in the JVM")
    user.conf.set("spark.sql.codegen.wholeStage", "true")
    user.conf.set("spark.sql.codegen.factoryMode", "FALLBACK")
    query = f"SELECT id * {id(user)} FROM range(1)"
    compiled = spark._jvm.org.apache.spark.metrics.source.CodegenMetrics.METRIC_COMPILATION_TIME()
    counts = [compiled.getCount()]
    for _ in range(2):
        with own_session.run_operation(user):
            own_session.resolve(user).sql(query).collect()
        counts.append(compiled.getCount())
    assert counts[0] < counts[1] == counts[2]


@pytest.mark.long
@pytest.mark.classic("stops its client")
def test_connect_clones_are_replaced_and_released(spark, monkeypatch):
    monkeypatch.setattr(connect_clone, "TRUST_SECONDS", 0)
    borrow = own_session.open_scope()(own_session.resolve)
    with connect_to(spark) as client:
        expired = borrow(client)
        assert borrow(client) is expired
        expired.client.release_session()
        outdated = borrow(client)
        client.conf.set(TIME_ZONE, "Asia/Tokyo")
        last = borrow(client)
        assert [clone.is_stopped for clone in (expired, outdated, last)] == [True, True, False]
    assert last.is_stopped


@pytest.mark.long
@over_connect
def test_without_a_clone_no_lasting_setting_changes(user, tmp_path, monkeypatch):
    monkeypatch.delattr(type(user), "cloneSession")
    user.conf.set("spark.sql.adaptive.enabled", "true")
    topic = Lake(user, str(tmp_path / "lake")).create_topic("t", key="id BIGINT", value="n BIGINT")
    set_transaction(user)
    refusal = mock.patch.object(connect_clone, "_open_session", side_effect=NotImplementedError)
    with refusal:
        assert topic.append([{"id": 1, "n": 1}]).records == 1
    for name in IDEMPOTENT_WRITE_SETTINGS:
        user.conf.unset(name)

    with watch_settings(user) as changed:
        topic.append([{"id": 1, "n": 2}])
        topic.merge()
        assert [row["n"] for row in topic.latest(fresh=True).collect()] == [2]
    assert changed and changed.isdisjoint(LASTING_SETTINGS)


@pytest.mark.long
@over_connect
@pytest.mark.parametrize("can_clone", [True, False])
def test_a_failed_guard_is_recognized_where_the_server_hides_causes(user, tmp_path, can_clone):
    def is_recognized(session):
        rows = session.range(0, 2, 1, 1).selectExpr(f"if(id = 1, {build_raise_sql(LEASE_TAKEN, 'id')}, id) AS id")
        with pytest.raises(PySparkException) as failure:
            rows.write.format("delta").mode("append").save(str(tmp_path / "out"))
        return has_error_marker(failure.value, LEASE_TAKEN)

    get_state(user).platform.can_clone = can_clone
    user.conf.set("spark.sql.connect.serverStacktrace.enabled", "false")
    user.conf.set(ENRICH_ERRORS, "false")
    with own_session.run_operation(user):
        assert is_recognized(own_session.resolve(user))
    assert not is_recognized(user)


@pytest.mark.long
def test_the_batches_of_a_stream_are_appended(lake, spark, tmp_path):
    topic = lake.create_topic("t", key="id INT", value="n INT")
    (tmp_path / "in").mkdir()
    for key in (1, 2):
        (tmp_path / "in" / f"{key}.csv").write_text(f"{key},5\n")
    checkpoint = str(tmp_path / "checkpoint")
    rows = spark.readStream.option("maxFilesPerTrigger", 1).csv(str(tmp_path / "in"), schema="id INT, n INT")
    writer = rows.writeStream.foreachBatch(BatchAppender(lake.root, "t", checkpoint)).trigger(availableNow=True)
    writer.start(checkpointLocation=checkpoint).awaitTermination()
    assert sorted(row["id"] for row in topic.latest(fresh=True).collect()) == [1, 2]


def create_topic(user, tmp_path):
    return Lake(user, str(tmp_path / "lake")).create_topic("t", key="id BIGINT", value="n STRING")


def collect(rows):
    return dict(rows.select("id", "n").collect())


@pytest.mark.long
@over_connect
def test_a_session_without_clones_writes_with_and_without_commit_settings(user, tmp_path, monkeypatch):
    monkeypatch.delattr(type(user), "cloneSession", raising=False)
    topic = create_topic(user, tmp_path)
    topic.append([{"id": 0, "n": "shared"}])
    set_transaction(user)
    user.conf.set(USER_METADATA, "nightly")
    user.conf.set(TIME_ZONE, "Asia/Tokyo")
    user.range(3).createTempView("mine")
    with create_schema(user) as schema:
        user.catalog.setCurrentDatabase(schema)
        with watch_settings(user) as changed:
            topic.append(user.table("mine").filter("id = 1"), select=["id", "current_timezone() AS n"])
            topic.append(user.table("mine").filter("id = 2"), select=["id", "current_schema() AS n"])
        assert changed == set()
        user.conf.set(SHUFFLE_PARTITIONS, "1")
        joined = Lake(user, topic.root).sql("SELECT * FROM t_fresh JOIN mine USING (id)")
        assert collect(joined) == {0: "shared", 1: "Asia/Tokyo", 2: schema}
        with own_session.run_operation(user):
            # A quality rule's query may read the view.
            assert own_session.resolve(user) is not user
            assert own_session.resolve(user).table("mine").count() == 3


@pytest.mark.long
@over_connect
def test_without_a_clone_a_mapping_calls_temporary_functions_under_commit_settings(user, tmp_path, monkeypatch, caplog):
    monkeypatch.delattr(type(user), "cloneSession", raising=False)
    set_transaction(user)
    user.conf.set(USER_METADATA, "nightly")
    user.conf.set(SHUFFLE_PARTITIONS, "1")
    user.sql("CREATE TEMPORARY FUNCTION label(id BIGINT) RETURNS STRING RETURN concat('no. ', id)")

    topic = create_topic(user, tmp_path)
    topic.append(user.range(1), select=["id", "label(id) AS n"])
    topic.merge()

    assert collect(topic.latest()) == {0: "no. 0"}
    assert [user.conf.get(name) for name in COMMIT_SETTINGS] == ["1", "1", "nightly"]
    assert DeltaTable(topic.silver.path).transaction_version("1") is None
    assert caplog.text.count("A write by another thread") == 1


@pytest.mark.long
@over_connect
def test_commit_settings_that_cannot_be_unset_stop_a_write(user):
    set_transaction(user)
    get_state(user).is_shared = True
    get_state(user).platform.rejected.update(COMMIT_SETTINGS)
    with pytest.raises(InvalidConfig, match="txnAppId"), use_writer_conf(user):
        pytest.fail("Delta could skip this write")


@pytest.mark.long
def test_cached_dataframes_stay_cached_and_keep_their_rows(user, tmp_path):
    user.conf.set(SHUFFLE_PARTITIONS, "1")
    topic = create_topic(user, tmp_path)
    source = user.range(2).selectExpr("id", "reflect('java.util.UUID', 'randomUUID') AS n").cache()
    seen = collect(source)
    topic.append(source)
    fresh = topic.latest(fresh=True).cache()
    assert collect(fresh) == seen
    topic.latest(fresh=True).createTempView("kept")
    user.catalog.cacheTable("kept")
    gc.collect()
    topic.latest(fresh=True)
    for frame in (source, fresh, user.table("kept")):
        assert frame.storageLevel.useMemory
    user.catalog.clearCache()


@pytest.mark.long
@over_connect
def test_a_result_stays_readable_as_long_as_anything_reads_it(user, tmp_path):
    user.conf.set(SHUFFLE_PARTITIONS, "1")
    topic = create_topic(user, tmp_path)
    topic.append([{"id": 1, "n": "a"}])
    query = user.sql("SELECT * FROM {rows}", rows=topic.latest(fresh=True)).filter("id = 1")
    topic.latest(fresh=True).createTempView("kept")
    gc.collect()
    last = topic.latest(fresh=True)
    assert collect(query) == collect(user.table("kept")) == collect(last) == {1: "a"}
    del query, last
    gc.collect()
    topic.latest(fresh=True)
    assert user.sql("SHOW VIEWS LIKE 'lakelog_moved_*'").count() == 1


@pytest.mark.long
def test_mappings_and_queries_read_sql_variables(user, tmp_path):
    user.conf.set(SHUFFLE_PARTITIONS, "1")
    user.sql("DECLARE VARIABLE wanted INT DEFAULT 1")
    user.sql("DECLARE VARIABLE run_date DATE DEFAULT DATE'2020-01-02'")
    topic = create_topic(user, tmp_path)
    topic.configure({"input.hazards.allowed": "skipped_update"})
    topic.append([{"id": key, "n": "a"} for key in range(3)], where="id = wanted")
    user.sql("SET VAR wanted = 2")
    topic.append(user.range(3), where="id = wanted", select=["id", "string(session.run_date) AS n"])
    user.sql("SET VAR wanted = 3")
    rows = Lake(user, topic.root).sql("SELECT * FROM t_fresh WHERE id < wanted")
    assert collect(rows) == {1: "a", 2: "2020-01-02"}


@pytest.mark.long
@over_connect
def test_a_mapping_reads_the_file_metadata_of_a_dataframe(user, tmp_path):
    topic = create_topic(user, tmp_path)
    (tmp_path / "a.csv").write_text("1\n")
    topic.append(user.read.csv(str(tmp_path / "a.csv"), "id BIGINT"), select=["id", "_metadata.file_name AS n"])
    assert topic.get({"id": 1}, fresh=True)["n"] == "a.csv"


@pytest.mark.long
@over_connect
def test_a_clone_sees_the_new_files_of_a_parquet_table(user, tmp_path):
    @own_session.open_scope()
    def count_rows():
        return len(own_session.resolve(user).table(table).collect())

    with create_schema(user) as schema:
        table = f"{schema}.lookup"
        user.range(1).write.saveAsTable(table, "parquet", path=str(tmp_path / "lookup"))
        assert count_rows() == 1
        user.sql(f"INSERT INTO {table} VALUES (1)")
        assert count_rows() == 2
        user.range(1).write.insertInto(table)
        assert count_rows() == 3
        user.range(1).write.parquet(str(tmp_path / "lookup"), mode="append")
        user.catalog.refreshTable(table)
        assert count_rows() == 4


@pytest.mark.long
@pytest.mark.classic("asks the server's JVM")
@over_connect
def test_the_users_session_is_not_idle_during_an_operation(user, spark, monkeypatch):
    monkeypatch.setattr(connect_clone, "KEEP_ALIVE_SECONDS", 0.1)
    service = getattr(getattr(spark._jvm.org.apache.spark.sql.connect.service, "SparkConnectService$"), "MODULE$")

    def read_last_access():
        sessions = service.sessionManager().listActiveSessions()
        infos = map(sessions.apply, range(sessions.size()))
        return next(info.lastAccessTimeMs() for info in infos if info.sessionId() == user.session_id)

    with own_session.run_operation(user):
        time.sleep(0.5)
        before = read_last_access()
        time.sleep(2)
        assert read_last_access() > before


@pytest.mark.long
def test_deltas_catalog_uses_the_settings_of_the_clone(user, tmp_path):
    table = f"delta.`{tmp_path / 'table'}`"
    default = {"spark.databricks.delta.properties.defaults.checkpointInterval": "7"}
    with own_session.run_operation(user), override_conf(own_session.resolve(user), default):
        clone = own_session.resolve(user)
        clone.sql(f"CREATE TABLE {table} (id INT) USING delta")
    assert dict(user.sql(f"SHOW TBLPROPERTIES {table}").collect())["delta.checkpointInterval"] == "7"
    if not is_connect_session(user):
        java = clone._jsparkSession
        assert java.sessionState().catalogManager().catalog("spark_catalog").spark().equals(java)
        assert not java.getActiveSession().contains(java)
