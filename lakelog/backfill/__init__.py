"""Build a topic again beside the live one, and switch to it. Start reading at `backfill.backfill_topic`."""
