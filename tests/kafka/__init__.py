"""Tests against Kafka, Schema Registry and Debezium."""
