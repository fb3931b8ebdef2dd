"""Text that is not quoted CSV, as databases and their command-line clients write it. Needs no Spark."""

import bz2
import gzip
import io
import random

import pytest

from lakelog.errors import InvalidRequest
from lakelog.ingest.files import lines
from lakelog.ingest.files.csv import build_settings, read_batches
from lakelog.ingest.files.detection import HeaderError, detect_csv_layout
from lakelog.ingest.options import CsvOptions
from tests.ingest.formats.test_csv_pieces import read_in_pieces, read_whole
from tests.ingest.formats.test_detection import read_csv

STRAY_QUOTES = 'id\tname\n1\t"as agreed\n2\tplain\n3\tpipe 3"\n'


@pytest.mark.parametrize(
    ("text", "advice", "options", "names"),
    [
        (STRAY_QUOTES, "quote='none'", {"quote": "none"}, ['"as agreed', "plain", 'pipe 3"']),
        (STRAY_QUOTES, "quote='double'", {"quote": "double"}, ["as agreed\n2\tplain\n3\tpipe 3"]),
        ('id\tname\n1\t"Deluxe" kit\n', "quote='none'", {"quote": "none"}, ['"Deluxe" kit']),
        ('id,name\n1,"open\n2,b\n', "quote='none'", {"quote": "none"}, ['"open', "b"]),
        ("id,name\n1,nuts\\, bolts\n", "escapes='backslash'", {"escapes": "backslash"}, ["nuts, bolts"]),
    ],
)
def test_the_advised_option_reads_the_file(text, advice, options, names):
    (problem,) = read_csv(text)[1]
    assert advice in problem
    assert [name for _, name in read_csv(text, **options)[1]] == names


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("id,name\n1,C:\\new\\table\n", ["C:\\new\\table"]),
        ('id,name\n1,"two\nlines"\n', ["two\nlines"]),
        ('"id","name"\n1,"Hi\nBob, hello"\n', ["Hi\nBob, hello"]),
        ('id,name\n1,"Hi\nBob, hello"\n2,"a,b"\n', ["Hi\nBob, hello", "a,b"]),
        ("id,name\n--,----\n1,a\n2,-\n\n(2 rows affected)\n", ["a", "-"]),
        ("id,name\r\n1,a\r\n(1 row(s) affected)", ["a"]),
        ("id         ,name  \n-----------,------\n          1,a b   \n\n(1 rows affected)\n", ["a b"]),
        (" id | name \n----+------\n  1 | a\n(1 row)\n\n", ["a"]),
        ("id|name\n1|a\n\n1 row selected.\n", ["a"]),
        ("id,name\n1,a\nid,name\n2,name\n", ["a", "name"]),
        ('\ufeff"id","name"\n1,a\n\ufeff"id","name"\n2,b\n', ["a", "b"]),
    ],
)
def test_layouts_that_need_no_option(text, names):
    assert read_csv(text)[:2] == (["id", "name"], [[str(index), name] for index, name in enumerate(names, 1)])


def test_a_footer_that_counts_more_rows_stops_the_file():
    assert read_csv("id,name\n1,a\n(3 rows affected)\n")[1][-1] == "3: says (3 rows affected), but the file has only 1"


@pytest.mark.parametrize("quote", [None, "none"])
@pytest.mark.parametrize("end", ["", "\n"])
def test_escapes(quote, end):
    fields = {
        "C:\\\\tmp": "C:\\tmp",
        "two\\nlines": "two\nlines",
        "\\N": None,
        "\\\\N": "\\N",
        "": "",
        "a\\\tb": "a\tb",
    }
    fields |= {'5\\"': '5"', "real\\\nbreak": "real\nbreak"}
    text = "id\tname\n" + "\n".join(f"1\t{field}" for field in fields) + end
    assert [name for _, name in read_csv(text, escapes="backslash", quote=quote)[1]] == list(fields.values())


def test_escapes_inside_quotes():
    text = 'id,name,note\n1,"a\\",b",\\N\n2,"\\\\N","x\\ny"\n'
    assert read_csv(text, escapes="backslash")[1] == [["1", 'a",b', None], ["2", "\\N", "x\ny"]]


@pytest.mark.parametrize(
    ("delimiter", "field", "options", "doubt"),
    [
        (",", "\\N", {}, "1 \\N"),
        (",", "NULL", {}, "1 NULL"),
        (",", '"NULL"', {}, None),
        (",", "NULL", {"null": ""}, None),
        (",", "\\\\N", {"escapes": "backslash"}, "1 \\\\N"),
        ("\t", "C:\\\\tmp", {}, "1 escapes"),
        ("\t", "two\\nlines", {}, "1 escapes"),
        ("\t", "two\\nlines", {"escapes": "none"}, None),
        (",", "two\\nlines", {}, None),
        *[("\t", text, {}, None) for text in ("C:\\new\\table", "\\\\host\\new", "\\d+\\n", '"a\\\\b"')],
    ],
)
def test_doubts(delimiter, field, options, doubt):
    data = f"id{delimiter}name\n1{delimiter}{field}\n".encode()
    settings = build_settings(CsvOptions(**options))._replace(text_fields=(1,))
    (batch,) = read_batches("a.csv", io.BytesIO(data), names=["id", "name"], of="a.csv", settings=settings)
    assert batch["doubt"].to_pylist() == [doubt]


@pytest.mark.parametrize("quote", [None, "none"])
def test_pieces_find_what_the_whole_file_shows(quote):
    rows = ["1\ta\n"] * 20 + ["1\t\\N\n", "1\ta\\\\b\n", '1\t"a\n2\tb\n3\tc"\n']
    settings = build_settings(CsvOptions(quote=quote), ["id", "name"])._replace(text_fields=(1,))
    for seed in range(10):
        rng = random.Random(seed)
        data = "".join(["id\tname\n--\t----\n1\ta\n", *rng.choices(rows, k=60), "(1 row)\n"]).encode()
        assert read_in_pieces(data, settings, [0, *rng.sample(range(5, 60), 8)]) == read_whole(data, settings), seed


@pytest.mark.parametrize(
    "text",
    [
        "A,2026-03-01 10:00:00,2026-03-01 10:00:00\n",
        "1,pen\n2,ink\n",
        "A7,pen,1.50\nB2,ink,3.00\n",
        "A7,2026-03-01 10:00:00\nB2,2026-03-02 10:00:00\n",
    ],
)
def test_a_missing_header_names_the_option(text):
    with pytest.raises(HeaderError, match="name its columns with columns"):
        detect_csv_layout(text.encode(), True, "a.csv", build_settings(CsvOptions()))


def test_years_and_days_can_name_columns():
    assert read_csv("region,2025,2026-01-01\nnorth,1,2.5\n", ())[0] == ["region", "2025", "2026-01-01"]


@pytest.mark.parametrize(("compress", "message"), [(gzip.compress, "gzip data.*Add .gz"), (bz2.compress, "Add .bz2")])
def test_compression_that_the_name_hides_is_named(compress, message):
    with pytest.raises(ValueError, match=message):
        list(lines.read_batches("a.jsonl", io.BytesIO(compress(b'{"id": 1}\n')), limit=100))
    data = io.BytesIO(compress(b"id\n1\n"))
    (batch,) = read_batches("a.csv", data, names=["id"], of="a.csv", settings=build_settings(CsvOptions()))
    assert "but its name does not say so" in batch["problem"][0].as_py()


@pytest.mark.parametrize("options", [{"quote": "'"}, {"escapes": True}, {"escapes": "backslash", "delimiter": "\\"}])
def test_invalid_options(options):
    with pytest.raises(InvalidRequest):
        CsvOptions(**options).check()


def test_pieces_skip_a_repeated_header_too():
    data = b"id,name\n1,a\n2,b\nid,name\n3,c\n4,name\n"
    settings = build_settings(CsvOptions(), ["id", "name"])
    assert read_in_pieces(data, settings, [0, 2]) == read_whole(data, settings)
