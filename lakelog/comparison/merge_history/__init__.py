"""Learn from a table's history what its old job does, and which of that a topic will not do.

`commits` tells the job's commits from manual edits. `conditions` and `statements` parse its MERGEs, and `judging`
compares each clause with the topic's choices, by the proofs of `logic`. `review` sums that up. Only reading the history
needs Spark.
"""
