"""A directory that Spark can read is one that lakelog can read, even if this process has no access to it."""

import gzip
import json
import os
import uuid
import zipfile

import pyarrow
import pytest
from pyarrow import parquet

from lakelog import InvalidRequest, Lake, NotFound, NotReady
from lakelog.cli.main import main
from lakelog.ingest.files import lines
from lakelog.sources.files.listing import ends_line, fingerprint_file, hash_unpacked, list_changed, list_files
from lakelog.storage import input_access, spark_files
from lakelog.storage.offered_session import offer_session
from tests.conftest import CONNECT
from tests.platforms.connect_server import connect_to
from tests.platforms.folders import mount, read_published
from tests.quality.folders import rows, write
from tests.sessions import create_session


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "store" / "in").mkdir(parents=True)
    return tmp_path / "store" / "in"


@pytest.fixture
def client(spark):
    with connect_to(spark) as session:
        yield session


@pytest.mark.long
def test_connect_client_follows_a_folder(client, folder):
    remote = mount(client, folder.parent)
    schema = f"s{uuid.uuid4().hex}"
    client.sql(f"CREATE SCHEMA {schema} LOCATION '{folder.parent.parent}/tables'")
    lake = Lake(client, schema)
    (folder / "day [1].csv").write_text("id,name,op\n1,Åsa,I\n2,Bo,I\n")
    write(folder.parent / "suites", "people", append=[rows("short", "length(name) < 3 AND op = 'I'", "warning")])
    try:
        config = lake.init(
            "people",
            f"{remote}/in",
            key_columns="id",
            delete_when="op = 'D'",
            settings={"quality.suites": f"{remote}/suites"},
        )
        (folder / "day [2].csv").write_text("id,name,op\n2,Cy,I\n")
        lake.run(config)
        assert read_published(lake) == {1: "Åsa", 2: "Cy"}
        assert [item.rule for verdict in lake.topic("people").verdicts() for item in verdict.of("failed")] == ["short"]
    finally:
        client.sql(f"DROP SCHEMA IF EXISTS {schema} CASCADE")


@pytest.mark.long
@pytest.mark.parametrize("is_large", [False, True])
def test_spark_sees_what_this_process_sees(client, folder, monkeypatch, is_large):
    if is_large:
        monkeypatch.setattr(spark_files, "SMALL_BYTES", 0)
        monkeypatch.setattr(spark_files, "FETCH_BYTES", 16)
    contents = {"a+é %20.csv": b"id\n1\n", "b=1/c.csv.gz": gzip.compress(b"id\n2\n"), "b=1/_SUCCESS": b"", "empty": b""}
    for name, content in contents.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_bytes(content)
        os.utime(folder / name, (1000, 1000))

    def inspect(directory):
        names = [file.name for file in list_files(directory, recursive=False)]
        plain, _, packed, _ = files = list_files(directory, recursive=True, marker="_SUCCESS")
        assert list_changed([plain._replace(size=1), packed]) == [plain._replace(size=1)]
        digests = [fingerprint_file(plain), fingerprint_file(plain, 3), hash_unpacked(packed), ends_line(plain, 3)]
        return names, [file._replace(path="") for file in files], digests

    remote = mount(client, folder)
    expected = inspect(str(folder))
    with offer_session(client):
        assert inspect(remote) == expected
        for name in ("nothing", "a+é %20.csv"):
            with pytest.raises(NotFound, match="no such directory"):
                list_files(f"{remote}/{name}", recursive=False)
        (folder / "_delta_log").mkdir()
        with pytest.raises(InvalidRequest, match="is a Delta table"):
            list_files(remote, recursive=False)


@pytest.mark.long
def test_ordinary_files_on_the_default_file_system(spark, folder, tmp_path):
    session = create_session(spark)
    session.conf.set("fs.defaultFS", mount(session, folder).removesuffix("mounted"))
    lake = Lake(session, (tmp_path / "lake").as_uri())
    parquet.write_table(pyarrow.table({"id": [1], "name": ["n1"]}), folder / "1.parquet")
    config = lake.init("people", "/mounted", key_columns="id")
    (folder / "2.json").write_text(json.dumps({"id": 2, "name": "n2"}))
    (folder / "3.json").write_text(json.dumps({"id": 3, "name": "n3"}, indent=2))
    (folder / "4.json.gz").write_bytes(gzip.compress(json.dumps([{"id": 4, "name": "n4"}], indent=2).encode()))
    (folder / "5.csv").write_bytes("id;name\n5;n5\n".encode("utf-16"))
    with zipfile.ZipFile(folder / "6.zip", "w") as archive:
        archive.writestr("6.csv", "id,name\n6,n6\n")
    for _ in range(2):
        lake.run(config)
    assert read_published(lake) == {number: f"n{number}" for number in range(1, 7)}
    assert lake.topic("people").read(0, 0).count() == 6


@pytest.mark.long
def test_dump_waits_for_its_hidden_marker(spark, folder, tmp_path):
    lake = Lake(create_session(spark), str(tmp_path / "lake"))
    topic = lake.create_topic("people", key="id INT", value="name STRING")
    config = {"topics": {"people": {"sources": [{"directory": mount(lake.spark, folder), "sync": True}]}}}
    for number in (0, 1):
        (folder / f"part-0000{number}.csv").write_text(f"id,name\n{number},a\n")
    lake.run(config)
    assert topic.latest().count() == 0
    (folder / "_SUCCESS").touch()
    lake.run(config)
    assert topic.latest().count() == 2


@pytest.mark.long
@pytest.mark.parametrize("threshold", [1, lines.LARGE_INPUT_BYTES])
def test_each_remote_json_file_has_its_own_layout(client, folder, monkeypatch, threshold):
    monkeypatch.setattr(lines, "LARGE_INPUT_BYTES", threshold)
    record = {"id": 1, "note": "x" * 2 * lines.REMOTE_SAMPLE_BYTES}
    remote = mount(client, folder)
    (folder / "a.json").write_text(json.dumps(record) + "\n" * 1000)
    for text in (json.dumps(record, indent=2), json.dumps([record]), json.dumps(record)):
        (folder / "b.json").write_text(text)
        found = lines.read_lines(client, [remote]).rows.collect()
        assert [json.loads(row.text) for row in found if row.text] == [record, record]


def test_spark_starts_only_for_a_folder_that_needs_it(folder):
    starts = []

    def start():
        starts.append(True)
        # A run looks at its sources while it starts Spark.
        assert not input_access.is_file("viewfs://nowhere/in/a.csv")
        raise NotReady("Java is not installed.")

    with offer_session(None, start):
        assert (list_files(str(folder), recursive=False), starts) == ([], [])
        with pytest.raises(InvalidRequest, match="cannot open this file system"):
            list_files("viewfs://nowhere/in", recursive=False)
    assert starts == [True]


@pytest.mark.long
@pytest.mark.skipif(CONNECT, reason="sets the version that a classic driver reports")
def test_run_names_both_python_versions(lake, folder, monkeypatch):
    (folder / "1.csv").write_text("id,name\n1,Bo\n")
    config = lake.init("people", str(folder), key_columns="id")
    with monkeypatch.context() as patch, pytest.raises(NotReady, match=r"workers run Python 3\.\d+, .* Python 3\.2\."):
        patch.setattr(lake.spark.sparkContext, "pythonVer", "3.2")
        lake.run(config)
    lake.run(config)
    assert read_published(lake) == {1: "Bo"}


@pytest.mark.long
def test_command_line_follows_a_folder(lake, folder, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (folder / "1.csv").write_text("id,name\n1,Bo\n")
    assert main(["init", "people", mount(lake.spark, folder), "--key-columns", "id"]) == 0
    assert main(["run", "--all"]) == 0
    assert read_published(lake) == {1: "Bo"}
