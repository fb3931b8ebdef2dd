"""Decide which files of a directory load, and where each belongs in time. Start at `loads.plan_loads`."""
