"""Restore, revert and repair a topic, and finish operations that a crash interrupted.

An operation first commits an *intent* to the log, so that the next writer can finish it (`intents`).
"""
