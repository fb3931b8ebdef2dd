"""Readers for each input format. Values are converted without rounding, truncating or guessing."""
