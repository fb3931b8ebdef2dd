"""The operations behind `Topic` and `Lake`, as plain functions of a `TopicContext` or `LakeContext`.

The two classes document and validate their arguments. The functions here order the reads, checks and commits of the
packages below. Modules that are used without Spark (the contexts, inspection, sql, lake_settings and lake_snapshots)
import write paths lazily, so that read commands start quickly.
"""
