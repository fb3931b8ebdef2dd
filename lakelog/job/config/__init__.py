"""``lakelog.toml``: reading it, and drafting it for ``init`` and ``replicate``."""
