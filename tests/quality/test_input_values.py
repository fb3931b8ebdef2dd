"""A suite that was written for a file accepts that file, whatever the topic stores of it."""

import json

import pyarrow
import pytest
from pyarrow import parquet

from lakelog import GateFailed, InvalidConfig
from lakelog.quality.parameters import pin_clock
from lakelog.quality.suites import parse_suite
from tests.quality.folders import rows, stock, write


def expect(name, kind, column, **kwargs):
    return stock(f"expect_column_{kind}", column=column, **kwargs) | {"meta": {"name": name}}


def parameter(expression):
    return {"$PARAMETER": expression}


OP = expect("op", "values_to_be_in_set", "op", value_set=["I", "U", "D"])
WEIGHT = expect("weight", "values_to_be_between", "Net Weight", min_value=0)
REGEX = expect("regex", "values_to_match_regex", "at", regex=r"T\d\d:\d\d:\d\dZ$")
FORMAT = expect("format", "values_to_match_strftime_format", "at", strftime_format="%Y-%m-%dT%H:%M:%SZ")
# The tests' clock shows 22:13:20 on that day.
GOOD = {"id": 1, "qty": 5, "at": "2023-11-14T22:00:00Z", "op": "I", "Net Weight": 1.5}
DELETE = dict.fromkeys(GOOD) | {"id": 1, "op": "D"}


@pytest.fixture
def create(lake, tmp_path):
    def create_topic(*rules, on_failure="refuse"):
        config = {
            "quality.suites": write(tmp_path / "suites", "orders", append=list(rules)),
            "quality.deletes": "exempt",
            "quality.on.failure": on_failure,
            "unknown.columns": "ignore",
        }
        return lake.create_topic("orders", key="id BIGINT", value="qty INT, at TIMESTAMP", settings=config)

    return create_topic


def save(path, *records):
    if path.suffix == ".parquet":
        parquet.write_table(pyarrow.Table.from_pylist(list(records)), path)
    elif path.suffix == ".json":
        path.write_text("".join(json.dumps(record) + "\n" for record in records))
    else:
        lines = [records[0], *(["" if value is None else str(value) for value in row.values()] for row in records)]
        path.write_text("".join(",".join(line) + "\n" for line in lines))
    return str(path)


def list_failed(verdict):
    assert verdict.of("broken") == []
    return sorted(finding.rule for finding in verdict.of("failed"))


@pytest.mark.long
@pytest.mark.parametrize("form", ["csv", "json", "parquet"])
@pytest.mark.required
def test_rules_read_the_file(create, tmp_path, form):
    present = expect("present", "values_to_not_be_null", "Net Weight")
    maximum = expect("max", "max_to_be_between", "at", max_value=parameter("now"))
    orders = create(OP, WEIGHT, REGEX, FORMAT, present, maximum, rows("past", "op = 'U' OR at <= now()"))

    def append(*records):
        return orders.append(save(tmp_path / f"orders.{form}", *records), delete_when="op = 'D'")

    assert append(GOOD, GOOD | {"id": 2}).records == 2
    with pytest.raises(GateFailed) as error:
        append(GOOD | {"op": "X", "Net Weight": -0.5, "at": "2023-11-14 22:30:00Z"}, GOOD | {"Net Weight": None})
    assert error.value.details["rules"] == ["op", "weight", "regex", "present", "past"]
    assert append(DELETE).records == 1
    assert [row.id for row in orders.latest(fresh=True).collect()] == [2]


@pytest.mark.long
def test_requeue_and_delete_need_no_input_columns(create, tmp_path, caplog):
    orders = create(OP, REGEX, rows("positive", "qty > 0"), on_failure="quarantine")
    path = save(tmp_path / "orders.csv", GOOD, GOOD | {"id": 2, "qty": -7}, GOOD | {"id": 3, "op": "X"})
    assert orders.append(path).quarantined == 2
    assert orders.requeue(rule="positive", fix={"qty": "abs(qty)"}).records == 1
    assert "rule op was not checked" in caplog.text and "rule regex was not checked" in caplog.text
    assert orders.append([{"id": 1, "_tombstone": True}]).records == 1
    with pytest.raises(GateFailed, match="`op`.* could not be evaluated"):
        orders.append([{"id": 4, "qty": 1}])
    assert [(row.id, row.qty) for row in orders.latest(fresh=True).collect()] == [(2, 7)]


@pytest.mark.long
def test_input_reaches_the_rules_on_every_path(create, tmp_path):
    orders = create(OP, REGEX)
    bad = GOOD | {"op": "X", "at": "2023-11-14 22:00:00", "qty": 6}
    path = tmp_path / "orders.csv"
    writers = [
        lambda row: orders.append(save(path, row), partial=True),
        lambda row: orders.append([row]),
        lambda row: orders.append([{"data": row, "op": row["op"]}], select="data.*", where="op != 'skip'"),
        lambda row: orders.append(save(path, row | {"at": "", "Seen": row["at"]}), select="id, qty, Seen AS at"),
        lambda row: orders.sync(save(path, row)),
    ]
    for writer in writers:
        with pytest.raises(GateFailed) as error:
            writer(bad)
        assert (error.value.name, error.value.details["rules"]) == ("GATE_FAILED", ["op", "regex"])
        writer(GOOD)
    full_load = save(tmp_path / "LOAD00000001.parquet", {"id": 2, "qty": 1, "at": GOOD["at"]})
    assert orders.append(full_load, preset="dms").records == 1


@pytest.mark.long
def test_now_at_every_stage(lake, tmp_path, clock):
    bounds = {"min_value": parameter("now() - timedelta(hours=1)"), "max_value": parameter("now")}
    rules = [
        *(expect(f"max_{column}", "max_to_be_between", column, **bounds) for column in ("at", "local", "day")),
        expect("row", "values_to_be_between", "at", **bounds),
        rows("sql", "day = current_date AND at > NOW() - INTERVAL 1 HOUR"),
        expect("fixed", "min_to_be_between", "at", min_value="2023-11-14T23:00:00+01:00", max_value="2023-11-15"),
        FORMAT,
    ]
    config = {
        "quality.suites": write(tmp_path, "t", append=rules, merge=rules, table=rules),
        "quality.deletes": "exempt",
    }
    topic = lake.create_topic("t", key="id INT", value="at TIMESTAMP, local TIMESTAMP_NTZ, day DATE", settings=config)
    topic.append([{"id": 1, "at": GOOD["at"], "local": "2023-11-14T22:00:00", "day": "2023-11-14"}])
    assert topic.merge().inserted == 1
    clock.tick(3_600_000)
    assert list_failed(topic.check()) == ["max_at", "max_local", "row", "sql"]
    topic.append([{"id": 1, "_tombstone": True}])
    assert topic.merge().deleted == 1
    assert list_failed(topic.check()) == ["fixed", "max_at", "max_day", "max_local"]


def test_clock_is_pinned_only_where_sql_reads_it():
    unchanged = "'now()' = `current_date` AND a.now() = now AND unix_timestamp(at) = localtimestamp -- now()"
    assert pin_clock(unchanged, ["LocalTimestamp"]) == unchanged
    assert pin_clock("NOW ( ) > current_date OR unix_timestamp() > 0", []) == (
        "_now > date(_now) OR unix_seconds(_now) > 0"
    )


def test_parameter_expressions():
    def parse(expression):
        rule = expect("rule", "values_to_be_between", "a", max_value=parameter(expression))
        document = {"name": "s", "expectations": [rule], "suite_parameters": {"most": 4}}
        return parse_suite("t", "append", [("append.json", json.dumps(document))]).checks[0].condition

    assert parse("most * 2") == "`a` IS NULL OR (`a` <= 8)"
    assert "unix_micros(_now) + -4000000)" in parse("now() - timedelta(seconds=most)")
    with pytest.raises(InvalidConfig, match="'records' cannot be used in a row rule"):
        parse("records")
    with pytest.raises(InvalidConfig, match="'least [*] 2' has no value"):
        parse("least * 2")


@pytest.mark.long
@pytest.mark.required
def test_quoted_empty_fields_are_missing_and_text_is_out_of_range(create, tmp_path):
    orders = create(REGEX, WEIGHT, rows("light", "tare IS NULL OR tare < 2"), on_failure="quarantine")
    good = GOOD | {"tare": 1.5}
    empty = good | {"id": 2} | dict.fromkeys(["at", "Net Weight", "tare"], '""')
    orders.append(save(tmp_path / "orders.csv", good, empty, good | {"id": 3, "Net Weight": "heavy"}))
    assert [(row.key.id, row.rules) for row in orders.quarantined().collect()] == [(3, ["weight"])]
    assert sorted(row.id for row in orders.latest(fresh=True).collect()) == [1, 2]


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "options", "condition"),
    [
        ("LOAD00000001.parquet", {"preset": "dms"}, "Op = 'I' AND qty > 0"),
        ("orders.json", {"delete_when": "op IS NOT NULL OR gone = true"}, "op IS NOT NULL OR gone OR (qty > 0) = true"),
    ],
)
def test_a_sql_rule_reads_a_delete_flag_that_the_file_lacks(create, tmp_path, name, options, condition):
    orders = create(rows("positive", condition), on_failure="quarantine")
    result = orders.append(save(tmp_path / name, {"id": 1, "qty": 1}, {"id": 2, "qty": -1}), **options)
    assert (result.records, result.quarantined) == (1, 1)
