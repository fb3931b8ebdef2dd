"""CSV encodings and malformed CSV input."""

from __future__ import annotations

import encodings.aliases
import gzip
import io
from pathlib import Path
from typing import Any

import pytest

from lakelog.errors import InvalidRequest
from lakelog.ingest.files.csv import build_settings, read_batches
from lakelog.ingest.files.detection import choose_codec
from lakelog.ingest.files.tasks import open_stream
from lakelog.ingest.options import CsvOptions


def parse_rows(data: Any, *names: str, encoding: str = "utf-8") -> list[dict[str, Any]]:
    settings = build_settings(CsvOptions(encoding=encoding))
    return [
        row
        for batch in read_batches("b.csv", data, names=list(names), of="a.csv", settings=settings)
        for row in batch.to_pylist()
    ]


def test_wrongly_encoded_header_is_reported() -> None:
    data = io.BytesIO("key,gr\u00f6\u00dfe\n1,2\n".encode("cp1252"))
    assert parse_rows(data, "key", "gr\u00f6\u00dfe") == [
        {
            "src": "b.csv",
            "line": 1,
            "problem": "is not utf-8 text: specify the encoding, for example encoding='cp1252'",
            "rest": True,
            "raw": None,
            "doubt": None,
            "c0": None,
            "c1": None,
            "notes": None,
        }
    ]


def test_reading_continues_after_malformed_record() -> None:
    data = b'key,value\nk1,v1\nk2,v2,and more\n\nk3,caf\xe9\r\n"k\n4",x,"y"\r\nk5,"v5"'
    parsed_rows = [
        (row["line"], row["rest"], row["raw"], row["c0"]) for row in parse_rows(io.BytesIO(data), "key", "value")
    ]
    assert parsed_rows == [
        (2, False, None, "k1"),
        (3, False, "k2,v2,and more", None),
        (5, False, '{"hex": "' + b"k3,caf\xe9".hex() + '"}', None),
        (6, False, '"k\n4",x,"y"', None),
        (8, False, None, "k5"),
    ]
    undecodable = parse_rows(io.BytesIO(b"key,value\nk\x81,a,b\n"), "key", "value", encoding="cp1252")
    assert [row["raw"] for row in undecodable] == ['{"hex": "' + b"k\x81,a,b".hex() + '"}']


def read_values(*fields: str) -> list[str]:
    text = "key,value\n" + "".join(f"k,{field}\n" for field in fields)
    return [row["c1"] for row in parse_rows(io.BytesIO(text.encode()), "key", "value")]


def test_backslash_escapes_are_detected() -> None:
    values = read_values(r'"a \"b\""', r'"5\""', r"\\host\new", r'"x,\\y"', '""', r'"1\",2"', '"a\n\\"b"')
    assert values == ['a "b"', '5"', r"\\host\new", r"x,\y", "", '1",2', 'a\n"b']


def test_backslashes_in_standard_csv_are_text() -> None:
    assert read_values(r'"C:\"', r'"{""a"": ""\""""}"') == ["C:\\", r'{"a": "\""}']


REST: dict[str, tuple[bytes, str, str]] = {
    "text after a quote": (b'key,value\nk1,v1\nk2,"v2" oops\nk3,v3\n', "utf-8", "is not CSV"),
    "a quote that is not closed": (b'key,value\nk1,v1\nk2,"v2\nk3,v3\n', "utf-8", "not closed"),
    "mixed escapes": (b'key,value\nk1,v1\nk2,"a \\"b\\""\nk3,"c\\"\n', "utf-8", """option("escape", '"')"""),
    "a two-byte encoding": (
        "key,value\nk1,v1\n".encode("utf-16") + b"\x80\xdck,v\n",
        "utf-16",
        "is not utf-16 text",
    ),
    "other columns": (
        b"value,key\nv1,k1\nv2,k2\n",
        "utf-8",
        "has the columns value, key, but a.csv has key, value: append it separately",
    ),
}


@pytest.mark.parametrize("what", REST)
def test_unrecoverable_error_ends_file(what: str) -> None:
    data, encoding, message = REST[what]
    *before, last = parse_rows(io.BytesIO(data), "key", "value", encoding=encoding)
    assert [row["c0"] for row in before] in ([], ["k1"])
    assert (last["rest"], last["c0"], message in last["problem"]) == (True, None, True), last["problem"]


def test_truncated_gzip_is_reported(tmp_path: Path) -> None:
    whole = gzip.compress(
        b"key,value\n" + b"".join(f"k{index},{index * 7919 % 10007}\n".encode() for index in range(9000))
    )
    (tmp_path / "a.csv.gz").write_bytes(whole[: len(whole) // 2])
    parsed_rows = parse_rows(open_stream(f"file:{tmp_path}/a.csv.gz", None), "key", "value")
    assert [row["rest"] for row in parsed_rows] == [False] * (len(parsed_rows) - 1) + [True]
    assert "cannot be read, here or shortly after" in parsed_rows[-1]["problem"]


@pytest.mark.parametrize(
    ("encoding", "errors"),
    [
        ("utf-8", "surrogateescape"),
        ("utf-8-sig", "surrogateescape"),
        ("cp1252", "surrogateescape"),
        ("gbk", "surrogateescape"),
        ("utf-16", "strict"),
        ("utf-16-le", "strict"),
        ("utf-32", "strict"),
        ("utf-7", "strict"),
    ],
)
def test_invalid_bytes_are_kept_if_encoding_round_trips(encoding: str, errors: str) -> None:
    assert choose_codec(encoding)[1] == errors


@pytest.mark.parametrize(
    "encoding", ["hex", "rot13", "base64", "zlib", "undefined", "punycode", "idna", "klingon", "", "a\0b"]
)
def test_non_text_encoding_is_rejected(encoding: str) -> None:
    with pytest.raises(InvalidRequest, match="no such text encoding") as refused:
        CsvOptions(encoding=encoding).check()
    assert repr(encoding) in str(refused.value)


def test_text_encodings_are_accepted() -> None:
    others = {"base64_codec", "bz2_codec", "hex_codec", "quopri_codec", "rot_13", "uu_codec", "zlib_codec", "mbcs"}
    for encoding in ({*encodings.aliases.aliases.values()} - others) | {
        "utf-8-sig",
        "UTF8",
        "latin1",
        "utf-16-le",
        "cp037",
    }:
        CsvOptions(encoding=encoding).check()
