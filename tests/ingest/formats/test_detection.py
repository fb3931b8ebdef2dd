"""Detection of file layouts, without Spark."""

import csv
import io
import json
import random
import zipfile
from decimal import Decimal

import pandas
import pyarrow
import pytest

from lakelog.ingest.files import lines
from lakelog.ingest.files import tasks as files
from lakelog.ingest.files.csv import build_settings, read_batches
from lakelog.ingest.files.detection import HeaderError, detect_csv_layout
from lakelog.ingest.options import CsvOptions

NAMES = ["id", "customer", "amount", "größe", "order date", "note"]
PIECES = ['"', ",", ";", "|", "\t", "\n", " ", "é", "🙂", "a", "1", "#", "sep=", "id", "note", "]", "}", "\\"]


def read_csv(data, known=("id", "name"), path="a.csv", limit=10_000, **options):
    """Return the column names, each row's values or problem, and the notes."""
    data = data if isinstance(data, bytes) else data.encode()
    settings = build_settings(CsvOptions(**options), known, limit)
    names = detect_csv_layout(data, True, path, settings).names
    batches = read_batches(path, io.BytesIO(data), names=names, of=path, settings=settings)
    rows = [row for batch in batches for row in batch.to_pylist()]
    values = [f"{row['line']}: {row['problem']}" if row["problem"] else list(row.values())[6:-1] for row in rows]
    return names, values, rows[-1]["notes"]


def read_quoted(data, known):
    """Read a file as it is, or with the option that settles a quoted field whose lines look like rows."""
    found = read_csv(data, known)
    is_ambiguous = any("If they are one record, specify quote='double'" in row for row in found[1])
    return read_csv(data, known, quote="double") if is_ambiguous else found


def read_json(data, limit=10_000):
    stream = files.SampledStream(io.BytesIO(data if isinstance(data, bytes) else data.encode()))
    return list(lines.read_records(stream, limit))


def create_text(rng):
    return "x" + "".join(rng.choices(PIECES, k=rng.randrange(4)))


@pytest.mark.parametrize("with_schema", [True, False])
def test_any_combination_of_layouts_gives_the_same_table(with_schema):
    for seed in range(600):
        rng = random.Random(seed)
        names = NAMES[: rng.randint(2, 6)]
        rows = [
            [str(index), *(rng.choice([None, "", create_text(rng), "1,5"]) for _ in names[1:])]
            for index in range(rng.randint(1, 30))
        ]
        delimiter, newline = rng.choice(",;\t|"), rng.choice(["\n", "\r\n", "\r"])
        separator, trailing = delimiter + rng.choice(["", " "]), rng.choice(["", delimiter])
        body = []
        for row in [names, *rows]:
            fields = [
                '"' + value.replace('"', '""') + '"'
                if value is not None and (not value or {delimiter, '"', "\n"} & set(value) or rng.random() < 0.2)
                else value or ""
                for value in row
            ]
            body.append(separator.join(fields) + trailing)
        empty = delimiter * (len(names) - 1)
        for blank in rng.sample(["", "  ", empty], rng.randrange(3)):
            body.insert(rng.randint(1, len(body)), blank)
        above = rng.choice([[], [f"sep={delimiter}"], ["Sales report" + empty, empty], ['# 12" pipes', "# v2", ""]])
        text = newline.join(above + body) + rng.choice(["", newline])
        encoding = rng.choice(["utf-8", "utf-16-le", "utf-16-be", "utf-32-le"])
        mark = "\ufeff" if encoding != "utf-8" or rng.random() < 0.5 else ""
        assert read_quoted((mark + text).encode(encoding), names if with_schema else ())[:2] == (names, rows), seed


def test_plain_csv_is_never_reinterpreted():
    for seed in range(600):
        rng = random.Random(seed)
        names = [create_text(rng) + str(index) for index in range(rng.randint(2, 6))]
        rows = [[rng.choice([*PIECES, create_text(rng)]) for _ in names] for _ in range(rng.randint(1, 8))]
        text = io.StringIO()
        csv.writer(text).writerows([names, *rows])
        assert read_quoted(text.getvalue(), rng.choice([names, NAMES])) == (names, rows, None), seed


@pytest.mark.parametrize(
    ("text", "options", "note"),
    [
        ("id;name\n1;a\n2;b", {}, "Detected the CSV delimiter ';'."),
        ("id;name\n1;a\n2;b", {"delimiter": ";"}, None),
        ("id\tname\n1\ta\n2\tb", {"path": "a.tsv.gz"}, None),
        ("id,name\r1,a\r2,b\r", {}, "Detected CR line ends."),
        ("id,name\r\r\n1,a\r\r\n2,b", {}, None),
        ("id,name\n1,a\n2,b".encode("utf-16"), {}, "Detected the CSV encoding utf-16."),
        ("id,name\n1,a\n2,b".encode("utf-16"), {"encoding": "cp1252"}, "Detected the CSV encoding utf-16."),
        ("id,name\n1,a\n2,b".encode("utf-16-le"), {}, "Detected the CSV encoding utf-16-le."),
        ("sep=;\nid,name\n1,a\n2,b", {"delimiter": ","}, "Skipped 1 line above the CSV header."),
        ("Name\n# a, b\nid,name\n1,a\n2,b", {}, "Skipped 2 lines above the CSV header."),
        ("from,2026\nid,name\n1,a\n2,b", {"skip_lines": 1}, None),
        ("id,name\n1,a\n,\n  \n2,b", {}, "Skipped 2 rows without values in a.csv."),
        ("id,name\n1,a,\n2,b,", {}, "Skipped empty CSV columns without a name."),
        ("id,name,\n1,a\n2,b", {}, None),
        (
            pandas.DataFrame({"id": [1, 2], "name": ["a", "b"]}).to_csv(),
            {},
            "Skipped the first CSV column, an index without a name.",
        ),
    ],
)
def test_detection_is_reported(text, options, note):
    assert read_csv(text, **options) == (["id", "name"], [["1", "a"], ["2", "b"]], note)


@pytest.mark.parametrize(
    ("text", "names", "rows"),
    [
        ("line\na|b\nc|d", ["line"], [["a|b"], ["c|d"]]),
        ("#,item\nx,name", ["#", "item"], [["x", "name"]]),
        ("id,name\n#1, a", ["id", "name"], [["#1", " a"]]),
        ('id,name\n"",""', ["id", "name"], [["", ""]]),
        ("1,a\nid,name", ["1", "a"], [["id", "name"]]),
        ("id,name,\n1,a,\n2,b,c", ["id", "name"], [["1", "a"], "3: column 3 has no name, but has the value 'c'"]),
        (
            "id,name\n1,a\n2,b,",
            ["id", "name"],
            [["1", "a"], "3: does not have as many fields as the header: 3 instead of 2"],
        ),
    ],
)
def test_data_is_not_mistaken_for_layout(text, names, rows):
    assert read_csv(text)[:2] == (names, rows)


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        ("a;b|c\n1;2|3", {}, "ambiguous. Specify delimiter=';' or delimiter='|'"),
        ("id;name\n1;a", {"delimiter": ","}, "Use delimiter=';'"),
        ("id,name\n1,a".encode("utf-16-le"), {"encoding": "utf-8"}, "utf-16-le"),
        ("id,name\n1,a", {"skip_lines": 2}, "no header after the 2 skipped lines"),
        pytest.param(",".join(f"c{n}" for n in range(5000)), {}, "5,000 columns, and the limit is 4,096", id="wide"),
    ],
)
def test_unclear_header_is_rejected(text, options, message):
    with pytest.raises(HeaderError) as caught:
        read_csv(text, **options)
    assert message in caught.value.args[1]


@pytest.mark.parametrize("field", ["x" * 200, '"' + "x\n" * 100])
def test_long_csv_record_ends_the_file(field):
    first, problem = read_csv(f"My title\nid,name\n1,a\n2,{field}\n3,c\n", limit=100)[1]
    assert first == ["1", "a"] and problem.startswith("4: the record is longer than the limit of 100 bytes")


def test_json_layouts_give_the_same_records(monkeypatch):
    for seed in range(300):
        rng = random.Random(seed)
        monkeypatch.setattr(lines, "CHUNK", rng.randint(1, 80))
        records = [{create_text(rng): [create_text(rng), {"n": 0.5}, None, True]} for _ in range(rng.randint(1, 6))]
        style = {"indent": rng.choice([None, 2]), "ensure_ascii": rng.random() < 0.5}
        text = rng.choice([json.dumps(records, **style), "\n".join(json.dumps(record, **style) for record in records)])
        exact = "0.12345678901234567890123e+3"
        text = text.replace("0.5", exact).replace("\n", rng.choice(["\n", "\r\n", "\r"]))
        actual = read_json(text.encode(rng.choice(["utf-8", "utf-8-sig", "utf-16"])))
        expected = json.loads(json.dumps(records).replace("0.5", exact), parse_float=Decimal)
        assert [json.loads(record, parse_float=Decimal) for record in actual] == expected, seed


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('[{"a": 1},\n{"a": 2}', "line 2: the array is not closed"),
        ('[{"a": 1},\n', "line 2: is not JSON"),
        ('[{"a": 1}\n{"a": 2}]', "line 2: is not JSON: expected , or ]"),
        ('[\n{"a": 1}]\n[]', "line 3: has text after the end"),
        pytest.param('[{},\n{"a": "' + "x" * 200_000, "line 2: the record is longer", id="long element"),
        pytest.param("{}\n\n" + "x" * 10_001, "line 3: the record is longer", id="long line"),
        pytest.param('[{"a":' + "[" * 60_000, "line 1: is nested too deeply", id="deep"),
    ],
)
def test_malformed_json_names_the_line(text, message):
    with pytest.raises(lines.RecordError, match=message):
        read_json(text)


def test_long_lines_are_found_without_reading_every_byte(tmp_path, monkeypatch):
    monkeypatch.setattr(lines, "CHUNK", 7)
    for seed in range(200):
        rng = random.Random(seed)
        lengths = [rng.randrange(33) for _ in range(rng.randint(1, 12))]
        (tmp_path / "a").write_bytes(rng.choice([b"\n", b"\r\n", b"\r"]).join(b"x" * length for length in lengths))
        assert lines.has_long_line(str(tmp_path / "a"), 30) == (max(lengths) > 30), seed


@pytest.mark.parametrize("extension", files.CODECS)
def test_compressed_files_are_read_completely_or_rejected(extension):
    records = [b'{"key": "%d%s"}' % (index, b"x" * 500) for index in range(2500)]
    sink = pyarrow.BufferOutputStream()
    if extension == "zip":
        with zipfile.ZipFile(sink, "w", zipfile.ZIP_DEFLATED) as archive:
            archive.writestr("a.ndjson", b"\n".join(records))
    else:
        with pyarrow.CompressedOutputStream(sink, files.CODECS[extension]) as stream:
            stream.write(b"\n".join(records))

    def read(content):
        batches = lines.read_batches("a", files.open_stream(f"a.{extension}", content), limit=1000)
        return [text for batch in batches for text in batch["text"].to_pylist()]

    content = sink.getvalue().to_pybytes()
    assert read(content) == records
    with pytest.raises(ValueError, match="a cannot be read: the file is corrupt"):
        read(content[:-9])
