"""The log cleaner: compaction, tombstone expiry and retention, modeled on Kafka's."""
