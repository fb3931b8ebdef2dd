"""A value is converted exactly, or else it is rejected. Nothing depends on the session's time zone."""

import datetime
import itertools
import math
import random
from decimal import Decimal
from fractions import Fraction
from zoneinfo import ZoneInfo

import numpy
import pytest
from pyspark.sql import functions as F
from pyspark.sql.types import DataType

from lakelog.ingest.values import scalars
from lakelog.ingest.values.conversion import convert_column, convert_timestamp, is_cast_by_merge
from lakelog.storage.session_conf import override_conf
from tests.properties.rules.frames import assert_same_by_key, collect, to_frame

UTC = datetime.UTC
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND = datetime.timedelta(microseconds=1)
REJECTED = "rejected"
BITS = {"tinyint": 8, "smallint": 16, "int": 32, "bigint": 64}
DECIMALS = {"decimal(6,2)": (6, 2), "decimal(7,4)": (7, 4), "decimal(24,4)": (24, 4), "decimal(30,2)": (30, 2)}
# The first magnitude at which a floating-point number may be a rounded integer.
INEXACT = {"float": 2**24, "double": 2**53}
NUMBER_TYPES = [*BITS, *DECIMALS, *INEXACT]
EDGES = [
    *(Decimal(2**power + step) for power in (7, 15, 24, 31, 53, 63) for step in (-1, 0, 1)),
    *map(Decimal, "0 1 0.1 0.5 1.25 1.005 19.9 0.0001 999.9999 1000 9999.99 9999.995 10000 123456.7".split()),
]
TIME_TYPES = ("date", "timestamp", "timestamp_ntz")
ZONES = {
    "": None,
    "Z": UTC,
    " UTC": UTC,
    "+05:45": datetime.timezone(datetime.timedelta(hours=5, minutes=45)),
    "-0330": datetime.timezone(-datetime.timedelta(hours=3, minutes=30)),
    "-08": datetime.timezone(-datetime.timedelta(hours=8)),
    " Europe/Berlin": ZoneInfo("Europe/Berlin"),
}
DAY_SPELLINGS = ("%Y-%m-%d", "%Y-%m-%d", "%Y/%m/%d", "%Y%m%d", "%d.%m.%Y", "%d %b %Y", "%B %d, %Y")


def convert(spark, source, values, targets):
    """Map each value's position and each target type to the result, or to `REJECTED`."""
    frame = to_frame(spark, f"item {source}", [(value,) for value in values])
    selected = []
    for target in targets:
        types = frame.schema["item"].dataType, DataType.fromDDL(target)
        value, problem = convert_column(F.col("item"), *types, "item", text=False)
        selected += [value, F.lit(False) if problem is None else problem.isNotNull()]
    with override_conf(spark, {"spark.sql.session.timeZone": "America/St_Johns"}):
        rows = collect(frame.select(*[column.alias(f"c{index}") for index, column in enumerate(selected)]))
    return {
        (position, target): REJECTED if row[2 * index + 1] else row[2 * index]
        for position, row in enumerate(rows)
        for index, target in enumerate(targets)
    }


def assert_converts(spark, source, values, targets, expect):
    cases = dict(
        zip(itertools.product(range(len(values)), targets), itertools.product(values, targets), strict=True),
    )
    expected = {case: None if value is None else expect(value, target) for case, (value, target) in cases.items()}
    assert_same_by_key(convert(spark, source, values, targets), expected, cases)


def to_float(number, type_name):
    return float(numpy.float32(number) if type_name == "float" else number)


def to_digits(number, type_name):
    """Return the decimal number that a value is printed as."""
    return Fraction(str(numpy.float32(number) if type_name == "float" else number))


def fit(number, target):
    """Return an exact number as an integer or a decimal, or `REJECTED`."""
    if target in BITS:
        limit = 2 ** (BITS[target] - 1)
        return int(number) if number.denominator == 1 and -limit <= number < limit else REJECTED
    precision, scale = DECIMALS[target]
    units = number * 10**scale
    return Decimal(f"{units}e-{scale}") if units.denominator == 1 and abs(units) < 10**precision else REJECTED


def expect_number(value, source, target):
    if source == target or (source, target) == ("float", "double"):
        return value
    if not math.isfinite(value):
        return value if target in INEXACT else REJECTED
    digits = to_digits(value, source)
    if target not in INEXACT:
        return REJECTED if abs(value) >= INEXACT.get(source, math.inf) else fit(digits, target)
    rounded = to_float(value, target)
    is_exact = source not in DECIMALS and rounded == value
    looks_the_same = to_digits(rounded, target) == digits and abs(rounded) < INEXACT[target]
    return rounded if is_exact or looks_the_same else REJECTED


@pytest.mark.parametrize("source", ["smallint", "int", "bigint", "decimal(6,2)", "decimal(24,4)", "float", "double"])
def test_a_number_keeps_its_digits_in_another_type(spark, source):
    numbers = [*EDGES, *(-number for number in EDGES[1:] if number)]
    if source in INEXACT:
        values = [*(to_float(number, source) for number in numbers), math.inf]
    else:
        values = [value for number in numbers if (value := fit(Fraction(number), source)) != REJECTED]
    assert_converts(spark, source, [*values, None], NUMBER_TYPES, lambda value, to: expect_number(value, source, to))


def draw_number_texts():
    """Spell the edges in several ways. Some integers are left out, because 1.000 may mean a thousand."""
    spellings = ("{:f}", " {:+f} ", "{:.5f}", "{:e}")
    texts = [spelling.format(sign * number) for number in EDGES for sign in (1, -1) for spelling in spellings]
    return [text for text in texts if "e+1" not in text]


def test_text_is_a_number_only_without_rounding(spark):
    targets = [*BITS, *DECIMALS]
    assert_converts(spark, "string", draw_number_texts(), targets, lambda text, to: fit(Fraction(text.strip()), to))


def test_text_is_a_number_only_without_rounding_in_python():
    for text, target in itertools.product(draw_number_texts(), [*BITS, *DECIMALS]):
        parsed = scalars.parse_text(text, target)
        assert (REJECTED if parsed is None else parsed) == fit(Fraction(text.strip()), target), (text, target)


def draw_time_texts():
    """Map spellings of times to what each of the `TIME_TYPES` makes of them."""
    draw = random.Random(1)
    texts = {}
    for _ in range(400):
        time = datetime.datetime(draw.randrange(1960, 2037), draw.randrange(1, 13), draw.randrange(1, 29))
        text = time.strftime(draw.choice(DAY_SPELLINGS))
        zone = ""
        has_nanoseconds = False
        if draw.random() < 0.8:
            fraction = draw.choice(["", "", ".5", ".050", ".000001", ".123456000", ".1234567"])
            has_nanoseconds = fraction == ".1234567"
            clock = datetime.timedelta(seconds=draw.choice([0, 1, 43_200, 86_399, draw.randrange(4 * 3600, 86_400)]))
            time += clock + int(fraction[1:7].ljust(6, "0")) * MICROSECOND
            zone = draw.choice(["", "", *ZONES])
            text += f"{draw.choice(' T')}{time:%H:%M:%S}{fraction}{zone}"
        readings = {
            "date": time.date() if time.time() == datetime.time() and zone in ("", "Z") else REJECTED,
            "timestamp": time.replace(tzinfo=ZONES[zone] or UTC).astimezone(UTC),
            "timestamp_ntz": REJECTED if zone else time,
        }
        texts[text] = dict.fromkeys(TIME_TYPES, REJECTED) if has_nanoseconds else readings
    return texts


def test_text_is_a_time_in_utc_unless_it_has_a_zone(spark):
    texts = draw_time_texts()
    assert_converts(spark, "string", list(texts), TIME_TYPES, lambda text, target: texts[text][target])


def test_text_is_a_time_in_utc_unless_it_has_a_zone_in_python():
    for text, readings in draw_time_texts().items():
        days, micros, local_micros = (scalars.parse_text(text, target) for target in TIME_TYPES)
        parsed = [
            REJECTED if days is None else EPOCH.date() + datetime.timedelta(days),
            REJECTED if micros is None else EPOCH + micros * MICROSECOND,
            REJECTED if local_micros is None else EPOCH.replace(tzinfo=None) + local_micros * MICROSECOND,
        ]
        assert parsed == list(readings.values()), text


def test_a_date_or_a_local_time_counts_as_utc(spark):
    def expect(value, target):
        time = value if isinstance(value, datetime.datetime) else datetime.datetime.combine(value, datetime.time())
        if target == "date":
            return time.date() if time.time() == datetime.time() else REJECTED
        return time.replace(tzinfo=UTC if target == "timestamp" else None)

    readings = draw_time_texts().values()
    for source in ("date", "timestamp_ntz"):
        values = [reading[source] for reading in readings if reading[source] != REJECTED]
        assert_converts(spark, source, [*values, None], TIME_TYPES, expect)


def test_a_records_timestamp_is_a_time_or_milliseconds(spark):
    times = [EPOCH + ms * 1000 * MICROSECOND for ms in (0, 1, 1_700_000_000, 1_700_000_000_123)]
    rows = [
        (time, time.replace(tzinfo=None), ms, str(ms), f"{time:%Y-%m-%d %H:%M:%S.%f}")
        for time in times
        for ms in [(time - EPOCH) // (1000 * MICROSECOND)]
    ]
    frame = to_frame(spark, "time TIMESTAMP, local TIMESTAMP_NTZ, ms BIGINT, digits STRING, text STRING", rows)
    stamps = [convert_timestamp(F.col(field.name), field.dataType, "at", text=True) for field in frame.schema]
    selected = [F.when(problem.isNull(), stamp).alias(f"c{index}") for index, (stamp, problem) in enumerate(stamps)]
    with override_conf(spark, {"spark.sql.session.timeZone": "America/St_Johns"}):
        assert collect(frame.select(*selected)) == [(time,) * len(stamps) for time in times]


def test_nested_values_are_converted_by_name_and_one_bad_part_rejects_them(spark):
    source = "struct<b:bigint,a:bigint,items:array<bigint>,counts:map<string,bigint>>"
    target = "struct<a:tinyint,b:int,new:string,counts:map<int,tinyint>,items:array<tinyint>>"
    counts = [None, [], [("1", 1), ("2", None)], [("1", 1), ("01", 2)], [("x", 1)], [("1", 1), ("2", 128)]]
    parts = itertools.product([None, 128, 2**31], [None, 1, 128], [None, [], [None, 1], [1, 128]], counts)
    values = [dict(zip(("b", "a", "items", "counts"), fields, strict=True)) for fields in parts]

    def expect(value, _):
        if value["b"] == 2**31 or 128 in [value["a"], *(value["items"] or ())] or value["counts"] in counts[3:]:
            return REJECTED
        pairs = value["counts"] and [(int(name), count) for name, count in value["counts"]]
        return value | {"new": None, "counts": pairs}

    assert_converts(spark, source, [*values, None], [target], expect)


def test_a_merge_rounds_values_but_never_a_key():
    names = ["string", "int", "double", "decimal(6,2)", "boolean", "binary", *TIME_TYPES]
    numbers = {"int", "double", "decimal(6,2)"}
    to_text = {(name, "string") for name in names if name != "binary"}
    to_times = set(itertools.product(["string", *TIME_TYPES], ["timestamp", "timestamp_ntz"]))
    rounding = {
        *itertools.product(["string", *TIME_TYPES], ["date"]),
        *itertools.product(["string", *numbers], numbers),
        ("string", "boolean"),
    }
    for pair in itertools.permutations(names, 2):
        assert is_cast_by_merge(*pair, is_key=True) == (pair in to_text | to_times), pair
        assert is_cast_by_merge(*pair, is_key=False) == (pair in to_text | to_times | rounding), pair
