"""Files whose path or writer says something about their rows: partition folders, AWS DMS and Delta tables."""

from dataclasses import replace

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake
from pyarrow import parquet

from lakelog import InvalidRequest
from lakelog.api.binding.access import get_context
from lakelog.checks.key_updates import UNKNOWN_KEYS
from lakelog.ingest.files import parquet as parquet_files
from lakelog.ingest.files.detection import HeaderError, detect_csv_layout
from lakelog.ingest.files.partitions import find_partitions
from lakelog.ingest.inputs.opening import FileOptions, build_csv_settings
from lakelog.model.mapping import RowMapping
from lakelog.sources.append import append_from
from lakelog.sources.files.advice import describe_removed_files
from lakelog.sources.files.directory import DirectorySource, sort_names

DMS = RowMapping(preset="dms")


def write(folder, files):
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, str):
            (folder / name).write_text(content)
        else:
            parquet.write_table(pyarrow.table(content), folder / name)
    return str(folder)


def read_rows(topic, *columns):
    return sorted(map(tuple, topic.latest(fresh=True).select(*columns).collect()))


def detect(text, name, mapping=DMS, **options):
    settings = build_csv_settings(replace(FileOptions.of(**options), mapping=mapping), ["id", "name"], ["id"])
    layout = detect_csv_layout(text.encode(), True, name, settings)
    return layout.names, layout.has_header


def test_csv_without_a_header():
    assert detect("1,a\n", "LOAD00000001.csv") == (["id", "name"], False)
    assert detect("I,1,a\n", "LOAD00000001.csv") == detect("U,1,name\n", "1.csv") == (["Op", "id", "name"], False)
    assert detect("Op,name,ID\nU,a,1\n", "1.csv") == (["Op", "name", "ID"], True)
    assert detect("a;1\n", "1.csv", RowMapping(), columns="name, id") == (["name", "id"], False)
    assert detect("Name,ID\na,1\n", "1.csv", RowMapping(), columns=["name", "id"]) == (["name", "id"], True)
    with pytest.raises(HeaderError, match="AddColumnName=true.*columns"):
        detect("U,2026-01-01,1,a\n", "1.csv")
    with pytest.raises(HeaderError, match="another order"):
        detect("id,name\n1,a\n", "1.csv", RowMapping(), columns="name,id")
    for columns in ("id,,name", "id,ID", [], 3):
        with pytest.raises(InvalidRequest, match="must name each column once"):
            FileOptions.of(columns=columns)


@pytest.mark.parametrize(
    ("mapping", "names"),
    [
        (RowMapping(), ["dump.csv", "dump2.csv", "dump09.csv", "dump10.csv", "dump10b.csv", "dump100.csv"]),
        (RowMapping(), ["2026/9/30.csv", "2026/10/1.csv", "2026/10/12.csv"]),
        (RowMapping(), ["0019.csv", "001A.csv", "0020.csv"]),
        (DMS, ["SEGMENT1_LOAD00000001.csv", "31012026/20260131-235900000.csv", "01022026/20260201-000100000.csv"]),
    ],
)
def test_order_of_a_directory(mapping, names):
    assert sort_names(names[::-1], DirectorySource("/in", mapping=mapping)) == names


def test_partitions_are_the_wanted_folders_below_the_directory():
    uris = [
        "file:///x/depot=all/in/Depot=a%252Fb%20c/day=1/f",
        "file:/x/depot=all/in/depot=__HIVE_DEFAULT_PARTITION__/f",
    ]
    found = find_partitions([*uris, "file:/x/depot=all/in/f"], ["/x/depot=all/in/"], ["id", "depot"])
    assert found == {uris[0]: {"depot": "a/b c"}, uris[1]: {"depot": None}}
    assert find_partitions(uris, ["/x/depot=all/in/Depot=a%2Fb c/day=1/f"], ["depot"]) == {}


@pytest.mark.long
@pytest.mark.parametrize(
    "files",
    [
        {"depot=north/day=1/a.csv": "id,stock\n1,10\n", "depot=s%2Fw/day=1/a.csv": "id,stock\n1,20\n"},
        {"depot=north/a.json": '{"id":1,"stock":10}', "depot=x/a.json": '{"id":1,"stock":20,"depot":"s/w"}'},
    ],
)
def test_named_directory_with_partition_folders(read_texts, tmp_path, files, locate):
    form = "csv" if "csv" in next(iter(files)) else "ndjson"
    texts = read_texts(locate(write(tmp_path / "in", files)), "depot STRING, id INT", "stock INT", format=form)
    assert texts == ["{north, 1} {10}", "{s/w, 1} {20}"]


@pytest.mark.long
def test_directory_source_with_partition_folders(lake, tmp_path):
    files = {
        "depot=north/a.parquet": {"id": [1], "stock": [10]},
        "depot=south/a.csv": "id,stock\n1,20\n",
        "depot=west/day=1/a.ndjson": '{"id":1,"stock":30}\n',
    }
    topic = lake.create_topic("stock", key="depot STRING, id BIGINT", value="stock BIGINT")
    (loaded,) = append_from(get_context(topic), [DirectorySource(write(tmp_path / "in", files), recursive=True)])
    assert read_rows(topic, "depot", "id", "stock") == [("north", 1, 10), ("south", 1, 20), ("west", 1, 30)]
    assert not loaded.warnings


@pytest.mark.long
def test_dms_directory_without_headers(lake, tmp_path):
    files = {
        "SEGMENT1_LOAD00000001.csv": "1,Van Alpha,3\n2,Van Beta,2\n",
        "31012026/20260131-101500123.csv": "U,1,Van Old,3\nD,2,Van Beta,2\nI,3,Van Gamma,5\n",
        "01022026/20260201-101500123.csv": 'U,1,Van Ace,3\nI,4,NULL,\nI,5,"NULL",NULL\n',
    }
    topic = lake.create_topic("vans", key="id BIGINT", value="name STRING, seats INT")
    source = DirectorySource(write(tmp_path / "in", files), recursive=True, mapping=DMS)
    with pytest.raises(InvalidRequest, match="their fields were taken as id, name, seats"):
        append_from(get_context(topic), [source])
    source = source.override({"columns": "id,name,seats"})
    assert append_from(get_context(topic), [source])[0].warnings == {}
    expected = [(1, "Van Ace", 3), (3, "Van Gamma", 5), (4, None, None), (5, "NULL", None)]
    assert read_rows(topic, "id", "name", "seats") == expected

    # DMS removes a table's files when it is truncated.
    for name in files:
        (tmp_path / "in" / name).unlink()
    write(
        tmp_path / "in", {"20260301-101500123.csv": "I,6,Van Zeta,1\nU,6,Van Zeta,2\nU,1,Van Ace,4\nU,7,Van Gamma,5\n"}
    )
    topic.configure({"input.hazards": "warn"})
    warnings = " ".join(append_from(get_context(topic), [source])[0].warnings)
    assert describe_removed_files() in warnings and f"{UNKNOWN_KEYS} For example: id=7." in warnings


@pytest.mark.long
def test_dms_files_of_one_append_go_by_the_time_in_their_names(lake, tmp_path):
    files = {
        "01022026/20260201-101500123.parquet": {"Op": ["U"], "id": [1], "name": ["February"]},
        "31012026/20260131-101500123.parquet": {"Op": ["U", "U"], "id": [1, 2], "name": ["January"] * 2},
        "SEGMENT1_LOAD00000001.parquet": {"id": [1, 2, 3], "name": ["loaded"] * 3},
    }
    folder = write(tmp_path / "in", files)
    topic = lake.create_topic("vans", key="id BIGINT", value="name STRING")
    topic.append([f"{folder}/{name}" for name in files], preset="dms")
    assert read_rows(topic, "id", "name") == [(1, "February"), (2, "January"), (3, "loaded")]


@pytest.mark.long
def test_dms_transactions_of_several_tables(lake, tmp_path):
    text = "I,routes,depot,R-7\nI,vans,depot,1,Van Alpha\nI,stops,depot,4,12,x\nI,vans,depot,2,b\nD,vans,depot,2,b\n"
    path = f"{write(tmp_path / 'in', {'CDC_TXN-20260201101500.csv': text})}/CDC_TXN-20260201101500.csv"
    topic = lake.create_topic("vans", key="id BIGINT", value="name STRING")
    with pytest.raises(InvalidRequest, match="name the file's columns"):
        topic.append(path, preset="dms")
    topic.append(path, preset="dms", columns="tab,owner,id,name", where="tab = 'vans' AND owner = 'depot'")
    assert read_rows(topic, "id", "name") == [(1, "Van Alpha")]


@pytest.mark.long
def test_delta_table_is_read_as_a_table(read_texts, tmp_path):
    table = tmp_path / "table"
    write_deltalake(table, pyarrow.table({"id": [1, 2], "day": [1, 1], "name": ["a", "b"]}), partition_by="day")
    DeltaTable(table).delete("id = 2")
    for options in ({}, {"format": "parquet"}):
        assert read_texts(str(table), "id BIGINT", "name STRING, day BIGINT", **options) == ["{1} {a, 1}"]
    for files in (f"{table}/day=1", f"{table}/*/*.parquet"):
        with pytest.raises(InvalidRequest, match="is a Delta table"):
            read_texts(files, "id BIGINT", "name STRING", format="parquet")


@pytest.mark.long
@pytest.mark.parametrize("is_remote", [False, True])
def test_partial_updates_from_several_parquet_files(lake, tmp_path, monkeypatch, is_remote):
    if is_remote:
        monkeypatch.setattr(parquet_files, "resolve_local_files", lambda spark, uris: None)
    files = {"1.parquet": {"id": [1], "name": ["new"]}, "2.parquet": {"id": [2], "address": [{"city": "Kiel"}]}}
    files["3.parquet"] = {"id": [3], "address": [{"zip": "24103"}]}
    topic = lake.create_topic("people", key="id BIGINT", value="name STRING, city STRING")
    topic.append([{"id": number, "name": "old", "city": "Bonn"} for number in (1, 2, 3)])
    topic.append(write(tmp_path / "in", files), partial=True, select="id, name, address.city AS city")
    assert read_rows(topic, "id", "name", "city") == [(1, "new", "Bonn"), (2, "old", "Kiel"), (3, "old", "Bonn")]


@pytest.mark.long
def test_dumps_load_by_the_numbers_in_their_names(lake, tmp_path):
    folder = write(tmp_path / "in", {f"dump{day}.csv": f"id,day\n1,{day}\n" for day in (9, 10)})
    topic = lake.create_topic("days", key="id INT", value="day INT")
    (loaded,) = append_from(get_context(topic), [DirectorySource(folder, sync=True)])
    assert (read_rows(topic, "id", "day"), loaded.warnings) == ([(1, 10)], {})
