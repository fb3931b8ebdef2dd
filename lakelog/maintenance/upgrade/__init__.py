"""Convert a topic of an earlier storage format: `rules` changes its properties, and `steps` its tables."""
