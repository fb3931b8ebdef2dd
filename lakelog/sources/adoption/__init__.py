"""Take a source over from the job that maintained an adopted table."""

from lakelog.sources.adoption.steps import take_over

__all__ = ["take_over"]
