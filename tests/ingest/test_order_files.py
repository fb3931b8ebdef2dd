"""One table of orders, written in many ways, gives the same records through every entry point."""

import io
import json
import re
import shlex

import pandas
import pytest

from lakelog.job import entry
from tests.ingest.saved_files import write

KEY = "order_id BIGINT"
VALUE = "customer STRING, amount DECIMAL(12,2), quantity INT, paid BOOLEAN, order_date DATE, updated_at TIMESTAMP"
HEADER = "order_id,customer,amount,quantity,paid,order_date,updated_at\n"
BODY = (
    "1001,Ann Berg,1250.50,3,true,2026-03-14,2026-03-14 10:00:00\n"
    "1002,Bo Lind,19.90,,false,2026-04-02,2026-04-02 11:30:00\n"
)
CSV = HEADER + BODY
EXPECTED = [
    "{1001} {Ann Berg, 1250.50, 3, true, 2026-03-14, 2026-03-14 10:00:00}",
    "{1002} {Bo Lind, 19.90, null, false, 2026-04-02, 2026-04-02 11:30:00}",
]
DATE = r"2026-(\d\d)-(\d\d)"


@pytest.mark.long
def test_csv_variants(read_texts, tmp_path):
    frame = pandas.read_csv(io.StringIO(CSV))
    contents = {
        "capitals.csv": HEADER.upper() + BODY,
        "comments.csv": "# Exported: 2026-05-06\n# Source: shop\n" + CSV,
        "cr.csv": CSV.replace("\n", "\r"),
        "date-dots.csv": re.sub(DATE, r"\2.\1.2026", CSV),
        "date-month-name.csv": CSV.replace("2026-03-14", "14 Mar 2026"),
        "date-slashes.csv": CSV.replace("-", "/"),
        "header-spaces.csv": HEADER.replace(",", " ,") + BODY,
        "orders.csv.zst": CSV,
        "orders.tsv": CSV.replace(",", "\t"),
        "padded.csv": CSV.replace(",", ", "),
        "pandas.csv": frame.to_csv(),
        "points.csv": CSV.replace("1001", "1001.0"),
        "semicolons.csv": CSV.replace(",", ";"),
        "sep.csv": "sep=,\n" + CSV,
        "separator-rows.csv": HEADER + "   \n" + BODY + ",,,,,,\n",
        "tabs.csv": CSV.replace(",", "\t"),
        "title.csv": "Orders,,,,,,\n,,,,,,\n" + CSV,
        "trailing.csv": CSV.replace("\n", ",\n"),
        "utf-16.csv": CSV.encode("utf-16"),
    }
    assert read_texts(write(tmp_path, contents), KEY, VALUE) == EXPECTED * len(contents)


@pytest.mark.long
def test_json_variants(read_texts, tmp_path):
    frame = pandas.read_csv(io.StringIO(CSV))
    flat, array = frame.to_json(orient="records", lines=True), frame.to_json(orient="records")
    nested = [{"key": {"order_id": row.pop("order_id")}, "value": row} for row in json.loads(array)]
    contents = {
        "array.json": array,
        "exponent.jsonl": flat.replace("1250.5", "1.2505E+03"),
        "flat.jsonl": flat,
        "nested.jsonl": json.dumps(nested, indent=2),
        "quoted.jsonl": re.sub(r'":([\d.]+)', r'":"\1"', flat),
    }
    assert read_texts(write(tmp_path, contents), KEY, VALUE) == EXPECTED * len(contents)


@pytest.mark.long
def test_options_reach_the_reader_from_every_entry_point(lake, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "in").mkdir()
    text = re.sub(DATE, r"\2/\1/2026", CSV).replace(",", ";").replace(".", ",").replace("1250", "1.250")
    header, first, second = text.splitlines(keepends=True)
    write(tmp_path, {"in/a.csv": header + text, "9.csv": header * 2 + first, "10.csv": header * 2 + second})
    (tmp_path / "lakelog.toml").write_text(
        f'root = "{lake.root}"\n[[topics.t.sources]]\ndirectory = "in"\nskip_lines = 1\ndecimal_comma = true\n'
        'thousands_separator = "."\ndate_format = "dd/MM/yyyy"\ntimestamp_format = "dd/MM/yyyy HH:mm:ss"\n'
    )
    flags = (
        "--skip-lines 1 --decimal-comma --thousands-separator . --date-format dd/MM/yyyy"
        " --timestamp-format 'dd/MM/yyyy HH:mm:ss'"
    )
    created = cli(f"topic create t --like in/a.csv --key-columns order_id --set input.hazards=fail --yes {flags}")
    assert created.code == 0 and "Detected the CSV delimiter ';'." in created.err, created.err
    # The order of two files matters only if they share a key.
    write(tmp_path, {"8.csv": header * 2 + first.replace("Ann", "Eve")})
    rejected = cli(f"append t 9.csv 8.csv {flags}")
    assert rejected.code == 2 and "--file-order 'given'" in rejected.err, rejected.err
    for command in (f"append t 9.csv 10.csv {flags} --file-order 'given'", "append t"):
        result = cli(command)
        assert (result.code, result.err) == (0, "Warning: Detected the CSV delimiter ';'.\n")
    again = f"--file-order given --token again {tmp_path}/9.csv {tmp_path}/10.csv"
    entry.main(shlex.split(f"append --topic t {flags} {again}"))
    rows = lake.topic("t").read().orderBy("offset").selectExpr("string(key) || ' ' || string(value)").collect()
    assert [row[0] for row in rows] == EXPECTED * 3
