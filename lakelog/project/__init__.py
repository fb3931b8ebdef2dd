"""The project file, ``lakelog.toml``: reading it, combining it with a command's options, and editing it."""
