"""Decide what each version of a table loads, without reading any. Start at `versions.VersionPlanner`.

The planner asks `Facts` what the history cannot tell, such as whether a version has a change data feed or removed a
key's last row. Most answers cost a Spark job, so it asks only when the decision depends on one. The tests answer from
lists of rows.

The resulting `Plan` is plain data. For a DELETE in version 7 of a table of current rows, it says: load the rows that
the feed adds between versions 6 and 7, with a tombstone for each key that has left the table.
"""
