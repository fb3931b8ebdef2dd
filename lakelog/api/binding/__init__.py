"""What connects the public classes to their operations: the contexts, and the handling of each call."""
