"""Conversion of files, DataFrames, Python records and messages into a validated, staged batch."""
