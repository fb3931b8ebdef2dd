"""The key ranges of a batch must include all of its keys, and little else."""

import random

import pytest
from pyspark.sql.types import BinaryType, DateType, LongType, StringType, TimestampType

from lakelog.latest.key_ranges import MAX_RANGES, KeyField, find_ranges, is_scattered, list_key_fields

# SQL values of each type, including those that make no safe literal.
VALUES = {
    "STRING": ["''", "'a'", r"'a\'b'", r"'a&\\'", "'#$' || '{x}'", "'é'", "'a}~'", "X'61ff'", "repeat('z', 40)"],
    "BINARY": ["X''", "X'00'", "unhex(repeat('ff', 40))", "unhex('01' || repeat('ff', 40))"],
    "TINYINT": ["-128", "127"],
    "INT": ["-2147483648", "7"],
    "BIGINT": ["-9223372036854775808", "9223372036854775807"],
    "DECIMAL(38,20)": ["'-1e-20'", "'999999999999999999.99999999999999999999'"],
    "DATE": ["'0001-01-01'", "'2024-02-29'", "'+10000-01-01'"],
    "TIMESTAMP": ["'1500-01-01'", "'2024-10-27 01:30:00.000001Z'", "'9999-12-31 23:59:59.999999Z'"],
}


def test_ranges_split_only_at_wide_gaps():
    assert find_ranges([None]) == []
    assert find_ranges([5, 5, None]) == [(5, 5)]
    assert find_ranges([*range(100), *range(5000, 5100)]) == [(0, 99), (5000, 5099)]
    assert find_ranges([1, 1000], 1) == [(1, 1000)]
    keys = [b"k%08d" % number for number in range(0, 2_000_000, 199)]
    assert find_ranges(keys) == [(keys[0], keys[-1])]
    assert find_ranges(map(bytearray, keys[:50] + keys[-50:])) == [(keys[0], keys[49]), (keys[-50], keys[-1])]


def test_ranges_cover_every_value():
    chance = random.Random(1)
    for _ in range(300):
        values = [chance.randbytes(chance.randrange(7)) for _ in range(chance.randrange(1, 30))]
        ranges = find_ranges(values)
        assert len(ranges) <= MAX_RANGES
        assert all(any(low <= value <= high for low, high in ranges) for value in values)


@pytest.mark.parametrize(
    ("data_type", "low", "high", "expected"),
    [
        (LongType(), -1, 2, "key >= -1L AND key <= 2L"),
        (LongType(), 670, 3_002_999, "key >= 0L AND key <= 3014655L"),
        (LongType(), 12, 3_003_999, "key >= 0L AND key <= 3014655L"),
        (LongType(), -1001, -35, "key >= -1024L AND key <= -33L"),
        (LongType(), 5 - 2**63, 2**63 - 5, f"key >= {-(2**63)}L AND key <= {2**63 - 1}L"),
        (StringType(), b"a", b"b", "key >= 'a' AND key <= 'b'"),
        (StringType(), b"a'--", b"b&${x}", "key >= 'a' AND key <= 'b('"),
        (StringType(), b"a" * 32, b"a" * 32, f"key >= '{'a' * 32}' AND key <= '{'a' * 31}b'"),
        (StringType(), "aé".encode(), "bé".encode(), "key >= 'a' AND key <= 'c'"),
        (StringType(), "é1".encode(), "é2".encode(), "key >= '' AND TRUE"),
        (BinaryType(), b"\0", b"\1" + b"\xff" * 31, "key >= X'00' AND key <= X'02'"),
        (DateType(), -1, 19_000, "TRUE AND key <= DATE '2022-01-08'"),
        (TimestampType(), 10**15 + 1, 2**62, "key >= TIMESTAMP_LTZ '2001-09-09T01:46:40.000001+00:00' AND TRUE"),
    ],
)
def test_bounds_round_outward(data_type, low, high, expected):
    assert KeyField("key", data_type).build_filter([(low, high)]) == f"(({expected}) OR key IS NULL)"


def test_spark_finds_each_value_within_its_own_range(spark):
    values = [f"CAST({value} AS {name})" for name, values in VALUES.items() for value in values]
    row = spark.sql(f"SELECT struct({', '.join(values)}, 1.5D, true) AS key")
    fields = list_key_fields(row.schema["key"].dataType)
    encoded = row.selectExpr(*[field.encoded for field in fields]).first()
    filters = [field.build_filter(find_ranges([value])) for field, value in zip(fields, encoded, strict=True)]
    assert dict(zip(values, row.selectExpr(*filters).first(), strict=True)) == dict.fromkeys(values, True)


def test_only_text_that_starts_with_very_different_characters_is_scattered():
    assert is_scattered([(b"00a3", b"ffe1")]) and is_scattered([(b"", b"a")])
    assert not any(map(is_scattered, ([], [(1, 10**9)], [(b"order-1", b"order-9")], [(b"0999", b"1000")])))


def test_a_scan_compares_no_key_with_a_range_that_covers_nearly_all():
    field = KeyField("key", StringType())
    assert field.build_filter([(b"00a3", b"ffe1")]) == "TRUE"
    apart = field.build_filter([(b"00", b"01"), (b"fe", b"ff")], with_null=False)
    assert apart == "((key >= '00' AND key <= '01') OR (key >= 'fe' AND key <= 'ff'))"
