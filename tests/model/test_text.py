"""Counts and sizes in messages."""

from lakelog.model.text import format_count, format_size


def test_counts_agree_with_their_noun():
    assert [format_count(number, "key") for number in (0, 1, 1200)] == ["0 keys", "1 key", "1,200 keys"]
    assert format_count(2, "batch", "batches") == "2 batches"


def test_sizes_use_decimal_units():
    sizes = (1, 112, 750_000, 999_999, 1_048_588, 2**63)
    assert [format_size(size) for size in sizes] == ["1 byte", "112 bytes", "750 kB", "1 MB", "1.05 MB", "9,223 PB"]
