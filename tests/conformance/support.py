"""The names that the case format supports, and the split of cases between the test suites."""

from __future__ import annotations

STEPS = {
    "append",
    "merge",
    "configure",
    "rebuild",
    "read",
    "expect",
    "snapshot",
    "snapshots",
    "load",
    "expire_snapshots",
    "restore",
    "fetch",
    "truncate_log",
    "roll",
    "clean",
    "delete_records",
}
# The cases of the default suite. Those that can share a topic with one of them at no extra cost run there too.
DEFAULT_CASES = {
    "KIP-280, compaction by timestamp": ("T07",),
    "KIP-280, compaction by header": ("T06",),
    "KIP-87, and compaction by offset": ("M09", "D05", "D07", "D31", "D34"),
    "KIP-27": ("G05", "G06", "G07", "G11", "G20"),
    "KIP-630, a snapshot": ("H01",),
    "KIP-630, a restore": ("R01",),
    "KIP-630, a snapshot plus the log": ("R20",),
}
# The fields of an `expect` step.
EXPECT_FIELDS = {
    "log",
    "records",
    "latest",
    "tombstones",
    "leo",
    "lso",
    "epoch",
    "segments",
    "counts",
    "config",
    "quarantine",
    "first_dirty",
}
# Cases that depend on cleaning in a way that `needs_cleaning` cannot detect.
CLEANER_CASES = {"Z04"}
# Cases in which an old active segment stays open, as in Kafka. lakelog's clean deliberately closes such a segment, so
# they run without that step.
OPEN_SEGMENT_CASES = {"E29", "F05", "F11", "F12", "Z07"}
# The first epoch of a topic. Cases count epochs from 0.
FIRST_EPOCH = 0
DELETE_RETENTION_MS = 86_400_000
