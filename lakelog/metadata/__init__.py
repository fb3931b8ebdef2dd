"""A topic's state: log end, merge progress, segments, snapshots, consumer positions and verdicts.

Queries go through `lakelog.storage.reader`, so the same code runs on Spark and on delta-rs.
"""
