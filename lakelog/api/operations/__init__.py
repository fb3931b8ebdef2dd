"""The functions that carry out the methods of `BaseLake` and `Topic`, step by step."""
