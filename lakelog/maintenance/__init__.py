"""Create, configure, optimize, copy, upgrade and delete a topic's tables."""
