"""The reads of a topic, once through Spark and once through delta-rs."""
