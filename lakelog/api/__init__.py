"""`Lake`, `Topic` and `CommitLog`, and the functions that carry out their operations step by step."""
