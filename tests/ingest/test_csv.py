"""RFC 4180 CSV input: valid files round-trip, and ambiguous ones are rejected with the file and line."""

from __future__ import annotations

import csv
import itertools
import subprocess
import sys
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lakelog.errors import Invalid, InvalidRecords, InvalidRequest
from tests.conftest import CliResult
from tests.quality.folders import rows, write
from tests.strategies import limit_examples
from tests.tables import read_versions

if TYPE_CHECKING:
    from lakelog import Lake, Topic

SIGNS = st.sampled_from(
    ['"', ",", ";", "\n", "\r", "\r\n", " ", "\t", "é", "🙂", "a", "1", "'", "\\", "null", "\x0b", "\u2028"]
)
NUMBERS = itertools.count()
TEXTS = st.lists(SIGNS, max_size=6).map("".join)


@pytest.fixture(scope="module")
def text(shared_lake: Lake) -> Topic:
    return shared_lake.create_topic("text", key="STRING", value="STRING")


def _write_file(path: Path, content: str | bytes) -> str:
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    return str(path)


def _append_files(topic: Topic, source: Any, **options: Any) -> list[tuple[Any, ...]]:
    """Append the files and return the (key, value, tombstone) of the new records, in order."""
    start = topic.ends()[0]
    topic.append(source, **options)
    return [(row["key"], row["value"], row["tombstone"]) for row in topic.read(0, start).collect()]


def _assert_rejected(
    topic: Topic, source: Any, *words: str, kind: type[Invalid] = InvalidRecords, **options: Any
) -> Any:
    before = read_versions(topic.root, topic.name)
    with pytest.raises(kind) as caught:
        topic.append(source, **options)
    assert [word for word in words if word not in str(caught.value)] == [], str(caught.value)
    assert read_versions(topic.root, topic.name) == before
    return caught.value


@pytest.mark.long
@given(st.lists(TEXTS, min_size=150, max_size=150))
@limit_examples(2)
def test_files_from_other_tools_round_trip(
    shared_lake: Lake, tmp_path_factory: pytest.TempPathFactory, texts: list[str]
) -> None:
    import duckdb
    import pandas
    import polars

    folder = tmp_path_factory.mktemp("writers")
    rows = [(f"k{index:04}", value) for index, value in enumerate(texts)]
    with (folder / "a_module.csv").open("w", newline="", encoding="utf-8") as file:
        csv.writer(file, quoting=csv.QUOTE_ALL).writerows([("key", "value"), *rows])
    pandas.DataFrame(rows, columns=["key", "value"]).to_csv(
        folder / "b_pandas.csv", index=False, quoting=csv.QUOTE_NONNUMERIC
    )
    # With minimal quoting, an empty string and a lone carriage return are not quoted.
    filled = [(key, value.replace("\r", "r") or "-") for key, value in rows]
    pandas.DataFrame(filled, columns=["key", "value"]).to_csv(folder / "c_minimal.csv", index=False)
    frame = pandas.DataFrame(rows, columns=["key", "value"])  # noqa: F841 - DuckDB finds it by its name
    duckdb.sql(f"COPY (SELECT * FROM frame) TO '{folder}/d_duckdb.csv' (FORMAT csv, HEADER)")
    polars.DataFrame({"key": [key for key, _ in rows], "value": texts}).write_csv(folder / "e_polars.csv")
    topic = shared_lake.create_topic(f"writers{next(NUMBERS)}", key="STRING", value="STRING")
    paths = [str(path) for path in sorted(folder.iterdir())]
    actual = [(key, value) for key, value, _ in _append_files(topic, paths)]
    assert actual == [*rows, *rows, *filled, *rows, *rows]


@pytest.mark.long
def test_empty_field_is_never_an_implicit_delete(text: Topic, tmp_path: Path) -> None:
    path = _write_file(tmp_path / "a.csv", 'key,value\na,1\n"b",""\nc,\n')
    error = _assert_rejected(
        text, path, "a.csv", "line 4", "empty, which is ambiguous", "specify the NULL text: null=''"
    )
    assert (error.count, error.problems[0]["line"]) == (1, 4)
    assert _append_files(text, path, null="") == [("a", "1", False), ("b", "", False), ("c", None, True)]
    assert _append_files(text, path, null="1") == [("a", None, True), ("b", "", False), ("c", "", False)]
    flagged = _write_file(tmp_path / "b.csv", 'key,value,tombstone\na,"",false\nb,,true\n')
    assert _append_files(text, flagged) == [("a", "", False), ("b", None, True)]
    _assert_rejected(text, _write_file(tmp_path / "c.csv", "key,value,tombstone\na,,false\n"), "line 2", "delete")
    _assert_rejected(
        text, _write_file(tmp_path / "d.csv", "key\na\n"), "every record would be a delete", kind=InvalidRequest
    )


@pytest.mark.long
def test_fields_with_delimiters_line_breaks_and_doubled_quotes(text: Topic, tmp_path: Path) -> None:
    path = _write_file(
        tmp_path / "a.csv", '\ufeffkey,value\r\n1,"12"" pipe"\r\n\r\n2,"a,b\r\nc\n"\r\n3,x"y\r\n4,"last"'
    )
    assert _append_files(text, path) == [
        ("1", '12" pipe', False),
        ("2", "a,b\r\nc\n", False),
        ("3", 'x"y', False),
        ("4", "last", False),
    ]


WRONG: dict[str, tuple[str | bytes, tuple[str, ...]]] = {
    "a quote that is not closed": ('key,value\na,"x\ny"\nb,"open\nc,3\n', ("line 4", "not closed")),
    "text after a closing quote": ('key,value\na,"x\ny"\n\nb,"12" pipe"\nc,3\n', ("line 5", "doubled")),
    "a carriage return that is not quoted": ("key,value\na,1\nb,\r2\n", ("line 3", "quoted")),
    "too few fields": ('key,value\n"a\n",1\nb\nc,3\n', ("line 4", "1 instead of 2")),
    "too many fields": ("key,value\na,1\nb,2,3\n", ("line 3", "3 instead of 2")),
    "bytes that are not UTF-8": (
        b"key,value\na,1\n\nb,\xe9\nc,3\n",
        ("line 4", "is not utf-8 text", "encoding='cp1252'"),
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("what", WRONG)
def test_malformed_csv_is_reported_by_file_and_line(what: str, text: Topic, tmp_path: Path) -> None:
    content, words = WRONG[what]
    _assert_rejected(text, _write_file(tmp_path / "some file.csv", content), "some file.csv", *words)


@pytest.mark.long
def test_files_with_different_headers_are_rejected(text: Topic, tmp_path: Path) -> None:
    first_file, other = (
        _write_file(tmp_path / "a.csv", "key,value\n" + "a,1\n" * 9),
        _write_file(tmp_path / "b.csv", "value,key\n1,a\n"),
    )
    _assert_rejected(text, [first_file, other], "b.csv", "line 1", "has the columns value, key")


@pytest.mark.long
def test_quarantine_keeps_bad_lines_but_rejects_unreadable_files(shared_lake: Lake, tmp_path: Path) -> None:
    suites = write(tmp_path / "suites", "sifted", append=[rows("any", "true")])
    config = {"quality.suites": suites, "quality.on.failure": "quarantine"}
    topic = shared_lake.create_topic("sifted", key="STRING", value="STRING", settings=config)
    first_file = _write_file(tmp_path / "a.csv", b"key,value\nk1,v1\nk2,v2,and more\nk3,caf\xe9\nk4,v4\n")
    for content, *words in (
        (WRONG["text after a closing quote"][0], "line 5", "doubled"),
        (WRONG["a quote that is not closed"][0], "line 4", "not closed"),
        ("value,key\n1,a\n", "line 1", "has the columns value, key"),
    ):
        error = _assert_rejected(
            topic,
            [first_file, _write_file(tmp_path / "b.csv", content)],
            "b.csv",
            *words,
            "Fix the file, or leave it out",
        )
        assert (error.count, len(error.problems), error.name) == (1, 1, "INVALID_RECORD")
    appended = topic.append(first_file)
    assert (appended.records, appended.quarantined) == (2, 2)
    assert [row["key"] for row in topic.read().collect()] == ["k1", "k4"]
    aside = {row["raw"]: row["reason"] for row in topic.quarantined().collect()}
    assert set(aside) == {"k2,v2,and more", '{"hex": "' + b"k3,caf\xe9".hex() + '"}'}, aside


@pytest.mark.long
def test_wrong_delimiter_encoding_or_header_gets_a_hint(text: Topic, tmp_path: Path) -> None:
    semicolons = _write_file(tmp_path / "a.csv", "key;value\né;1\n".encode("cp1252"))
    assert _append_files(text, semicolons, delimiter=";", encoding="cp1252") == [("é", "1", False)]
    assert _append_files(
        text, _write_file(tmp_path / "b.csv", "key\tvalue\né\t1\n".encode("utf-16")), delimiter="\t", encoding="utf-16"
    ) == [("é", "1", False)]
    _assert_rejected(text, semicolons, "another delimiter", "delimiter=';'", kind=InvalidRequest, delimiter=",")
    _assert_rejected(text, semicolons, "line 2", "is not utf-8 text", delimiter=";")
    assert _append_files(text, _write_file(tmp_path / "c.csv", "Key,value \na,1\n")) == [("a", "1", False)]
    _assert_rejected(
        text, _write_file(tmp_path / "d.csv", "key,valeu\na,1\n"), "Did you mean value?", kind=InvalidRequest
    )
    _assert_rejected(
        text, _write_file(tmp_path / "e.csv", "key,value,value\na,1,2\n"), "named twice", kind=InvalidRequest
    )
    _assert_rejected(text, semicolons, "one character", kind=InvalidRequest, delimiter=";;")
    _assert_rejected(text, semicolons, "no such text encoding", kind=InvalidRequest, encoding="klingon")
    _assert_rejected(text, _write_file(tmp_path / "f.ndjson", "{}"), "CSV", kind=InvalidRequest, delimiter=";")
    _assert_rejected(
        text, _write_file(tmp_path / "g.csv", "key,headers,value\na,[],1\n"), "headers", "NDJSON", kind=InvalidRequest
    )


@pytest.mark.long
def test_directories_and_compressed_files_are_read(text: Topic, tmp_path: Path) -> None:
    import gzip

    (tmp_path / "in").mkdir()
    (tmp_path / "in" / "b%20 é.csv.gz").write_bytes(gzip.compress(b"key,value\nb,2\n"))
    _write_file(tmp_path / "in" / "a.csv", "key,value\na,1\n")
    assert _append_files(text, str(tmp_path / "in"), format="csv") == [("a", "1", False), ("b", "2", False)]
    whole = gzip.compress("".join(f"{index},{uuid.uuid4()}\n" for index in range(5000)).encode())
    broken = _write_file(tmp_path / "broken.csv.gz", gzip.compress(b"key,value\n") + whole[: len(whole) // 2])
    _assert_rejected(text, broken, "broken.csv.gz", "cannot be read")


@pytest.mark.long
def test_large_file_is_read_in_batches(shared_lake: Lake, tmp_path: Path) -> None:
    topic = shared_lake.create_topic("large", key="id BIGINT", value="note STRING")
    lines = [f'{index},"note\n{index}"\n' for index in range(50_000)]
    assert topic.append(_write_file(tmp_path / "a.csv", "id,note\n" + "".join(lines))).records == 50_000
    assert topic.read().filter("offset <> key.id OR value.note <> 'note\n' || key.id").count() == 0
    lines[49_000] = 'x,"note"\n'
    _assert_rejected(
        topic,
        _write_file(tmp_path / "b.csv", "id,note\n" + "".join(lines)),
        f"line {2 * 49_000 + 2}",
        "id should be bigint but is x",
    )


@pytest.mark.long
def test_cli_accepts_the_csv_options(
    shared_lake: Lake, text: Topic, cli: Callable[..., CliResult], tmp_path: Path
) -> None:
    path = _write_file(tmp_path / "a.csv", "key\tvalue\né\tNA\n".encode("cp1252"))
    start = text.ends()[0]
    answer = cli(
        [
            "--root",
            shared_lake.root,
            "append",
            "text",
            path,
            "--delimiter",
            "\\t",
            "--encoding",
            "cp1252",
            "--null",
            "NA",
        ]
    )
    assert answer.code == 0, answer.err
    assert [(row["key"], row["tombstone"]) for row in text.read(0, start).collect()] == [("é", True)]


def test_executors_do_not_need_lakelog_installed(tmp_path: Path) -> None:
    from pyspark import cloudpickle

    from lakelog.ingest.files import canonical_json, csv_files, csv_pieces, lines
    from lakelog.ingest.files import csv as csv_format
    from lakelog.ingest.files import tasks as files
    from lakelog.ingest.options import CsvOptions
    from lakelog.ingest.values import canonical

    modules = (canonical, canonical_json, csv_files, csv_format, csv_pieces, lines)
    files.ship_modules(*(module.__name__ for module in modules))
    settings = csv_format.build_settings(CsvOptions())
    shipped = (csv_format.read_batches, files.open_stream, settings, csv_files.read_sample, lines.read_batches)
    shipped += (csv_pieces.survey_pieces, csv_pieces.read_pieces, csv_pieces.read_continuations, csv_pieces.FilePlan)
    shipped += (csv_files.sample_lines, csv_files.convert_columns, canonical_json.convert_batches)
    (tmp_path / "f").write_bytes(cloudpickle.dumps(shipped))
    _write_file(tmp_path / "a.csv", 'k,v\n"a",""\nb,\n')
    program = (
        "import sys, pickle; sys.modules['lakelog'] = None\n"
        "batches, stream, settings, *_ = pickle.load(open(sys.argv[1], 'rb'))\n"
        "print([b.to_pylist() for b in batches('s', stream('file:' + sys.argv[2], None), names=['k', 'v'], of='',"
        " settings=settings)])"
    )
    process = subprocess.run(
        [sys.executable, "-c", program, tmp_path / "f", tmp_path / "a.csv"], capture_output=True, text=True, check=False
    )
    assert "'c0': 'a', 'c1': ''" in process.stdout and "'c0': 'b', 'c1': None" in process.stdout, process.stderr
