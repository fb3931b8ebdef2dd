"""Temporary session settings."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from lakelog.model.limits import INTERPRETED_MAX_ROWS
from lakelog.storage.statement import override_conf, small_statement

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# Only the first is initially set in the session.
BEFORE, WANTED = (
    {"lakelog.test.one": "user's", "lakelog.test.two": None},
    {"lakelog.test.one": "a", "lakelog.test.two": "b"},
)


class InterruptedSession:
    """A fake session in which Ctrl-C interrupts one settings change before it takes effect."""

    def __init__(self, spark: SparkSession, at: int) -> None:
        self.spark, self.at, self.told, self.conf = spark, at, 0, self

    def get(self, name: str, default: Any) -> Any:
        return self.spark.conf.get(name, default)

    def set(self, name: str, value: str) -> None:
        self._told()
        self.spark.conf.set(name, value)

    def unset(self, name: str) -> None:
        self._told()
        self.spark.conf.unset(name)

    def _told(self) -> None:
        self.told += 1
        if self.told == self.at:
            raise KeyboardInterrupt


def test_settings_are_restored_after_any_interruption(spark: SparkSession) -> None:
    spark.conf.set("lakelog.test.one", "user's")
    interrupted = []
    for at in range(6):
        session: Any = InterruptedSession(spark, at)
        try:
            with override_conf(session, WANTED):
                assert {name: spark.conf.get(name) for name in WANTED} == WANTED
        except KeyboardInterrupt:
            interrupted.append(at)
        assert {name: spark.conf.get(name, None) for name in BEFORE} == BEFORE
    # Two settings are applied and then restored.
    assert interrupted == [1, 2, 3, 4]


@pytest.mark.parametrize(
    ("rows", "expected"),
    [(0, "false"), (INTERPRETED_MAX_ROWS, "false"), (INTERPRETED_MAX_ROWS + 1, "true"), (None, "true")],
)
def test_only_statements_known_to_be_small_are_interpreted(
    spark: SparkSession, rows: int | None, expected: str
) -> None:
    names = ["spark.sql.codegen.wholeStage", "spark.sql.adaptive.enabled"]
    with override_conf(spark, dict.fromkeys(names, "true")), small_statement(spark, rows):
        assert [spark.conf.get(name) for name in names] == [expected, expected]
