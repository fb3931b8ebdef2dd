"""The commands of ``lakelog-job``, and the parts that the CLI shares with them."""
