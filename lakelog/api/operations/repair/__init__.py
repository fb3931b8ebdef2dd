"""The stages of a repair. Each makes one kind of table whole, from the tables of the stages before it."""
