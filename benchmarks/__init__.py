"""Benchmarks of lakelog beside plain Spark and Delta code. docs/performance.md has the published figures.

| Benchmark | Target for CPU time |
|---|---|
| ``backlog`` | At most 4 times the script for 200 files, and 5 times for 2,000 |
| ``autocdc --large`` | At most 1.5 times AUTO CDC, also with ``--no-deletion-vectors`` |
| The same, for a topic without a published table | Less than AUTO CDC |
| ``scheduled`` | For a first load, at most 2.5 times the tuned script |
| ``history`` | Less than AUTO CDC's type 2, for a run that publishes only the history |
| ``weeks`` | At most 1.25 times AUTO CDC, and no more bytes written |
| ``weeks --days 60`` | For a merge and a ``get``, at most 1.5 times that of day 2 |
| ``wide`` | At most twice the script's load, or 5 seconds if that is more |
| ``erasure`` | At most twice that of erasing one key |
| ``nested`` | At most 1.3 times that of the file without the unusual field |
| ``transform`` | At most 1.15 times that of the same ``select``. For 200 commits, at most 5 times that of one. |
| ``shortcuts`` | Each saves at least 5% on the workload that it was built for |

Several targets are not met.
"""
