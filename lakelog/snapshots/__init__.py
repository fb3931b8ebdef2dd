"""Snapshots of the latest table (KIP-630): taking, retaining, reading and restoring them."""
