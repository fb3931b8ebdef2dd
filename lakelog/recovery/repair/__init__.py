"""Repair a topic whose tables were damaged or modified outside lakelog."""
