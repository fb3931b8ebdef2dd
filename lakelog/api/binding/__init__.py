"""What connects the public classes to their operations: shared state, the engine, and the handling of each call."""
