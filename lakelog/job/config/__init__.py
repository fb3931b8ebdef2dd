"""Read ``lakelog.toml``, and combine it with a command's options."""
