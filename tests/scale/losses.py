"""Lose an executor's blocks just before a table is written."""

from __future__ import annotations

from lakelog.storage import commit_cache


def list_checkpoints(spark):
    """List the IDs of the local checkpoints that Spark holds."""
    return {number for number, rdd in spark._jsc.getPersistentRDDs().items() if rdd.rdd().isLocallyCheckpointed()}


def remove_checkpoint_blocks(spark, keep=frozenset()):
    """Remove the blocks of local checkpoints, as the loss of their executors would."""
    # Py4J lists an object's methods, which fails for SparkEnv: from Spark 4.3 on, one needs a class that no jar has.
    jvm = spark._jvm
    env = spark._jsc.sc().env()
    find_class = jvm.org.apache.spark.util.Utils.getContextOrSparkClassLoader().loadClass
    signature = jvm.java.lang.invoke.MethodType.methodType(find_class("org.apache.spark.storage.BlockManager"))
    lookup = jvm.java.lang.invoke.MethodHandles.publicLookup()
    getter = lookup.findVirtual(find_class("org.apache.spark.SparkEnv"), "blockManager", signature)
    master = getter.invokeWithArguments([env]).master()
    for number in list_checkpoints(spark) - keep:
        master.removeRdd(number, True)


def run_before_writes(patch, endings, action):
    """Run ``action`` before Spark writes to a table, once for each of the ``endings`` that the table's name has."""
    remaining = list(endings)
    track_write = commit_cache.track_write

    def act_first(table):
        ending = next((ending for ending in remaining if str(table).endswith(ending)), None)
        if ending is not None:
            remaining.remove(ending)
            action()
        return track_write(table)

    patch.setattr(commit_cache, "track_write", act_first)
