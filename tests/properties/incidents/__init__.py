"""Play seeded incidents on a topic from ``init``, and compare its published table with a plain Python model.

`model` says what readers should see, `feeds` delivers the input, `operators` uses the CLI or Python, and `episode` has
the steps. `contract` plays fixed steps that every kind of source must pass.
"""
