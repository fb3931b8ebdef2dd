"""The log (bronze table): assigns permanent offsets to records and reads them back.

An append checks its expected offsets and idempotency token, assigns offsets to a staged batch, and commits it with one
guarded INSERT that succeeds only if the log end has not moved.

docs/reference/storage-format.md specifies the rows, the commit metadata and the writer protocol.
"""
