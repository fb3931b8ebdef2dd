"""The rules that decide a row, each compared with a Python model on hundreds of seeded cases.

Most rules are an expression or a function of DataFrames, and are tested without a table. `test_whole_topics` has those
that need commits. CI runs all of these tests, so add a case here instead of a story with a few rows.
"""
