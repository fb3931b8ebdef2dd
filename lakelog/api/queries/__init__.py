"""SQL on a lake's topics, through Spark or DuckDB."""
