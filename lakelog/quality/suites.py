"""Parse and validate suites, which use Great Expectations' JSON format. Any error rejects the entire suite.

The ``quality.suites`` directory has one file per topic and validation stage (``door`` in the API):
``<topic>/append.json``, ``merge.json`` and ``table.json``. The files in ``default/`` apply in addition. A gate is
active only if the topic has its own file for that stage, but `Topic.check` always runs the default table suite.

A file can be exactly as Great Expectations 0.18 or 1.x saved it. An expectation needs only ``type`` and ``kwargs``.
lakelog validates row rules and metric rules itself, and passes all others to Great Expectations (see `engine`).
"""

from __future__ import annotations

import hashlib
import json
import math
import textwrap
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from lakelog.errors import InvalidConfig
from lakelog.ingest.columns import match_names
from lakelog.model.config import did_you_mean
from lakelog.model.mapping import find_references
from lakelog.model.names import quote_identifier
from lakelog.model.row_rules import MAX_ROW_RULES, RowRule, RowRules
from lakelog.model.sql_tokens import NAME, Edit, apply_edits, escape_variables, scan
from lakelog.quality import rowwise
from lakelog.quality.parameters import Parameter, pin_clock, resolve_argument
from lakelog.quality.row_conditions import translate_row_condition

STAGES = ("append", "merge", "table")
SEVERITIES = ("critical", "warning", "info")
DEFAULT = "default"
ROWS = "expect_rows_to_satisfy"
UNIQUE = "expect_groups_to_be_unique"
QUERY = "expect_query_to_return_no_rows"
METRIC = "expect_figure_to_be_between"
# lakelog's custom expectation types: (required arguments, optional arguments).
CUSTOM_EXPECTATIONS: dict[str, tuple[set[str], set[str]]] = {
    ROWS: ({"name", "expression"}, {"mostly"}),
    UNIQUE: ({"columns"}, {"name"}),
    QUERY: ({"name", "query"}, set()),
    METRIC: ({"name", "figure"}, {"min_value", "max_value"}),
}
# Rules about which columns exist, as opposed to their values.
COLUMN_RULES = (
    "expect_column_to_exist",
    "expect_table_columns_to_match_set",
    "expect_table_columns_to_match_ordered_list",
    "expect_table_column_count_to_equal",
    "expect_table_column_count_to_be_between",
)
COLUMN_ARGUMENTS = ("column", "column_A", "column_B")
COLUMN_LIST_ARGUMENTS = ("columns", "column_list", "column_set")
# The field names of Great Expectations 0.18, and their current names.
RENAMED_FIELDS = {
    "expectation_suite_name": "name",
    "expectation_type": "type",
    "evaluation_parameters": "suite_parameters",
}
# Great Expectations saves these for its own use. They do not affect a result.
IGNORED_FIELDS = ("id", "ge_cloud_id", "data_asset_type", "rendered_content", "expectation_context")
IGNORED_ARGUMENTS = ("batch_id", "include_config", "result_format", "catch_exceptions")
# The metrics available at each stage.
METRICS = {
    "append": ("records", "quarantined", "quarantined_share"),
    "merge": (
        "records",
        "inserted",
        "updated",
        "deleted",
        "late",
        "live_before",
        "live_after",
        "deleted_share",
        "drop_share",
    ),
    "table": ("keys", "live", "tombstones"),
}


@dataclass(frozen=True)
class SuiteCheck:
    """A parsed expectation.

    Attributes:
        name: The rule name in verdicts.
        condition: The SQL condition of a row rule, or None for other rules.
        mostly: The fraction of applicable rows that must satisfy the condition.
        applies: The SQL condition for the applicable rows, or None for all rows.
        where: The file and position, for error messages.
        scope: The SQL condition for the rows that Great Expectations is given, or None for all rows.
        reads_values: The rule reads input that a delete may lack, although it may name no value column.
    """

    name: str
    type: str
    kwargs: Mapping[str, Any]
    severity: str
    description: str
    condition: str | None = None
    mostly: float = 1.0
    applies: str | None = None
    where: str = ""
    scope: str | None = None
    reads_values: bool = False

    @property
    def columns(self) -> list[str]:
        """The columns that the rule's arguments name, apart from those in SQL text."""
        names = [self.kwargs.get(argument) for argument in COLUMN_ARGUMENTS]
        for argument in COLUMN_LIST_ARGUMENTS:
            names += self.kwargs[argument] if isinstance(self.kwargs.get(argument), list) else []
        return [name for name in names if isinstance(name, str)]

    @property
    def references(self) -> list[str]:
        """The names of all columns that the rule may read, mixed with those of nested fields and SQL keywords."""
        texts = [str(self.kwargs.get(name) or "") for name in ("expression", "query", "row_condition")]
        return [*(name for path in find_references(*texts) for name in path), *self.columns]

    @property
    def parameters(self) -> dict[str, Parameter]:
        """The arguments that get their values when the suite runs."""
        return {name: value for name, value in self.kwargs.items() if isinstance(value, Parameter)}

    @property
    def skipped_counter(self) -> str:
        """The name of the counter for rows to which the rule does not apply."""
        return f"{self.name} (not about)"

    @property
    def splits(self) -> bool:
        """Whether the append gate excludes records that violate the rule."""
        return self.condition is not None and self.mostly >= 1 and self.severity == "critical"

    @property
    def is_builtin(self) -> bool:
        """Whether a gate evaluates the rule without Great Expectations."""
        return self.condition is not None or self.type == METRIC


@dataclass(frozen=True)
class Suite:
    """The checks for one validation stage, and a digest of their source files."""

    topic: str
    door: str
    checks: tuple[SuiteCheck, ...]
    digest: str

    @property
    def row_checks(self) -> list[SuiteCheck]:
        """The checks that evaluate one row at a time."""
        return [check for check in self.checks if check.condition is not None]

    @property
    def set_checks(self) -> list[SuiteCheck]:
        """The checks that require Great Expectations."""
        return [check for check in self.checks if not check.is_builtin]

    def rules(self, *, quarantine: bool) -> RowRules:
        """Convert the row checks to rules, in order, followed by the counters for non-applicable rows."""
        rules = [RowRule(check.name, check.condition or "", check.splits) for check in self.row_checks]
        counters = [
            RowRule(check.skipped_counter, check.applies, splits=False, counts_alone=True)
            for check in self.row_checks
            if check.applies is not None
        ]
        return RowRules((*rules, *counters), quarantine)


def parse_suite(topic: str, stage: str, files: Sequence[tuple[str, str]], columns: Sequence[str] = ()) -> Suite:
    """Parse suite files into one suite.

    Args:
        stage: One of `STAGES`.
        files: (path, text) pairs, with the default suite first.
        columns: The topic's columns. A rule may spell them as input files may: ``Unit Price`` for ``unit_price``.

    Raises:
        InvalidConfig: A file is invalid. The message names the file and the expectation.
    """
    checks: list[SuiteCheck] = []
    for path, text in files:
        entries, parameters = _parse_document(path, _parse_json(path, text))
        # lakelog supplies these itself when the suite runs.
        parameters = {name: value for name, value in parameters.items() if name not in (*METRICS[stage], "now")}
        for number, entry in enumerate(entries, start=1):
            try:
                check = _parse_check(entry, stage, parameters, {earlier.name for earlier in checks}, columns)
                checks.append(replace(check, where=f"{path}, expectation {number}"))
            except InvalidConfig as error:
                raise InvalidConfig(f"{path}, expectation {number}: {error}", file=path, expectation=number) from error
    # Counts are keyed by name, so the counters for non-applicable rows must be unique too.
    names = [check.name for check in checks]
    names += [check.skipped_counter for check in checks if check.applies is not None]
    duplicates = sorted({name for name in names if names.count(name) > 1})
    if duplicates:
        raise InvalidConfig(f"The {stage} suites of {topic} have two rules called {duplicates[0]}. Rename one of them.")
    parsed = Suite(
        topic, stage, tuple(checks), hashlib.sha256("\n".join(text for _, text in files).encode()).hexdigest()
    )
    require_rule_limit(parsed)
    return parsed


def require_rule_limit(suite: Suite) -> None:
    """Raise `InvalidConfig` if a suite has more row rules than one pass can evaluate."""
    count = len(suite.rules(quarantine=False).rules)
    if count > MAX_ROW_RULES:
        note = " A rule that sets mostly may count twice." if count > len(suite.row_checks) else ""
        raise InvalidConfig(
            f"{suite.topic}: the {suite.door} suites have {count} row rules, but at most {MAX_ROW_RULES} are allowed."
            f" Combine some with AND.{note}"
        )


def _parse_json(path: str, text: str) -> Any:
    """Parse JSON, rejecting duplicate keys and non-finite numbers."""
    try:
        return json.loads(
            text, object_pairs_hook=_parse_object, parse_float=_parse_number, parse_constant=_parse_number
        )
    except ValueError as error:
        raise InvalidConfig(f"{path} is not JSON: {error}.", file=path) from error
    except RecursionError as error:
        raise InvalidConfig(f"{path} is nested too deeply.", file=path) from error


def _parse_object(members: list[tuple[str, Any]]) -> dict[str, Any]:
    parsed = dict(members)
    if len(parsed) < len(members):
        names = [name for name, _ in members]
        duplicate = next(name for name in names if names.count(name) > 1)
        raise ValueError(f"duplicate key {duplicate!r}")
    return parsed


def _parse_number(text: str) -> float:
    number = float(text)
    if not math.isfinite(number):
        raise ValueError(f"{text} is not a finite number")
    return number


def _normalize_fields(fields: Any) -> Any:
    """Give the fields of a suite or an expectation their current names, and drop the ignored ones."""
    if not isinstance(fields, dict):
        return fields
    renamed = {old: new for old, new in RENAMED_FIELDS.items() if new not in fields}
    return {renamed.get(name, name): value for name, value in fields.items() if name not in IGNORED_FIELDS}


def _parse_document(path: str, document: Any) -> tuple[list[Any], dict[str, Any]]:
    """Validate a suite's top-level structure, and return its expectations and its parameters."""
    document = _normalize_fields(document)
    if (
        not isinstance(document, dict)
        or not isinstance(document.get("expectations"), list)
        or not isinstance(document.get("name"), str)
    ):
        raise InvalidConfig(f'{path}: a suite must have the form {{"name": …, "expectations": […]}}.', file=path)
    _require_known_fields(path, document, ("name", "expectations", "suite_parameters", "meta", "notes"))
    parameters = document.get("suite_parameters") or {}
    if not isinstance(parameters, dict):
        raise InvalidConfig(f"{path}: suite_parameters must be an object.", file=path)
    return [_normalize_fields(entry) for entry in document["expectations"]], parameters


def _require_known_fields(context: str, fields: Mapping[str, Any], allowed: Sequence[str]) -> None:
    for name in fields:
        if name not in allowed:
            raise InvalidConfig(
                f"{context}: unknown field {name!r}.{did_you_mean(name, allowed)} Known: {', '.join(allowed)}."
            )


def _parse_check(
    entry: Any, stage: str, parameters: Mapping[str, Any], taken: set[str], columns: Sequence[str]
) -> SuiteCheck:
    """Parse and validate one expectation. If it has no name, give it one that is not ``taken``."""
    if (
        not isinstance(entry, dict)
        or not isinstance(entry.get("type"), str)
        or not isinstance(entry.get("kwargs", {}), dict)
    ):
        raise InvalidConfig('an expectation must have the form {"type": …, "kwargs": {…}}.')
    type_name = entry["type"]
    kwargs = entry.get("kwargs", {})
    meta = {} if entry.get("meta") is None else entry["meta"]
    _require_known_fields(type_name, entry, ("type", "kwargs", "severity", "description", "meta", "notes"))
    if not isinstance(meta, dict):
        raise InvalidConfig(f"{type_name}: meta must be an object.")
    severity = entry.get("severity", "critical")
    if severity not in SEVERITIES:
        raise InvalidConfig(f"{type_name}: severity {severity!r} must be one of {', '.join(SEVERITIES)}.")
    kwargs = _resolve_arguments(kwargs, parameters, stage)
    description = entry.get("description") or _generate_description(type_name, kwargs)
    if not isinstance(description, str):
        raise InvalidConfig(f"{type_name}: the description must be a string, not {description!r}.")
    name = kwargs.get("name") or meta.get("name") or make_unique_name(_generate_name(type_name, kwargs), taken)
    if not isinstance(name, str):
        raise InvalidConfig(f"{type_name}: the name must be a string, not {name!r}.")
    kwargs = _respell_columns(kwargs, columns)
    for argument in ("expression", "row_condition"):
        if isinstance(kwargs.get(argument), str):
            kwargs[argument] = escape_variables(pin_clock(kwargs[argument], columns))
    if type_name == "unexpected_rows_expectation" and isinstance(kwargs.get("unexpected_rows_query"), str):
        # Great Expectations' own implementation gives incorrect results with Spark.
        query = kwargs.pop("unexpected_rows_query").rstrip("; \t\r\n")
        type_name = QUERY
        kwargs = {**kwargs, "name": name, "query": query}
    if isinstance(kwargs.get("query"), str):
        kwargs["query"] = escape_variables(kwargs["query"])
    mostly = kwargs.get("mostly", 1.0)
    if isinstance(mostly, bool) or not isinstance(mostly, (int, float)) or not 0 <= mostly <= 1:
        raise InvalidConfig(f"{type_name}: mostly={mostly!r} must be a number from 0 to 1.")
    condition = None
    if type_name in CUSTOM_EXPECTATIONS:
        _validate_custom_arguments(type_name, kwargs, stage)
        condition = kwargs["expression"] if type_name == ROWS else None
    elif type_name in rowwise.ROW_WISE:
        condition = rowwise.build_condition(type_name, kwargs)
    applies = rowwise.build_applicability(type_name, kwargs) if type_name in rowwise.ROW_WISE and mostly < 1 else None
    return SuiteCheck(name, type_name, kwargs, severity, description.strip(), condition, float(mostly), applies)


def _resolve_arguments(kwargs: Mapping[str, Any], parameters: Mapping[str, Any], stage: str) -> dict[str, Any]:
    """Fill in the suite's parameters, drop ignored arguments and translate the row condition to SQL."""
    resolved = {
        name: resolve_argument(value, parameters, METRICS[stage])
        for name, value in kwargs.items()
        if name not in IGNORED_ARGUMENTS
    }
    if (condition := translate_row_condition(resolved)) is not None:
        resolved |= {"row_condition": condition, "condition_parser": "spark"}
    return resolved


def _respell_columns(kwargs: Mapping[str, Any], columns: Sequence[str]) -> dict[str, Any]:
    """Give the columns that an expectation names the topic's spelling."""

    def respell(name: Any) -> Any:
        return match_names([name], columns).get(name, name) if isinstance(name, str) else name

    def respell_quoted_names(sql: str) -> Iterator[Edit]:
        for token in scan(sql):
            if token.kind == NAME and token.text.startswith("`"):
                (name,) = token.path
                # Spark ignores case itself, and the name may be that of an alias or a nested field.
                if respell(name).lower() != name.lower():
                    yield Edit(token.start, token.end, quote_identifier(respell(name)))

    respelled = dict(kwargs)
    for argument, value in kwargs.items():
        if argument in COLUMN_ARGUMENTS:
            respelled[argument] = respell(value)
        elif argument in COLUMN_LIST_ARGUMENTS and isinstance(value, list):
            respelled[argument] = list(map(respell, value))
        elif argument in ("row_condition", "unexpected_rows_query") and isinstance(value, str):
            respelled[argument] = apply_edits(value, respell_quoted_names(value))
    return respelled


def _validate_custom_arguments(type_name: str, kwargs: Mapping[str, Any], stage: str) -> None:
    required, optional = CUSTOM_EXPECTATIONS[type_name]
    _require_known_fields(type_name, kwargs, sorted(required | optional))
    missing = sorted(required - set(kwargs))
    if missing:
        raise InvalidConfig(f"{type_name}: the argument {missing[0]!r} is missing.")
    for name in required - {"columns"}:
        if not isinstance(kwargs[name], str) or not kwargs[name].strip():
            raise InvalidConfig(f"{type_name}: {name} must be a non-empty string.")
    if type_name == UNIQUE and not (
        isinstance(kwargs["columns"], list) and kwargs["columns"] and all(isinstance(c, str) for c in kwargs["columns"])
    ):
        raise InvalidConfig(f"{type_name}: columns must be a non-empty list of names.")
    if type_name == METRIC:
        if kwargs["figure"] not in METRICS[stage]:
            hint = did_you_mean(kwargs["figure"], METRICS[stage])
            raise InvalidConfig(
                f"{type_name}: there is no figure {kwargs['figure']!r} at the {stage} stage.{hint}"
                f" Known: {', '.join(METRICS[stage])}."
            )
        bounds = [kwargs.get(name) for name in ("min_value", "max_value")]
        if bounds == [None, None] or any(
            isinstance(bound, bool) or not isinstance(bound, (int, float, type(None))) for bound in bounds
        ):
            raise InvalidConfig(f"{type_name}: min_value and max_value must be numbers, and at least one is required.")
        rowwise.require_order(bounds[0], bounds[1])


def _generate_description(type_name: str, kwargs: Mapping[str, Any]) -> str:
    arguments = [f"{name}={value}" for name, value in kwargs.items() if name not in ("name", "condition_parser")]
    return textwrap.shorten(f"{type_name.replace('_', ' ')}: {', '.join(arguments)}", 200, placeholder=" …")


def make_unique_name(name: str, taken: Collection[str]) -> str:
    """Return the first of ``name``, ``name_2``, ``name_3``, ... that is not taken."""
    candidate = name
    number = 1
    while candidate in taken:
        number += 1
        candidate = f"{name}_{number}"
    return candidate


def _generate_name(type_name: str, kwargs: Mapping[str, Any]) -> str:
    """Generate a name for an unnamed expectation from its type and columns."""
    columns = [str(kwargs[name]) for name in COLUMN_ARGUMENTS if name in kwargs]
    columns += [
        ",".join(map(str, kwargs[name])) for name in ("columns", "column_list") if isinstance(kwargs.get(name), list)
    ]
    name = type_name.removeprefix("expect_")
    return f"{name}({', '.join(columns)})" if columns else name
