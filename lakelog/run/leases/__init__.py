"""The runs table, and the leases that it holds."""
