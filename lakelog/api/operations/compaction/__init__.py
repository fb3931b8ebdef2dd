"""The steps of cleaning and truncating a log. `lakelog.compaction` does the work on its tables."""
