"""SQL predicates that match many numbers and are still quick to plan."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping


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


def build_bitmap_filter(column: str, offsets: Collection[int]) -> str:
    """Build a SQL predicate that matches the given offsets, with few false positives, using their low bits.

    The bitmap is a single literal. An ``IN`` list with thousands of literals takes longer to plan than to run.
    """
    bits = min(max(64, 1 << (64 * len(offsets) - 1).bit_length()), 1 << 21)
    words = [0] * (bits // 64)
    for offset in offsets:
        words[(offset & (bits - 1)) >> 6] |= 1 << (offset & 63)
    signed = ",".join(str(word - (1 << 64) if word >> 63 else word) for word in words)
    word = f"CAST(split('{signed}', ',') AS ARRAY<BIGINT>)[CAST(shiftright({column} & {bits - 1}, 6) AS INT)]"
    return f"getbit({word}, CAST({column} & 63 AS INT)) = 1"
