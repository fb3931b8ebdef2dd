"""Runs: their preparation, their steps, and several topics or cycles in one process."""
