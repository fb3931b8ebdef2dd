"""lakelog's custom expectations. Importing this module registers them with Great Expectations.

They run in audits, and when a suite is used with Great Expectations directly. All row rules share one aggregation.
None of them caches data or leaves a view behind.
"""

from __future__ import annotations

import uuid
from typing import Any, ClassVar

from great_expectations.compatibility import pydantic
from great_expectations.compatibility.pyspark import functions as F
from great_expectations.core.metric_domain_types import MetricDomainTypes
from great_expectations.core.metric_function_types import MetricPartialFunctionTypes
from great_expectations.execution_engine import SparkDFExecutionEngine
from great_expectations.expectations.expectation import BatchExpectation
from great_expectations.expectations.metrics.metric_provider import metric_partial, metric_value
from great_expectations.expectations.metrics.table_metric_provider import TableMetricProvider

from lakelog.model.names import quote_identifier
from lakelog.model.text import format_count

MAX_EXAMPLES = 5
ROW_COUNT = "table.row_count"


class RowsViolating(TableMetricProvider):
    """The number of rows for which a condition is false or NULL."""

    metric_name = "lakelog.rows_violating"
    value_keys = ("expression",)

    @metric_partial(
        engine=SparkDFExecutionEngine,
        partial_fn_type=MetricPartialFunctionTypes.AGGREGATE_FN,
        domain_type=MetricDomainTypes.TABLE,
    )
    def _spark(cls, execution_engine, metric_domain_kwargs, metric_value_kwargs, metrics, runtime_configuration):  # type: ignore[no-untyped-def]
        violating = ~F.coalesce(F.expr(metric_value_kwargs["expression"]), F.lit(False))
        return F.count_if(violating), metric_domain_kwargs, {}


def _select_key(frame: Any) -> Any:
    """Select a row's key as JSON, or NULL if there is no ``_key`` column."""
    has_key = "_key" in frame.columns
    return F.to_json(F.struct(F.col("_key").alias("key"))) if has_key else F.lit(None).cast("string")


class GroupsRepeated(TableMetricProvider):
    """The number of duplicate groups, with sample column values and keys."""

    metric_name = "lakelog.groups_repeated"
    value_keys = ("columns",)

    @metric_value(engine=SparkDFExecutionEngine)
    def _spark(cls, execution_engine, metric_domain_kwargs, metric_value_kwargs, metrics, runtime_configuration):  # type: ignore[no-untyped-def]
        frame = execution_engine.get_domain_records(domain_kwargs=metric_domain_kwargs)
        columns = [F.col(quote_identifier(name)) for name in metric_value_kwargs["columns"]]
        low = F.min(_select_key(frame)).alias("lakelog_low")
        high = F.max(_select_key(frame)).alias("lakelog_high")
        groups = (
            frame.groupBy(*columns).agg(F.count(F.lit(1)).alias("lakelog_rows"), low, high).filter("lakelog_rows > 1")
        )
        sample = F.struct(F.to_json(F.struct(*columns, "lakelog_rows")).alias("columns"), "lakelog_low", "lakelog_high")
        summary = groups.agg(
            F.count(F.lit(1)).alias("groups"), F.min(sample).alias("one"), F.max(sample).alias("other")
        ).collect()[0]
        samples = [group for group in (summary["one"], summary["other"]) if group is not None]
        keys = {key for group in samples for key in (group["lakelog_low"], group["lakelog_high"]) if key is not None}
        return {
            "groups": int(summary["groups"]),
            "first": sorted({group["columns"] for group in samples}),
            "keys": sorted(keys),
        }


class QueryRows(TableMetricProvider):
    """A query's row count and sample rows, with their keys if the query selects ``_key``."""

    metric_name = "lakelog.query_rows"
    value_keys = ("query",)

    @metric_value(engine=SparkDFExecutionEngine)
    def _spark(cls, execution_engine, metric_domain_kwargs, metric_value_kwargs, metrics, runtime_configuration):  # type: ignore[no-untyped-def]
        frame = execution_engine.get_domain_records(domain_kwargs=metric_domain_kwargs)
        session = frame.sparkSession
        name = f"lakelog_{uuid.uuid4().hex}"
        frame.createOrReplaceTempView(name)
        try:
            rows = session.sql(metric_value_kwargs["query"].replace("{batch}", quote_identifier(name)))
            count = rows.agg(F.count(F.lit(1))).collect()[0][0]
            samples = (
                rows.select(F.to_json(F.struct("*")), _select_key(rows)).limit(MAX_EXAMPLES).collect() if count else []
            )
        finally:
            session.catalog.dropTempView(name)
        keys = sorted({row[1] for row in samples if row[1] is not None})
        return {"rows": int(count), "first": [row[0] for row in samples], "keys": keys}


class ExpectRowsToSatisfy(BatchExpectation):
    """Expect a SQL condition to be true for every row, or for the fraction ``mostly``. NULL is a violation."""

    name: str
    expression: str
    mostly: float = pydantic.Field(default=1.0, ge=0, le=1)

    metric_dependencies: ClassVar[tuple[str, ...]] = (ROW_COUNT, "lakelog.rows_violating")
    success_keys: ClassVar[tuple[str, ...]] = ("expression", "mostly")
    domain_keys: ClassVar[tuple[str, ...]] = ("batch_id",)

    def _validate(
        self, metrics: dict[str, Any], runtime_configuration: Any = None, execution_engine: Any = None
    ) -> dict[str, Any]:
        rows = int(metrics[ROW_COUNT])
        failing = int(metrics["lakelog.rows_violating"] or 0)
        success = failing == 0 or (self.mostly < 1 and (rows - failing) / rows >= self.mostly)
        return {
            "success": success,
            "result": {"element_count": rows, "unexpected_count": failing, "observed_value": failing},
        }


class ExpectGroupsToBeUnique(BatchExpectation):
    """Expect the combination of ``columns`` to be unique."""

    columns: list[str]
    name: str = ""

    metric_dependencies: ClassVar[tuple[str, ...]] = (ROW_COUNT, "lakelog.groups_repeated")
    success_keys: ClassVar[tuple[str, ...]] = ("columns",)
    domain_keys: ClassVar[tuple[str, ...]] = ("batch_id",)

    def _validate(
        self, metrics: dict[str, Any], runtime_configuration: Any = None, execution_engine: Any = None
    ) -> dict[str, Any]:
        metric = metrics["lakelog.groups_repeated"]
        result = {
            "element_count": int(metrics[ROW_COUNT]),
            "unexpected_count": metric["groups"],
            "partial_unexpected_list": metric["first"],
            "details": {"keys": metric["keys"]},
            "observed_value": format_count(metric["groups"], "duplicate group"),
        }
        return {"success": not metric["groups"], "result": result}


class ExpectQueryToReturnNoRows(BatchExpectation):
    """Expect a query to return no rows. The query refers to the data as ``{batch}``."""

    name: str
    query: str

    metric_dependencies: ClassVar[tuple[str, ...]] = ("lakelog.query_rows",)
    success_keys: ClassVar[tuple[str, ...]] = ("query",)
    domain_keys: ClassVar[tuple[str, ...]] = ("batch_id",)

    def _validate(
        self, metrics: dict[str, Any], runtime_configuration: Any = None, execution_engine: Any = None
    ) -> dict[str, Any]:
        metric = metrics["lakelog.query_rows"]
        result = {
            "unexpected_count": metric["rows"],
            "partial_unexpected_list": metric["first"],
            "details": {"keys": metric["keys"]},
            "observed_value": f"the query returns {format_count(metric['rows'], 'row')}",
        }
        return {"success": not metric["rows"], "result": result}


class ExpectFigureToBeBetween(BatchExpectation):
    """Expect a metric to be within bounds. Only lakelog computes the metric, so this cannot run standalone."""

    name: str
    figure: str
    min_value: float | None = None
    max_value: float | None = None

    metric_dependencies: ClassVar[tuple[str, ...]] = (ROW_COUNT,)
    success_keys: ClassVar[tuple[str, ...]] = ("figure", "min_value", "max_value")
    domain_keys: ClassVar[tuple[str, ...]] = ("batch_id",)

    def _validate(
        self, metrics: dict[str, Any], runtime_configuration: Any = None, execution_engine: Any = None
    ) -> dict[str, Any]:
        raise NotImplementedError(f"the metric {self.figure} is computed by lakelog: run this suite with lakelog check")
