"""Compute the hashes of PostgreSQL's hash indexes, for whole columns at once. Runs on executors.

They are a variant of Bob Jenkins's lookup3, and cost the server a fraction of an MD5. Partitioning depends on them, so
they do not change between its versions.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

import numpy
import pyarrow
import pyarrow.compute

NULL_HASH = 1
BLOCK_BYTES = 12
INITIAL_STATE = 0x9E3779B9 + 3923095
MIXING_ROTATIONS = (4, 6, 8, 16, 19, 4)
FINAL_ROTATIONS = (14, 11, 25, 16, 4, 14, 24)
# A NumPy array with an integer for each row.
Numbers = Any


def hash_rows(batches: Iterable[pyarrow.RecordBatch]) -> Iterator[pyarrow.RecordBatch]:
    """Keep the first column, and replace the others by ``hashint8`` of the weighted sum of their hashes."""
    for batch in batches:
        bucket, *columns = batch.columns
        total = sum(_hash_column(column) * get_weight(index) for index, column in enumerate(columns))
        yield pyarrow.record_batch({"bucket": bucket, "hash": _hash_integers(total)})


def get_weight(index: int) -> int:
    """Return a column's factor, without which two columns could swap their values unnoticed."""
    return 2 * index + 1


def _hash_column(column: pyarrow.Array) -> Numbers:
    """Apply ``hashint8``, ``hashfloat8`` or ``hashtext``."""
    if pyarrow.types.is_integer(column.type):
        hashes = _hash_integers(column.fill_null(0).to_numpy())
    elif pyarrow.types.is_floating(column.type):
        numbers = column.fill_null(0).to_numpy()
        low, high = numbers.view("<u4").reshape(-1, 2).T
        state = numpy.full(len(column), INITIAL_STATE + 8, "uint32")
        hashes = numpy.where(numbers == 0, 0, _finish(state + low, state + high, state))
    else:
        hashes = _hash_texts(column.fill_null(""))
    return numpy.where(column.is_null(), NULL_HASH, hashes)


def _hash_integers(numbers: Numbers) -> Numbers:
    folded = numbers ^ (numbers >> 32) ^ (numbers >> 63)
    state = numpy.full(len(numbers), INITIAL_STATE + 4, "uint32")
    return _finish(state + folded.astype("uint32"), state, state)


def _hash_texts(texts: pyarrow.Array) -> Numbers:
    """Pad all texts to the longest, which must therefore be short."""
    lengths = pyarrow.compute.binary_length(texts).to_numpy().astype("uint32")
    blocks = int(lengths.max(initial=0)) // BLOCK_BYTES + 1
    padded = pyarrow.compute.ascii_rpad(texts, blocks * BLOCK_BYTES, "\0")
    words = numpy.frombuffer(padded.buffers()[2], "<u4", len(texts) * blocks * 3).reshape(-1, blocks, 3)
    hashes = a = b = c = lengths + numpy.uint32(INITIAL_STATE)
    for block, (first, second, third) in enumerate(words.transpose(1, 2, 0)):
        # A text's last block has at most eleven bytes, and leaves the lowest byte of the third word free.
        hashes = numpy.where(lengths // BLOCK_BYTES == block, _finish(a + first, b + second, c + (third << 8)), hashes)
        a = a + first
        b = b + second
        c = c + third
        for bits in MIXING_ROTATIONS:
            a, b, c = b, c + b, (a - c) ^ _rotate(c, bits)
    return hashes


def _finish(a: Numbers, b: Numbers, c: Numbers) -> Numbers:
    """Return the hash of the final state, as a signed number in 64 bits."""
    for bits in FINAL_ROTATIONS:
        a, b, c = b, (c ^ b) - _rotate(b, bits), a
    return b.view("int32").astype("int64")


def _rotate(words: Numbers, bits: int) -> Numbers:
    return words << bits | words >> (32 - bits)
