"""Set up a topic from a sample of its source: ``init``, ``init --replace`` and ``replicate``."""
