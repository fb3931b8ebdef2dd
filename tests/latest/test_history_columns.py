"""The history's ids, the names of its columns, its open end, and the columns that it tracks."""

import datetime
import hashlib
import warnings
from decimal import Decimal

import pyarrow
import pytest

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.errors import InvalidConfig
from lakelog.latest import period_ids
from lakelog.model import config, delta_types
from lakelog.model.column_settings import rename_listed_columns
from lakelog.model.topic_defaults import choose_for_history
from tests.latest.periods import UTC, read_both

NAMES = "_valid_from=start_at, valid_to=end_at,_IS_CURRENT=active,_period_id=sk"


@pytest.mark.parametrize(
    ("name", "value", "problem"),
    [
        ("history.names", "start=begin", "'start' is not one of _valid_from"),
        ("history.names", "_valid_from", "must give _valid_from a name"),
        ("history.names", "_valid_from=a b", "letters, digits and underscores"),
        ("history.names", "_valid_from=a,valid_from=b", "only once"),
        ("history.names", "_valid_from=a,_valid_to=A", "two columns the name a"),
        ("history.names", "_valid_from=_valid_to", "two columns the name _valid_to"),
        ("history.open.end", "never", "such as 9999-12-31"),
        ("history.open.end", "9999-02-30", "such as 9999-12-31"),
        ("history.open.end", "9999-12-31T23:00:00-05:00", "such as 9999-12-31"),
        ("history.open.end", "1900-01-01", "later than every change"),
        ("history.time", "yes", "true or false"),
    ],
)
def test_a_bad_value_is_rejected(name, value, problem):
    with pytest.raises(InvalidConfig, match=problem):
        config.parse({name: value})


def test_the_flag_leaves_a_named_table_where_it_is():
    assert choose_for_history({"publish.history.table": False})["publish.history.table"] is True
    assert choose_for_history({"publish.history.table": "a.b"}) == {"history.keep": True, "history.time": True}


def test_both_engines_give_each_key_type_the_same_ids(spark):
    time = datetime.datetime(1969, 12, 31, 23, 59, 59, 999999)
    columns = {
        "text": pyarrow.array(["", "?", "é,(", None]),
        "data": pyarrow.array([b"", b"\xff\x00", b"a", None]),
        "small": pyarrow.array([0, -1, 127, None], "int8"),
        "flag": pyarrow.array([True, False, True, None]),
        "ratio": pyarrow.array([-0.0, 0.1, float("-inf"), float("nan")], "float32"),
        "exact": pyarrow.array([1.0, 5e-324, -1.5e300, None]),
        "amount": pyarrow.array(map(Decimal, ("0", "-1e-10", f"{'9' * 28}.5", "1000")), pyarrow.decimal128(38, 10)),
        "whole": pyarrow.array(map(Decimal, ("0", "-1", "1234", "10")), pyarrow.decimal128(5, 0)),
        "day": pyarrow.array([time.date(), datetime.date(9999, 12, 31), datetime.date(1970, 1, 1), None]),
        "at": pyarrow.array([time, time, time, None], pyarrow.timestamp("us", "UTC")),
        "items": pyarrow.array([[], [None], [1, 2], None], pyarrow.list_(pyarrow.int32())),
    }
    keys = pyarrow.StructArray.from_arrays(list(columns.values()), names=list(columns))
    rows = pyarrow.table({"partition": [0, 1, 0, 0], "key": keys, "start": [1, 1, None, 2], "place": [1] * 4})
    frame = spark.createDataFrame(rows)
    key_type = delta_types.from_json(frame.schema["key"].dataType.json())
    long = delta_types.DeltaType("long")
    by_spark = frame.selectExpr(period_ids.build_period_id_sql(key_type, "start", long)).collect()
    assert {row[0] for row in by_spark} == set(
        period_ids.compute_period_ids(rows, key_type, rows["start"], long).to_pylist()
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("type_name", "open_end"),
    [
        ("DATE", datetime.date(9999, 12, 31)),
        ("TIMESTAMP_NTZ", datetime.datetime(9999, 12, 31, 23, 59, 59, 999999)),
        ("BIGINT", datetime.datetime(9999, 12, 31, 23, 59, 59, 999999, UTC)),
    ],
)
def test_settings_shape_the_view(lake, type_name, open_end):
    value = f"plan STRING, changed {type_name}, seq INT"
    topic = lake.create_topic("t", key="id INT", value=value, order_by="changed,seq")
    changed = 7 if type_name == "BIGINT" else "1970-01-02"
    rows = [{"id": 1, "plan": plan, "changed": changed, "seq": seq} for seq, plan in enumerate("aab")]
    writer = Lake(lake.root).topic("t")
    writer.append([row | {"_timestamp": 86_400_000} for row in rows])
    assert list(read_both(topic)[0])[-3:] == ["_valid_from", "_valid_to", "_is_current"]

    for settings, problem in [
        ({"history.open.end": "9999-12-31"}, "Set history.time=true too"),
        ({"history.names": "_valid_from=ID"}, "already has a column ID"),
        ({"history.columns": "-seq"}, r"Set it to \*,-seq"),
        ({"history.columns": "*,-sequence"}, "no value column 'sequence'"),
    ]:
        with pytest.raises(InvalidConfig, match=problem):
            topic.configure(settings)
    shape = {"history.time": True, "history.names": NAMES, "history.open.end": "9999-12-31 23:59:59.999999"}
    topic.configure({**shape, "history.columns": "*,-SEQ"})
    first, second = read_both(topic)
    assert list(first)[-4:] == ["start_at", "end_at", "active", "sk"]
    assert (first["seq"], first["end_at"], second["end_at"]) == (1, second["start_at"], open_end)
    # Users store these ids, so they must never change.
    digests = [hashlib.sha256(f"0 (1) 86400000000 {number}".encode()).digest() for number in (1, 2)]
    ids = [int.from_bytes(digest[:8], "big", signed=True) for digest in digests]
    assert [first["sk"], second["sk"]] == ids

    writer.append(rows)
    assert [row["sk"] for row in read_both(topic)] == ids
    assert rename_listed_columns(get_context(topic).log, {"seq": "n"}) == {"history.columns": "*,-n"}
    if type_name == "DATE":
        topic.configure({"history.columns": "*,-seq,-plan,-changed"})
        assert [row["plan"] for row in read_both(topic)] == ["b"]


@pytest.mark.long
def test_the_time_of_an_export_is_left_untracked(lake, tmp_path):
    (tmp_path / "in").mkdir()
    lines = "".join(f"{key},2023-01-0{key},2023-01-01,2023-03-01T04:00:00Z\n" for key in range(1, 5))
    (tmp_path / "in" / "a.csv").write_text(f"id,load_date,signed_up,exported_at\n{lines}")

    def choose(**options):
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            section = lake.init("t", tmp_path / "in", key_columns="id", order_by="none", dry_run=True, **options)
        return section["topics"]["t"]["settings"].get("history.columns")

    assert choose(sync=True, history=True) == "*,-exported_at"
    assert choose(sync=True, history=True, settings={"history.columns": "*"}) == "*"
    assert choose(sync=True) is None
