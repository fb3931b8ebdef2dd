"""Data quality: Great Expectations suites for appends, merges and audits, and the quarantine."""
