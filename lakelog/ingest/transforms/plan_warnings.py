"""Find the steps in a transform's query that give other rows than its author probably expects."""

from __future__ import annotations

import re

from lakelog.ingest.inputs.tabular import INTERNAL
from lakelog.model.transform import Transform

PLAN_LINE = re.compile(r"([ :+|-]*)(\w*)")
DELIVERY = "one file, table version or Kafka batch at a time"
ADVICE = "Leave deduplication to lakelog, which keeps the latest row of each key."
# Spark's optimizer turns dropDuplicates and distinct into an Aggregate.
OPERATOR_WARNINGS = {
    r"Aggregate|Deduplicate\w*|FlatMap(Co)?Groups\w*": "deduplicates or aggregates its rows. dropDuplicates keeps any"
    f" of a key's rows, which may not be the latest, and an aggregate sees only {DELIVERY}. {ADVICE}",
    r"Window": f"uses a window, which sees only {DELIVERY}, so that lag misses a key's earlier rows. {ADVICE}",
}


def list_plan_warnings(transform: Transform, plan: str) -> list[str]:
    """Return warnings, given the output of ``EXPLAIN EXTENDED`` for the function's result on a checkpointed input."""
    optimized = plan.partition("== Optimized Logical Plan ==")[2].partition("== Physical Plan ==")[0]
    operators = _list_operators_on_input(optimized)
    warnings = [
        text for pattern, text in OPERATOR_WARNINGS.items() if any(re.fullmatch(pattern, name) for name in operators)
    ]
    if "input_file_name()" in optimized:
        warnings.append("calls input_file_name(), which may be empty, because lakelog has read the input already.")
    return [f"The transform {transform} {text}" for text in warnings]


def _list_operators_on_input(plan: str) -> set[str]:
    """List the operators above the input, which has internal columns. A lookup table may well be deduplicated."""
    found: set[str] = set()
    above: dict[int, str] = {}
    for line in plan.splitlines():
        indent, operator = PLAN_LINE.findall(line)[0]
        above = {depth: name for depth, name in above.items() if depth < len(indent)} | {len(indent): operator}
        if INTERNAL in line or (operator == "Relation" and "[_0#" in line):
            # The second form is a checkpoint in temporary files.
            found.update(above.values())
    return found
