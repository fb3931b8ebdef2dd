"""The contract of `TableReader`, run against each implementation on a lake that Spark wrote."""

from urllib.parse import unquote, urlparse

import pytest

from lakelog import Lake, NotFound
from lakelog.api.binding.access import get_context
from lakelog.metadata import segments, snapshot_registry
from lakelog.metadata.extent import count_in_ranges
from lakelog.metadata.progress import read_progress
from lakelog.metadata.tail import read_log_end
from lakelog.model.names import TableRef
from lakelog.storage.deltars.table import Table
from lakelog.storage.local_tables import READER_VARIABLE
from lakelog.storage.reader import FallbackReader, SparkReader, open_table, select_if_exists
from tests.compatibility.format_2 import ARCHIVE
from tests.compatibility.write_format_2 import NOW
from tests.tables import read_commits, unpack_lake


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    folder = tmp_path_factory.mktemp("reader")
    unpack_lake(ARCHIVE, folder)
    return folder / "lake"


@pytest.fixture(scope="module")
def log(spark, root):
    return get_context(Lake(spark, str(root)).topic("orders")).log


@pytest.fixture(params=["spark", "delta-rs"])
def session(request, spark, monkeypatch):
    monkeypatch.setenv(READER_VARIABLE, "spark")
    return spark if request.param == "spark" else None


def test_describes_the_table(session, log, root):
    bronze, stored = open_table(session, log.table), read_commits(root / "orders" / "bronze")
    assert bronze.columns[:3] == ["partition", "segment", "offset"]
    assert bronze.properties["lakelog.topic.uuid"] == log.uuid
    assert [row["userMetadata"] for row in bronze.history(2)] == [row["userMetadata"] for row in stored[:-3:-1]]
    history = bronze.aged_history()
    assert [row["version"] for row in history] == list(reversed(range(len(stored))))
    assert 60_000 <= history[0]["age"] < history[-1]["age"]
    files = list((root / "_lakelog" / "positions").glob("topic=*/*.parquet"))
    positions = open_table(session, TableRef.of(log.root, "_lakelog", "positions"))
    assert positions.size() == sum(file.stat().st_size for file in files)
    assert [unquote(urlparse(uri).path) for uri in positions.files()] == [str(file) for file in files]


def test_selects_at_a_version_and_keeps_parameters_text(session, log):
    text = "it's \\ {rows} `a` :b unix_millis(c)"
    query = """
        SELECT :text AS text, count(*) AS n, max(unix_millis(appended_at)) AS ms,
               max(CAST(get_json_object(control, '$.records') AS BIGINT)) AS records,
               min_by(tombstone, control) AS flag, max_by(`offset`, `offset`) AS top
        FROM t WHERE `partition` = 0 AND segment >= 0
    """
    rows = open_table(session, log.table).at_version(1).select(query, text=text)
    assert rows == [{"text": text, "n": 3, "ms": NOW, "records": 2, "flag": True, "top": 1}]


def test_reads_topic_state(session, log):
    bronze = open_table(session, log.table)
    end = read_log_end(log, pin=True, bronze=bronze)
    assert (end.ends(), end.epoch, end.intent) == ({0: 4, 1: 4}, 1, None)
    merged = read_progress(log, from_rows=True, silver=open_table(session, log.silver))
    assert (merged.next, merged.external) == ({0: 3, 1: 4}, False)
    assert count_in_ranges(bronze, [("a", 0, 3, 4), ("b", 1, 0, 4), ("c", 1, 9, 10)]) == {"a": (1, NOW), "b": (2, NOW)}
    log_segments, records = segments.read_with_count(bronze, end)
    spans = [(segment.base, segment.end, segment.largest_ms) for segment in log_segments.logs[0].segments]
    assert (records, spans[0], spans[-1], log_segments.checkpoints[1].dirty) == (5, (0, 3, NOW), (3, 4, NOW), 4)
    assert [(entry.name, entry.created) for entry in snapshot_registry.read_entries(session, log.root, log.uuid)] == [
        ("good", NOW)
    ]


def test_missing_table_and_version(session, log, tmp_path):
    assert select_if_exists(session, TableRef(str(tmp_path)), "SELECT * FROM t") == []
    for table, version in ((TableRef(str(tmp_path / "none")), None), (log.table, 99)):
        with pytest.raises(NotFound):
            open_table(session, table, version).select("SELECT 1 FROM t")


def test_prefers_delta_rs_and_falls_back_to_spark(spark, log, monkeypatch):
    monkeypatch.delenv(READER_VARIABLE, raising=False)
    assert isinstance(open_table(None, log.table), Table)
    assert isinstance(open_table(spark, TableRef.of("main.sales", "orders", "bronze")), SparkReader)
    reader = open_table(spark, log.table, 1)
    assert isinstance(reader, FallbackReader)
    # Only Spark has count_if.
    assert reader.select("SELECT count_if(control IS NULL) AS n FROM t") == [{"n": 4}]
