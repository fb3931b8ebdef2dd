"""The log (bronze): guarded appends, tokens, state changes and reads. See docs/reference/storage-format.md."""
