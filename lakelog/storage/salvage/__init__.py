"""Find the files that a Delta table has lost, and make the rest readable again. Delta itself can do neither."""
