"""Append to a topic: one batch, a bulk load or a full dump, with or without Spark."""
