"""Mark the CSV rows with a value that an option would read otherwise, if the source does not have that option."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.files.csv import ESCAPES
from lakelog.ingest.files.dialects import BACKSLASH, ESCAPED_NULL, NONE, NULL_TEXTS
from lakelog.model.hints import locate_source_option, spell_option, spell_source_option
from lakelog.model.spark_functions import F

if TYPE_CHECKING:
    from pyspark.sql import Column

# Beside semicolons, this is more often a thousand and more than a fraction.
GROUPED = r"\A\s*-?[1-9]\d{0,2}\.\d{3}\s*\z"


def describe_doubt(names: Sequence[str], integers: Mapping[int, str]) -> Column:
    """Build the sentence for the CSV reader's ``doubt``, or for a period in a column that has had only integers.

    Args:
        names: The file's columns.
        integers: The names of the columns in which a period may group thousands, by position.
    """
    parts = F.split("doubt", " ")
    name = F.get(F.array(*map(F.lit, names)), parts[0].cast("int"))
    escapes = (
        " has backslashes that look like escapes, and would be loaded as they are. To read them as escapes, set"
        f" {_advise('escapes', BACKSLASH)}. If they are text, set {spell_source_option('escapes', NONE)}."
    )
    problem = F.when(parts[1] == ESCAPES, escapes)
    for text in (*NULL_TEXTS, f"\\{ESCAPED_NULL}"):
        problem = problem.when(
            parts[1] == text,
            f" has {text}, which would be loaded as text. If it means a missing value, set {_advise('null', text)}.",
        )
    sentences = [F.when(F.col("doubt").isNotNull(), F.concat(name, problem))]
    for index, integer in integers.items():
        grouped = (
            f"{integer} has had only integers, and now has a value like 1.250, which would be read as a fraction. If"
            f" the period groups thousands, set {spell_source_option('decimal_comma', True)} and"
            f" {_advise('thousands_separator', '.')}. Otherwise set {spell_source_option('thousands_separator', ',')}."
        )
        sentences.append(F.when(F.col(f"c{index}").rlike(GROUPED), grouped))
    return F.coalesce(*sentences)


def _advise(name: str, value: str) -> str:
    return f"{locate_source_option(name, value)} (for a single append, {spell_option(name, value)})"
