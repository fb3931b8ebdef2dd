"""Erase keys from every table and file of a topic, and prove it with a receipt."""
