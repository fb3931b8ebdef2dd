"""SQL predicates that match many numbers and are still quick to plan."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping

from lakelog.storage.workarounds.long_conditions import abbreviate

# A bitmap of LARGE_BITMAP_BITS adds up to 690 KB to the statement that Spark has to parse. A bitmap has
# BITS_PER_NUMBER up to that size, and grows further only to keep MIN_BITS_PER_NUMBER, which lets 16% of others pass.
LARGE_BITMAP_BITS = 1 << 21
BITS_PER_NUMBER = 32
MIN_BITS_PER_NUMBER = 4
# A prime, so that a number's second bit does not follow from its first.
SECOND_BIT_MODULUS = 61


def build_offset_filter(offsets: Mapping[int, Collection[int]], partitions: int) -> str:
    """Build a SQL predicate that matches exactly the given offsets of each partition.

    It looks them up in a hash table that is a single literal. There are at least as many slots as partitions, so equal
    offsets of different partitions never share one.
    """
    size = (1 << max(partitions, sum(map(len, offsets.values())) // 2).bit_length()) - 1
    slots: list[list[int]] = [[] for _ in range(size)]
    for index, partition_offsets in offsets.items():
        for offset in partition_offsets:
            slots[(offset + index) % size].append(offset)
    table = f"from_json('{json.dumps(slots, separators=(',', ':'))}', 'ARRAY<ARRAY<BIGINT>>')"
    return f"array_contains({table}[CAST(pmod(offset + partition, {size}) AS INT)], offset)"


def build_bitmap_filter(column: str, numbers: Collection[int]) -> str:
    """Build a SQL predicate that matches the given offsets or hashes, with few false positives.

    It is a Bloom filter in which each number sets two bits of one word. The words are a single literal, because an
    ``IN`` list with thousands of literals takes longer to plan than to run. Run a MERGE with it under
    `long_conditions.PRINTING_CONF`, which keeps the literal out of the commit.
    """
    wanted_bits = max(min(len(numbers) * BITS_PER_NUMBER, LARGE_BITMAP_BITS), len(numbers) * MIN_BITS_PER_NUMBER)
    size = 1 << ((wanted_bits - 1) // 64).bit_length()
    words = [0] * size
    for number in numbers:
        words[(number >> 6) & (size - 1)] |= 1 << (number & 63) | 1 << (number % SECOND_BIT_MODULUS)
    signed = ",".join(str(word - (1 << 64) if word >> 63 else word) for word in words)
    word = f"CAST(split('{signed}', ',') AS ARRAY<BIGINT>)[int(shiftright({column}, 6) & {size - 1})]"
    bits = f"shiftleft(1L, int({column} & 63)) | shiftleft(1L, int(pmod({column}, {SECOND_BIT_MODULUS})))"
    return abbreviate(f"(~{word} & ({bits})) = 0")
