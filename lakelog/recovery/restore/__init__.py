"""Restore a topic to a snapshot, version or time."""
