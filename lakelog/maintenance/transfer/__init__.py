"""Export of a topic to Parquet files with checksums, and its import into another lake."""
