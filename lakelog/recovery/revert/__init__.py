"""Take loads out of a topic, and keep everything that was appended before and after them."""
