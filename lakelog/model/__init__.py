"""Values and rules without I/O: records, ordering, configuration, offsets, names and results."""
