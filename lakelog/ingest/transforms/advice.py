"""Show the line to write for what a job's code takes for granted: a global ``spark``, and the name of its file."""

from __future__ import annotations

import inspect
import re
from inspect import Parameter
from typing import Any

from lakelog.model.transform import DELIVERY, SPARK, unwrap_function

FILE_NAME_CALL = "input_file_name"
METADATA = "_metadata"
# The fields of Spark's ``_metadata`` that a `Delivery` has, with their names there.
METADATA_FIELDS = {"file_name": "name", "file_path": "path", "file_modification_time": "time"}
# How Spark and PySpark report a missing ``_metadata`` or one of its fields.
MISSING_METADATA = re.compile(r"(?:name|Attribute|attribute) [`']_metadata[`'](?:\.`(\w+)`)?")
# How PySpark reports that a Python worker has asked for a session, or that a UDF holds one.
SESSION_ON_WORKER = re.compile(r"CONTEXT_ONLY_VALID_ON_DRIVER|SESSION_OR_CONTEXT_NOT_EXISTS|NO_ACTIVE_\w*SESSION")
UNKNOWN_FUNCTION = "[UNRESOLVED_ROUTINE]"


def spell_definition(function: Any, name: str) -> str:
    """Return the first line of a function with one more required parameter, unless it has that one already."""
    defined = inspect.unwrap(unwrap_function(function))
    if not inspect.isfunction(defined) and not inspect.ismethod(defined):
        return f"def clean(df, {name}):"
    parameters = inspect.signature(getattr(defined, "__func__", defined)).parameters.values()
    others = [item.replace(annotation=item.empty) for item in parameters if item.name != name]
    place = sum(item.default is item.empty and item.kind <= Parameter.POSITIONAL_OR_KEYWORD for item in others)
    if any(item.kind is Parameter.POSITIONAL_ONLY for item in others[place:]) or not place:
        place = sum(item.kind < Parameter.VAR_KEYWORD for item in others)
        others.insert(place, Parameter(name, Parameter.KEYWORD_ONLY))
    else:
        others.insert(place, Parameter(name, Parameter.POSITIONAL_OR_KEYWORD))
    listed = str(inspect.Signature(others))
    return f"lambda {listed[1:-1]}:" if defined.__name__ == "<lambda>" else f"def {defined.__name__}{listed}:"


def advise_on_failure(error: BaseException, function: Any) -> str | None:
    """Return the fix for an error that a parameter would solve. ``function`` is None while its module is imported."""
    if isinstance(error, NameError) and error.name == SPARK:
        where = "Move that code into the function, and take" if function is None else "Take"
        return (
            f"A module has no global spark. {where} the session as a parameter: `{spell_definition(function, SPARK)}`"
        )
    if found := MISSING_METADATA.search(str(error)):
        return advise_on_file_name(function, METADATA_FIELDS.get(found[1], "name"))
    return advise_on_session(error, function)


def advise_on_session(error: BaseException, function: Any) -> str | None:
    """Return the fix for an error that comes from using the session outside the function, as to register a UDF."""
    registration = f"`{spell_definition(function, SPARK)}` and in it `spark.udf.register(...)`"
    if SESSION_ON_WORKER.search(str(error)):
        return (
            "Executors have no session, so neither a UDF nor the top of its module can use one. Move that code into the"
            f" function. To register a UDF for SQL, write {registration}."
        )
    if UNKNOWN_FUNCTION in str(error):
        return f"Correct the name. If it is your own UDF, register it inside the function: write {registration}."
    return None


def advise_on_file_name(function: Any, field: str = "path") -> str:
    """Say how a function learns a `Delivery`'s field, which Spark can no longer tell."""
    return (
        f"lakelog has read the input already. Write `{spell_definition(function, DELIVERY)}` and in it"
        f' `df.withColumn("file", F.lit({DELIVERY}.{field}))`.'
    )
