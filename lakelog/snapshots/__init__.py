"""Snapshots of the latest table (KIP-630): taking, retaining and reading them."""
