"""The ``lakelog-job`` entry point and its commands."""
