"""What ``lakelog init`` learns from the files of a directory."""
