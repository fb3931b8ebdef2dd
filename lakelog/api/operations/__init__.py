"""The functions that carry out the methods of `BaseLake` and `Topic`, step by step."""

# Up to 0.7.0, this import path was the decorator's module.
from lakelog.api.binding.decorator import operation

__all__ = ["operation"]
