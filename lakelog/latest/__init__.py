"""The latest table (silver): ranking new records, comparing them with stored rows, writing and verifying it."""
