"""The time of a dump, as the names of its files give it."""

import pytest

from lakelog.ingest.files.name_dates import read_dump_time


@pytest.mark.parametrize(
    ("paths", "expected"),
    [
        ("/in/customers_2026-06-30.csv.gz", "2026-06-30 00:00:00"),
        ("/in/c_20260630T183005Z.csv", "2026-06-30 18:30:05"),
        ("/in/c 2026-06-30 at 6.30 PM.csv", "2026-06-30 18:30:00"),
        ("/in/c_20260630_0001.csv /in/c_20260630_0002.csv", "2026-06-30 00:00:00"),
        ("s3a://bucket/year=2026/month=06/day=30/part-0.csv", "2026-06-30 00:00:00"),
        ("/in/export-2026-06-30/", "2026-06-30 00:00:00"),
        ("/in/2025_06_22_1750557600000_0.csv", "2025-06-22 02:00:00"),
        ("/in/2025_06_22_1750557600000_0.csv /in/2025_06_22_1750557660000_1.csv", "2025-06-22 02:00:00"),
        ("/in/2025-06-22-1750557600.csv", "2025-06-22 02:00:00"),
        ("/in/2025-06-22/1750557600000123.csv", "2025-06-22 02:00:00"),
        ("/in/1750557600_c_20250622.csv", "2025-06-22 02:00:00"),
        ("/in/2025_06_22_1750543200000_0.csv", "2025-06-21 22:00:00"),
        ("/in/2025_06_22_1700000000000_0.csv", "2025-06-22 00:00:00"),
        ("/in/c_20250622_175055123.csv", "2025-06-22 17:50:55"),
        ("/in/c_20250622T1750551234.csv", "2025-06-22 17:50:55"),
        ("/migration-2026-06-30/customers.csv", None),
        ("/in/c_02-01-2026.csv", None),
        ("/in/c_2026-06-29.csv /in/c_2026-06-30.csv", None),
        ("", None),
    ],
)
def test_dump_time(paths, expected):
    time = read_dump_time(paths.replace(" /", "\n/").splitlines())
    assert (time and f"{time:%Y-%m-%d %H:%M:%S}") == expected
