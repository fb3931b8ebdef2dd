"""The sizing guide lists the steps that the growth tests allow to grow, and each of them has a test."""

from pathlib import Path

from lakelog.run.steps import STEPS
from tests.scale.growing_steps import GROWING_STEPS
from tests.scale.test_lookup_growth import CASES

GUIDE = Path(__file__).parents[2] / "docs" / "guides" / "sizing.md"


def format_table():
    rows = [
        f"| {step.title} | {', '.join(step.counts).capitalize()} | {step.reason} |" for step in GROWING_STEPS.values()
    ]
    return "\n".join(["| Step | Rows that grow | Why |", "|---|---|---|", *rows])


def test_the_guide_has_the_table():
    assert f"\n{format_table()}\n\n" in GUIDE.read_text(), f"Put this table into {GUIDE.name}:\n{format_table()}"


def test_each_listed_step_is_measured():
    assert GROWING_STEPS.keys() <= {*STEPS, *CASES}
