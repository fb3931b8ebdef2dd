"""``init`` uses the formats that its sample proves, asks about the others, and reads only the start of a file."""

import csv
import datetime
import gzip
import json
import re
from decimal import Decimal
from pathlib import Path

import pyarrow.parquet
import pytest

from lakelog import InvalidRequest, Lake
from lakelog.cli.console.context import CommandContext
from lakelog.setup.value_formats import select_formats
from lakelog.sources.files.sampling import reading as sampling
from lakelog.sources.files.sampling import repeated_keys

MONEY = "DECIMAL(18,2)"
COMMA = {"decimal_comma": True}
SIGNS = {"accounting_signs": True}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()


def write(delimiter=",", **columns):
    """Write the changes of one row."""
    with Path("in/1.csv").open("w", newline="", encoding="utf-8") as file:
        rows = [(1, *row) for row in zip(*columns.values(), strict=True)]
        csv.writer(file, delimiter=delimiter).writerows([("id", *columns), *rows])


def propose(cli, options="", key="id"):
    """Return the value type, the formats and the messages of a dry run."""
    answer = cli(f"init t ./in --dry-run --json --key-columns {key} {options}")
    assert answer.code == 0, answer
    section = json.loads(answer.out)["section"]
    return section["value"], select_formats(section["sources"][0]), answer.err


def list_advice(message):
    return re.findall(r"(?:Add|and|, or) (--[^(]*) \('", message)


def read_published(spark):
    return sorted(map(tuple, spark.read.format("delta").load(str(Path("lake/t/published").absolute())).collect()))


@pytest.mark.parametrize(
    ("texts", "type_name", "formats"),
    [
        (["6/2/2026", "5/21/2026"], "DATE", {"date_format": "M/d/yyyy"}),
        (["02-06-2026 9:00", "21-05-2026", "2026-05-21"], "TIMESTAMP", {"date_format": "d-M-yyyy"}),
        (["5.21.2026", "6.2.2026"], "DATE", {"date_format": "M.d.yyyy"}),
        (["5/21/26"], "DATE", {"date_format": "M/d/yy"}),
        (["21-MAY-26"], "DATE", {"date_format": "d-MMM-yy"}),
        (["5/21/2026, 1:05:09 PM"], "TIMESTAMP", {"timestamp_format": "M/d/yyyy, h:mm:ss a"}),
        (["March 3, 2026 1:05pm"], "TIMESTAMP", {"timestamp_format": "MMMM d, yyyy h:mma"}),
        (["21/5/2026 10:00:00.5 +02:00"], "TIMESTAMP", {"timestamp_format": "d/M/yyyy H:mm:ss.SSSSSS XXX"}),
        (["May 3, 2026 1:05pm"], "TIMESTAMP", {"timestamp_format": ["MMM d, yyyy h:mma", "MMMM d, yyyy h:mma"]}),
        (["2026/05/21 1:05:09 PM GMT+2"], "TIMESTAMP", {"timestamp_format": "yyyy/M/d h:mm:ss a O"}),
        (["1219,90", "5"], MONEY, COMMA),
        (["1,219.90", "5"], MONEY, {"thousands_separator": ","}),
        (["1,219,000", "5"], "BIGINT", {"thousands_separator": ","}),
        (["1.219,90"], MONEY, {**COMMA, "thousands_separator": "."}),
        (["1\xa0219,90"], MONEY, {**COMMA, "thousands_separator": " "}),
        (["1'219.90"], MONEY, {"thousands_separator": "'"}),
        *[([text, "1.50"], MONEY, SIGNS) for text in ("\u221242.10", "(42.10)", "42.10-")],
        (["($1,219.90)", "$5.00"], MONEY, {"thousands_separator": ",", **SIGNS, "currency_symbol": "$"}),
        (["-42,10 €"], MONEY, {**COMMA, "currency_symbol": "€"}),
        ([".75", "-.50", "1.25"], MONEY, {}),
        ([",75", "-,50"], MONEY, COMMA),
        (["12.0", "", "-3"], "BIGINT", {}),
        (["+12,50", "-3,00"], MONEY, COMMA),
        ([" $1.50 ", " $(3.00)"], MONEY, {**SIGNS, "currency_symbol": "$"}),
        (["+4712345678"], "STRING", {}),
    ],
)
def test_the_only_reading_is_proposed(cli, texts, type_name, formats):
    write(";", x=texts)
    value, found, messages = propose(cli, "--delimiter ';'")
    assert (value, found) == (f"x {type_name}", formats)
    assert "Warning" not in messages


@pytest.mark.parametrize("amount", ["5", "1,219.90", "(1.219,90)", "1 219,90"])
def test_identifiers_and_lists_stay_text(cli, amount):
    labels = {
        "sizes": ["4,5,6", "4,5"],
        "rooms": ["101,102,103", "104"],
        "item_ids": ["1,200", "7"],
        "host": ["192.168.100.200", "192.168.100.201"],
        "phone": ["91 234 567", "22 333 444"],
        "area": ["(212)", "(415)"],
        "release": ["1.21.10", "1.2.11"],
        "branch": ["20-05-40", "30-11-35"],
        "mixed": ["$5", "€5"],
    }
    write(**labels, amount=[amount, "1"])
    value = propose(cli)[0]
    assert value.startswith(", ".join(f"{name} STRING" for name in labels))
    assert "amount STRING" not in value


def test_one_column_decides_for_the_others(cli):
    write(day=["6/2/2026"], at=["5/21/2026 1:00 PM"], due=["02.04.2026"], qty=["1,200"], price=["19.90"])
    assert propose(cli)[:2] == (
        f"day DATE, at TIMESTAMP, due DATE, qty BIGINT, price {MONEY}",
        {"date_format": ["M/d/yyyy", "d.M.yyyy"], "timestamp_format": "M/d/yyyy h:mm a", "thousands_separator": ","},
    )


def test_a_column_that_starts_with_the_month_overrides_the_usual_reading_of_periods(cli):
    write(day=["5.21.2026"], updated_at=["6.2.2026"])
    assert propose(cli)[:2] == ("day DATE, updated_at DATE", {"date_format": "M.d.yyyy"})


def test_a_doubtful_century_does_not_affect_other_patterns(cli):
    write(updated_at=["5/21/2026"], hired=["3/4/85"])
    assert propose(cli)[:2] == ("updated_at DATE, hired STRING", {"date_format": "M/d/yyyy"})
    write(day=["5/21/26"], hired=["3/4/85"])
    assert "'3/4/85' is 2085-03-04" in propose(cli)[2]


@pytest.mark.parametrize("keys", [["1,1", "1,10"], ["1.100", "1100"], ["  1", " 10"]])
def test_the_formats_of_amounts_leave_the_key_as_it_is(cli, keys):
    write(";", item=keys, price=["1.219,90", "5"])
    assert 'key = "item STRING"' in cli("init t ./in --dry-run --key-columns item").out


def test_a_label_that_the_given_format_reads_is_reported(cli):
    write(";", categories=["4,5", "12,10"])
    assert propose(cli)[:2] == ("categories STRING", {})
    assert "categories, whose values may be identifiers or lists" in propose(cli, "--decimal-comma")[2]


def test_three_decimal_places_are_no_doubt_by_themselves(cli):
    write(kg=["1.250", "2.500"], qty=["(5)", "1"])
    assert propose(cli)[:2] == ("kg DECIMAL(18,3), qty BIGINT", SIGNS)


def test_formats_apply_to_nested_json_but_not_beside_parquet(cli):
    Path("in/1.json").write_text('{"id": 1, "steps": [{"on": "5/21/2026"}], "price": "1,50"}')
    assert propose(cli)[:2] == ("steps ARRAY<STRUCT<on: DATE>>, price STRING", {"date_format": "M/d/yyyy"})
    pyarrow.parquet.write_table(pyarrow.table({"id": [2]}), "in/2.parquet")
    assert propose(cli)[1] == {}


@pytest.mark.parametrize(
    ("columns", "outcomes"),
    [
        ({"x": ["6/2/2026", "1/1/2026"]}, ["x DATE", "x DATE"]),
        ({"x": ["21/05/26"]}, ["x DATE", "x DATE"]),
        ({"x": ["5/21/85"]}, ["x DATE"]),
        ({"born": ["5/21/45"]}, ["born DATE"]),
        (
            {"price": ["12,50"], "lat": ["52.520"]},
            [f"price {MONEY}, lat BIGINT", "price STRING, lat DECIMAL(18,3)", f"price {MONEY}, lat STRING"],
        ),
        ({"x": ["12.345.678"], "kg": ["1.500"]}, ["x BIGINT, kg BIGINT", "x STRING, kg DECIMAL(18,3)"]),
        ({"x": ["1,200", "950"]}, ["x BIGINT", "x DECIMAL(18,3)"]),
        ({"x": ["1.200", "950"]}, ["x DECIMAL(18,3)", "x BIGINT"]),
        ({"x": ["4,5", "6"]}, [f"x {MONEY}"]),
        ({"x": ["21/5/2026"], "y": ["5/21/2026"]}, ["x DATE, y STRING", "x STRING, y DATE"]),
    ],
)
def test_a_doubtful_format_is_left_to_the_user(cli, columns, outcomes):
    write(**columns)
    answer = cli("init t ./in --key-columns id --yes --dry-run")
    # Dates can stay text, which loses nothing.
    assert answer.code == (0 if "DATE" in outcomes[0] else 2)
    assert not re.search("(_format|_comma|_separator) = ", answer.out)
    assert [propose(cli, option)[0] for option in list_advice(answer.err)] == outcomes


def test_a_period_that_may_group_thousands_stops_init(cli):
    Path("in/1.csv").write_text("id;amount\n1;1.250\n")
    stop = cli("init t ./in --yes")
    assert stop.code == 2
    assert [propose(cli, option)[0] for option in list_advice(stop.err)] == ["amount DECIMAL(18,3)", "amount BIGINT"]


def test_a_format_needs_acceptance_and_a_wrong_one_is_corrected(cli):
    write(updated_at=["6/2/2026", "5/21/2026"])
    assert "suggests --key-columns id --order-by updated_at --date-format M/d/yyyy." in cli("init t ./in").err
    assert list_advice(cli("init t ./in --dry-run --date-format d/M/yyyy").err) == ["--date-format M/d/yyyy"]


def test_an_ambiguous_ordering_column_is_asked_about(cli, monkeypatch):
    write(updated_at=["6/2/2026", "5/3/2026"])
    stop = cli("init t ./in --yes --dry-run")
    assert stop.code == 2
    assert [propose(cli, option)[0] for option in list_advice(stop.err)] == ["updated_at DATE"] * 2
    assert propose(cli, "--order-by none")[0] == "updated_at STRING"

    monkeypatch.setattr(CommandContext, "will_prompt", True)
    answer = cli("init t ./in --dry-run", "\n2\n\n\n\n")
    assert 'date_format = "M/d/yyyy"' in answer.out
    assert 'order_by = "updated_at"' in answer.out


@pytest.mark.parametrize(
    ("texts", "message"),
    [
        (["5/21/2026", "21/5/2026"], "would be compared as text"),
        (["Thu, 21 May 2026 10:00:00"], "would be compared as text"),
        (["2026-05-21", "2026-05-22", "soon"], "has the text 'soon'"),
        (["2026-05-21 10:05 AM EST", "2026-05-21 01:05 PM EST"], "would be compared as text"),
        (["2026-05-21 9:05 EST"], "would be compared as text"),
        (["1", "2", "10", "draft", "beta"], "9 would win over 10"),
        (["21.05.2026", "22.05.2026", "00.00.0000"], "--null 00.00.0000"),
        (["5/21/2026", "NULL"], "--null NULL"),
        (["46163.5", "46175.25"], "--order-by updated_at"),
        (["46163", "46175"], "format the cells as dates"),
    ],
)
def test_an_ordering_column_is_never_left_out_silently(cli, texts, message):
    write(updated_at=texts)
    assert message in cli("init t ./in --key-columns id --yes --dry-run").err


@pytest.mark.parametrize("text", ["about 12", "12 kg", "inf", "M"])
def test_advice_does_not_discard_a_value(cli, text):
    write(x=["1", "2", text])
    messages = propose(cli)[2]
    assert repr(text) in messages
    assert not re.search("--null|--where", messages)


@pytest.mark.long
def test_a_file_that_is_corrected_as_advised_gets_its_types(spark, cli):
    write(amount=["\uff11\uff12", "1.50", "2"], updated_at=["46175", "46163", "46164"])
    warnings = cli("init t ./in --yes --key-columns id").err
    assert "format the cells as dates, save the file again, and repeat the command with --replace" in warnings
    assert "have it corrected, and repeat the command with --replace" in warnings
    assert cli("run --all").code == 0
    assert read_published(spark) == [(1, "\uff11\uff12", 46175)]

    write(amount=["12", "1.50", "2"], updated_at=["6/2/2026", "5/21/2026", "5/22/2026"])
    replaced = cli("init t ./in --yes --replace")
    assert replaced.code == 0, replaced.err
    assert cli("run --all").code == 0
    assert read_published(spark) == [(1, 12, datetime.date(2026, 6, 2))]


def test_a_row_of_units_is_named_as_the_cause(cli):
    Path("in/1.csv").write_text("id,weight\n,kg\n1,5\n2,6\n")
    assert "id is empty in 1 row" in cli("init t ./in --yes").err


@pytest.mark.long
def test_quoted_numbers_in_json_get_advice(spark, cli):
    Path("in/1.json").write_text('{"id": 1, "zip": "10115", "price": "19.90", "qty": 2.0}')
    (advice,) = re.findall("--types '.*'", propose(cli)[2])
    assert propose(cli, advice)[0] == f"zip STRING, price {MONEY}, qty BIGINT"


def test_an_existing_section_keeps_its_formats(cli):
    write(day=["5/21/2026"], price=["1.50"])
    section = cli("init t ./in --dry-run").out.partition("\n")[2]
    Path("lakelog.toml").write_text(section)
    write(day=["5/2/2026"], price=["(1.50)"])
    assert "has [topics.t] already" in cli("init t ./in --dry-run").out
    Path("lakelog.toml").unlink()
    assert propose(cli)[1] == SIGNS


@pytest.mark.parametrize("key", ["BIGINT", "STRING", MONEY])
def test_the_command_that_made_a_section_in_an_earlier_release_can_be_repeated(cli, key):
    write(updated_at=["6/2/2026", "5/21/2026"])
    Path("lakelog.toml").write_text(
        f'root = "./lake"\n[topics.t]\nkey = "id {key}"\nvalue = "updated_at STRING"\n'
        'sources = [{directory = "./in"}]\n'
    )
    answer = cli("init t ./in --yes --dry-run")
    assert "has [topics.t] already" in answer.out
    assert "--replace and --order-by updated_at" in answer.err


@pytest.mark.long
def test_a_command_that_makes_every_choice_is_not_stopped_by_a_format(spark, cli):
    write(day=["5/21/2026"])
    answer = cli("init t ./in --key-columns id")
    assert 'value = "day STRING"' in answer.out
    config = Path("lakelog.toml")
    config.write_text(config.read_text().replace("sources =", "# From the shop\nsources ="))
    (advice,) = list_advice(answer.err)
    assert cli(f"init t ./in --key-columns id --replace --yes {advice}").code == 0
    assert cli("run --all").code == 0
    assert read_published(spark) == [(1, datetime.date(2026, 5, 21))]
    assert "# From the shop\nsources =" in config.read_text()


@pytest.mark.parametrize("name", ["1.csv", "1.csv.gz", "1.json", "1.parquet"])
def test_a_key_that_is_unique_only_in_the_sample_is_reported(cli, monkeypatch, name):
    def check(keys):
        rows = [{"Order ID": key, "note": "a\nb"} for key in keys]
        text = "Order export\n\nOrder ID;note\n" + "".join(f'{key};"a\nb"\n' for key in keys)
        if name.endswith("json"):
            text = "\n".join(map(json.dumps, rows))
        Path("in", name).write_bytes(gzip.compress(text.encode()) if name.endswith("gz") else text.encode())
        if name.endswith("parquet"):
            pyarrow.parquet.write_table(pyarrow.Table.from_pylist(rows), f"in/{name}")
        return propose(cli, key="order_id")[2]

    monkeypatch.setattr(sampling, "SAMPLE_ROWS", 10)
    assert f"first 10 rows of {name}, but is repeated in 2 later rows" in check([*range(30), 3, 25])
    assert "If the last row of a key wins, add --key-columns order_id" in cli("init t ./in --dry-run").err
    assert "unique" not in check(range(30))
    monkeypatch.setattr(repeated_keys, "MAX_BYTES", 10)
    assert "not all later rows were checked" in check(range(30))


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::UserWarning")
def test_the_newer_row_is_published_and_a_repeated_call_remembers_the_formats(spark, tmp_path):
    lake = Lake(spark, str(tmp_path / "lake"))
    write(";", amount=["(1.219,90)", "5,00"], updated_at=["6/2/2026", "5/3/2026"])
    with pytest.raises(InvalidRequest, match="date_format='d/M/yyyy' .* or date_format='M/d/yyyy'"):
        lake.init("t", "in", yes=True)
    write(";", amount=["(1.219,90)", "5,00"], updated_at=["6/2/2026", "5/21/2026"])
    lake.run(lake.init("t", "in", yes=True))
    first = (1, Decimal("-1219.90"), datetime.date(2026, 6, 2))
    assert read_published(spark) == [first]

    Path("in/1.csv").unlink()
    Path("in/2.csv").write_text("id;amount;updated_at\n2;1.200;7/1/2026\n")
    lake.run(lake.init("t", "in", yes=True))
    assert read_published(spark) == [first, (2, 1200, datetime.date(2026, 7, 1))]


@pytest.mark.long
def test_a_value_outside_the_sample_widens_the_type_or_stops_the_load(spark, cli, monkeypatch):
    monkeypatch.setattr(sampling, "SAMPLE_ROWS", 1)
    start = "id;qty;price;day\n1;5;1,50;5/21/2026\n"
    Path("in/1.csv").write_text(f"{start}2;many;1;5/21/2026\n")
    assert cli("init t ./in --yes").code == 0
    assert "line 3: qty should be bigint but is many" in cli("run --all").err
    Path("in/1.csv").write_text(f"{start}2;0,5;1,125;5/22/2026 10:30\n")
    assert cli("run --all").code == 0
    assert read_published(spark)[1] == (2, Decimal("0.5"), Decimal("1.125"), datetime.datetime(2026, 5, 22, 10, 30))


@pytest.mark.long
@pytest.mark.parametrize("name", ["1.csv", "1.json"])
def test_conditions_are_checked_against_the_start_of_a_large_file(spark, cli, monkeypatch, name):
    monkeypatch.setattr(sampling, "SAMPLE_ROWS", 2)
    monkeypatch.setattr("lakelog.ingest.files.csv_files.SPLIT_BYTES", 1)
    monkeypatch.setattr("lakelog.ingest.files.csv_files._split_files", lambda *_: pytest.fail("The file was read"))
    Path("in", name).write_text("id,status\n" + "1,a\n" * 9 if name == "1.csv" else '{"id": 1, "status": "a"}\n' * 9)
    assert propose(cli, "--where 'length(status) > 0 AND id BETWEEN 1 AND 5'")[0] == "status STRING"
    assert "Invalid where" in cli("init t ./in --yes --where 'lenght(status) > 0'").err


@pytest.mark.long
def test_formats_follow_select_and_declared_types(spark, cli):
    write(day=["21/5/2026"], other=["5/21/2026"], price=["$1.50"])
    assert propose(cli, "--select 'id, other AS due'")[:2] == ("due DATE", {"date_format": "M/d/yyyy"})
    assert propose(cli, "--types 'other STRING, price DOUBLE'")[:2] == (
        "day DATE, other STRING, price DOUBLE",
        {"date_format": "d/M/yyyy", "currency_symbol": "$"},
    )
