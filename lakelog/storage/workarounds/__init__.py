"""Workarounds for Spark and PySpark. No other package uses their private members or changes their objects.

Each module gives its reason, and after ``Affects:`` the versions that need it. docs/guides/platforms.md lists those
that a user can notice.
"""
