"""The batches of a refilled log."""

import pytest

from lakelog.log.batch_rows import build_batch_row
from lakelog.recovery.repair.batch_layout import ControlRow, Merged, plan_layout


def batch(name, first, end, ms=1):
    return ControlRow(*build_batch_row(0, 0, end - 1, 0, end - first, name), ms)


def history(*commits):
    """Build the metadata of commits, given oldest first as the load or operation, and the log's end."""
    kinds = {name: {"lakelog": name} for name in ("clean", "restore")}
    built = [{**kinds.get(name, {"lakelog": "append", "batch": name}), "ends": {"0": end}} for name, end in commits]
    return {"commits": [*reversed(built), {}]}


@pytest.mark.parametrize(
    ("stored", "options", "expected"),
    [
        ([], {}, "m 0-6"),
        ([], {"tokens": [batch("t", 0, 0)._replace(control='{"offsets": {"0": [2, 4]}}')]}, "? 0-2, t 2-4, m 4-6"),
        ([batch("a", 0, 2)], {}, "a 0-2, m 2-6"),
        ([batch("m", 4, 6), batch("u", 8, 9)], {}, "? 0-4, m 4-6, ? 6-8, u 8-9"),
        ([batch("m", 0, 6), batch("m", 0, 6)], {}, "m 0-6"),
        ([batch("m", 0, 6), batch("m", 6, 6)], {}, "m 0-6, m 6-6"),
        ([batch("m", 6, 6), batch("m", 0, 6)], {}, "m 0-6, m 6-6"),
        ([batch("a", 0, 2), batch("m", 6, 6)], {}, "a 0-2, m 2-6, m 6-6"),
        ([batch("a", 2, 2), batch("m", 2, 6)], {}, "a 0-2, a 2-2, m 2-6"),
        ([], history(("a", 2), ("b", 4), ("m", 6)), "? 0-4, m 4-6"),
        ([], history(("a", 2), ("b", 4), ("clean", 2), ("m", 6)), "? 0-4, m 4-6"),
        ([], history(("a", 2), ("x", 5), ("restore", 2), ("m", 6)), "? 0-2, m 2-6"),
        ([batch("a", 0, 4)], history(("b", 2), ("m", 6)), "a 0-4, m 4-6"),
        ([batch("b", 4, 4), batch("m", 4, 6)], history(("a", 2), ("b", 4), ("m", 6)), "? 0-2, b 2-4, b 4-4, m 4-6"),
        ([batch("a", 0, 2), batch("n", 2, 3, ms=9), batch("o", 3, 8, ms=9)], {}, "a 0-2, m 2-6, n 6-7, o 7-12"),
        ([batch("a", 0, 2), batch("n", 2, 8, ms=9)], {"is_mirror": True}, "a 0-2, m 2-6, ? 6-8"),
        ([batch("m", 0, 6), batch("x", 6, 8), batch("n", 8, 9, ms=9)], {"lacks_restore": True}, "m 0-6, ? 6-8, n 8-9"),
    ],
)
def test_every_offset_gets_one_batch(stored, options, expected):
    offsets = range(max((row.offset + 1 for row in stored), default=0))
    layout = plan_layout(0, stored, offsets=offsets, merged=Merged(6, "m", ms=5), epoch=1, now=10, **options)
    spans = [f"{row.batch if len(row.batch) == 1 else '?'} {row.first}-{row.offset + 1}" for row in layout.rows]
    assert ", ".join(spans) == expected
