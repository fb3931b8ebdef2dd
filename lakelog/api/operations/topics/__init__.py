"""Create, configure, copy, replace and delete topics."""
