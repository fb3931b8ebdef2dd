"""Compare the records of an append with what the topic has, to report hazards and to complete or drop records."""
