"""Notice that a transform, or an expression after it, asks Spark for a row's file. Spark would answer with ''."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.ingest.inputs.plans import explain_frame
from lakelog.ingest.transforms.advice import FILE_NAME_CALL, METADATA, METADATA_FIELDS, advise_on_file_name
from lakelog.ingest.transforms.code_digest import mentions
from lakelog.ingest.transforms.failures import reject_result
from lakelog.ingest.transforms.importing import load_function
from lakelog.ingest.transforms.plan_warnings import reads_file_name
from lakelog.model.hazards import Hazard
from lakelog.model.input_settings import EMPTY_FILE_NAME
from lakelog.model.mapping import RowMapping, find_references
from lakelog.model.sql_tokens import tokenize
from lakelog.model.transform import TRANSFORM, Transform

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

EMPTY_NAME = f"calls {FILE_NAME_CALL}(), which is empty here."


def check_mapping(transform: Transform, mapping: RowMapping, columns: Collection[str]) -> None:
    """Raise `InvalidConfig` if an expression asks for a row's file. The function has returned ``columns``."""
    has_own_metadata = METADATA in map(str.lower, columns)
    for expression in mapping.expressions:
        words = [token.word for token in tokenize(expression)]
        paths = [path for path in find_references(expression) if path[0].lower() == METADATA]
        if (FILE_NAME_CALL.upper(), "(") in itertools.pairwise(words):
            raise _reject_expression(transform, expression, f"{FILE_NAME_CALL}()", "path")
        if paths and not has_own_metadata:
            raise _reject_expression(transform, expression, METADATA, METADATA_FIELDS.get(paths[0][-1].lower(), "name"))


def check_function(transform: Transform, plan: str) -> None:
    """Raise `InvalidRequest` if a function's result depends on a row's file, given the plan of that result."""
    if reads_file_name(plan):
        raise reject_result(transform, EMPTY_NAME, _advise(transform, "path"))


def find_hazards(transform: Transform, call: Callable[[], DataFrame]) -> list[Hazard]:
    """Return what `check_function` rejects as the hazard of a load.

    Cost: the function's code is parsed. Only if that names the call does Spark plan the result of ``call``.
    """
    if not mentions(transform, FILE_NAME_CALL) or not reads_file_name(explain_frame(call())):
        return []
    return [Hazard(f"The transform {transform} {EMPTY_NAME}", kind=EMPTY_FILE_NAME, fix=_advise(transform, "path"))]


def _reject_expression(transform: Transform, expression: str, used: str, field: str) -> InvalidConfig:
    return InvalidConfig(
        f"{expression!r} uses {used}, but applies to the result of {transform}, whose rows have no file.",
        effect=NOTHING_WRITTEN,
        fix=f"{_advise(transform, field)} Then use that column in place of {used}.",
        setting=TRANSFORM,
    )


def _advise(transform: Transform, field: str) -> str:
    with load_function(transform) as function:
        return advise_on_file_name(function, field)
