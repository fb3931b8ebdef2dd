"""Scheduled work: the ``lakelog-job`` entry point, ``lakelog.toml``, and runs with their leases and reports."""
