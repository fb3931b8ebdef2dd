"""Open the lake of an earlier release for writing."""

from lakelog import Lake


def open_upgraded(spark, root, clock):
    lake = Lake(spark, str(root), clock=clock)
    lake.upgrade()
    return lake
