"""Reading a CSV file in pieces gives the rows, line numbers, problems and notes of reading it whole. Needs no Spark."""

from __future__ import annotations

import io
import random

import pyarrow
import pytest

from lakelog.ingest.files import csv_pieces, detection
from lakelog.ingest.files.csv import build_settings, read_batches
from lakelog.ingest.files.csv_pieces import Survey
from lakelog.ingest.files.detection import detect_csv_layout
from lakelog.ingest.options import CsvOptions

USUAL = [
    "1",
    "abc",
    "",
    '""',
    "é",
    '"a,b"',
    '"a""b"',
    " a ",
    "NA",
    '"NA"',
    '5" pipe',
    "a\\",
    '"x\ny"',
    '"x\r\n1,2,3\n"',
]
UNUSUAL = ['"\n\n,,\n"', '"' + "long\n" * 40 + '"', "\ufeffa", "a,b", "\udcff", '",\n"""', '"a\rb"', '"\n"', 'a""']
BROKEN = ['"a"b', '"open', "a\rb"]
HEADERS = ["id,a,b", "id,a,b", ",id,a", "id,a,", "id, a, b", '5" title\nid,a,b', 'id,"a\n1",b']
HEADERS += ['\ufeff"id","a",b', '\ufeff"a\n1",id,b', "\nid,a,b"]
START_ROWS = 30


def write_random_file(rng: random.Random) -> tuple[bytes, CsvOptions]:
    delimiter, newline = rng.choice(",,;\t|"), rng.choice(["\n", "\r\n"])
    encoding, null = rng.choice(["utf-8", "utf-8", "cp1251"]), rng.choice([None, "NA"])
    fields = rng.choice([USUAL[:3], USUAL, USUAL * 20 + UNUSUAL, USUAL + UNUSUAL, USUAL * 30 + BROKEN])
    header = rng.choice(HEADERS)
    start = rng.choice(["1,2,3", "1,2,3", '1,"\\"a\\", b",3']) if "title" not in header else "1,2,3"
    rows = [header, *[start] * START_ROWS]
    if start != "1,2,3":
        fields = [field for field in fields if field[:1] == '"' or '"' not in field] + ['"\\"\n\\\\"']
    for _ in range(rng.randrange(150)):
        rows.append(rng.choice(["", ",,", " "]) if rng.random() < 0.02 else ",".join(rng.choices(fields, k=3)))
    text = (newline.join(rows) + rng.choice([newline, ""])).replace(",", delimiter)
    text = text if encoding == "utf-8" else text.replace("é", "ж").replace("\ufeff", "")
    return text.encode(encoding, "surrogateescape"), CsvOptions(delimiter, encoding, null)


def summarize(batches) -> tuple[list[dict], str | None]:
    rows = [row for batch in batches for row in batch.to_pylist()]
    return [{name: row[name] for name in row if name not in ("block", "notes")} for row in rows], rows[-1]["notes"]


def read_in_pieces(data: bytes, settings, starts: list[int]):
    """Run the passes as `csv_files` does, with splits that begin at the given lines."""
    layout = detect_csv_layout(data, True, "a.csv", settings)
    lines = data.removesuffix(b"\n").split(b"\n")
    blocks = [max(start for start in starts if start <= index) for index in range(len(lines))]
    table = pyarrow.table({"src": ["a.csv"] * len(lines), "block": blocks, "text": lines})
    surveyed = list(csv_pieces.survey_pieces(table.to_batches(50), layout=layout, settings=settings))
    pieces = [batch.drop_columns("survey") for batch in surveyed]
    rows = pyarrow.Table.from_batches(surveyed).to_pylist()
    surveys = {(row["src"], row["block"], row["number"]): Survey.parse(row["survey"]) for row in rows}
    plan = csv_pieces.plan_file(surveys, settings.max_record_bytes)
    if plan is None:
        return None
    wanted = {key: count for span in plan.spans.values() for key, count in span.continued_in.items()}
    found = [batch.to_pylist()[0] for batch in csv_pieces.read_continuations(pieces, lines=wanted)]
    continuations = {(row["src"], row["block"], row["number"]): row["data"] for row in found}
    return summarize(
        csv_pieces.read_pieces(pieces, plans={"a.csv": plan}, continuations=continuations, settings=settings)
    )


def read_whole(data: bytes, settings):
    names = detect_csv_layout(data, True, "a.csv", settings).names
    return summarize(read_batches("a.csv", io.BytesIO(data), names=names, of="a.csv", settings=settings))


@pytest.mark.long
def test_pieces_give_the_rows_of_the_whole_file(monkeypatch):
    built_by_arrow, build = [], csv_pieces._build_regular_batch
    monkeypatch.setattr(csv_pieces, "_build_regular_batch", lambda *args: built_by_arrow.append(1) or build(*args))
    monkeypatch.setattr(csv_pieces, "PIECE_BYTES", 600)
    # A real first piece has the whole sample. These are too short to show the same signs of quoting as their file.
    monkeypatch.setattr(detection, "needs_quotes", lambda *_: False)
    compared = 0
    for seed in range(300):
        rng = random.Random(seed)
        data, options = write_random_file(rng)
        settings = build_settings(options, ["id", "a", "b"])
        starts = [0, *rng.sample(range(START_ROWS, 400), rng.choice([0, 10, 40, 200]))]
        if (actual := read_in_pieces(data, settings, starts)) is not None:
            assert actual == read_whole(data, settings), seed
            compared += 1
    assert compared > 200 and len(built_by_arrow) > 1000


@pytest.mark.parametrize("header", [b"id,a\n", b'\xef\xbb\xbf"id","a"\r\n'])
def test_first_piece_of_a_regular_file_is_parsed_by_arrow(monkeypatch, header):
    data, settings = header + b"1,2\n" * 30, build_settings(CsvOptions())
    expected = read_whole(data, settings)
    monkeypatch.delattr(csv_pieces, "build_batches")
    assert read_in_pieces(data, settings, [0]) == expected


@pytest.mark.parametrize(("lines", "problem"), [(5, "is not closed"), (500, "longer than the limit of 200 bytes")])
def test_unclosed_quote_is_reported_where_it_opens(lines, problem):
    data = b"id,a\n" + b"1,2\n" * 30 + b'3,"x\n' + b"4,5\n" * lines
    rows, _ = read_in_pieces(data, build_settings(CsvOptions(), limit=200), [0, *range(25, 600, 3)])
    assert (len(rows), rows[-1]["line"], rows[-1]["rest"]) == (31, 32, True)
    assert problem in rows[-1]["problem"]


@pytest.mark.parametrize("data", ["id,a\n1,2\n".encode("utf-16"), b"id,a\r1,2\r"])
def test_files_without_line_feed_bytes_are_not_split(data):
    assert not csv_pieces.is_splittable(detect_csv_layout(data, True, "a.csv", build_settings(CsvOptions())))
