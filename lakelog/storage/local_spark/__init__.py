"""Start and diagnose the Spark that lakelog runs itself: Java, jars, the class archive, LogStores and crashes."""
