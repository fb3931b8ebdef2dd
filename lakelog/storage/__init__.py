"""Access to Delta tables, Spark sessions and file systems. Their errors are translated into lakelog's here."""
