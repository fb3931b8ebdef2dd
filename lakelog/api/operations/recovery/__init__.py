"""The steps of a restore, a revert and a repair. `lakelog.recovery` does the work on the tables."""
