"""Compare a topic with a table that another job maintains, as ``compare --with`` and a switch do."""
