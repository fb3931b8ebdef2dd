"""`Lake`, the entry point for Python programs. It offers setup, adoption and runs, so it is in a layer above them."""
