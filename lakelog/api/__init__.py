"""The public classes `BaseLake`, `Topic` and `CommitLog`. They check their arguments and call `operations`."""
