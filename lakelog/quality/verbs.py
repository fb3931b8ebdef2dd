"""The released import path of `Time`."""

from lakelog.model.point_in_time import Time

__all__ = ["Time"]
