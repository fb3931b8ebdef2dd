"""Give a transform what it asks for besides its rows: the source's ``transform_args``, ``delivery`` and ``spark``."""

from __future__ import annotations

import copy
import inspect
import traceback
from inspect import Parameter
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest
from lakelog.ingest.transforms.advice import spell_definition
from lakelog.ingest.transforms.failures import reject_result, translate_code_errors
from lakelog.model.config import did_you_mean
from lakelog.model.hints import locate_source_option
from lakelog.model.text import choose_hint
from lakelog.model.transform import DELIVERY, SPARK, TRANSFORM_ARGS, Delivery, Transform, unwrap_function

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


class BoundFunction:
    """A transform's function with its arguments.

    Attributes:
        function: The user's callable.
        wanted: Which of `DELIVERY` and `SPARK` it gets. A parameter with a default keeps that.
    """

    def __init__(self, transform: Transform, function: Any) -> None:
        self._transform = transform
        self.function = function
        self._parameters = _list_parameters(function)
        self._unfilled = [
            item.name
            for item in self._parameters
            if item.default is item.empty and item.kind not in VARIADIC and item.name not in transform.arguments
        ]
        positional = [item.name for item in self._parameters if item.kind in POSITIONAL]
        # The rows go to the first parameter that nothing else fills, as in clean(spark, df). A function that needs
        # nothing but rows may call them anything.
        if self._unfilled and self._unfilled == positional[:1]:
            free = self._unfilled
        else:
            free = [name for name in positional if name not in (DELIVERY, SPARK, *transform.arguments)]
        self._rows_name = next(iter(free), None)
        self.wanted = [name for name in self._unfilled if name in (DELIVERY, SPARK) and name != self._rows_name]

    def call(self, rows: DataFrame, delivery: Delivery | None, source: str | None) -> object:
        """Call the function on the rows of one ``src``. It needs a ``delivery`` only if that is `wanted`.

        Raises:
            InvalidRequest: The function has failed, or needs other arguments than it has been given.
        """
        attempts = [self.wanted]
        if self.wanted and hasattr(unwrap_function(self.function), "__wrapped__"):
            # A decorator shows the parameters of the function that it wraps, and may supply some of them itself.
            attempts += [[DELIVERY], []] if len(self.wanted) > 1 else [[]]
        errors = []
        with translate_code_errors(self._transform, source, self.function):
            for names in attempts:
                # The function may change a list or a dict, and the next delivery must not see that.
                named = copy.deepcopy(dict(self._transform.arguments))
                named |= {name: delivery if name == DELIVERY else rows.sparkSession for name in names}
                positional = self._take_positional(rows, named)
                try:
                    return self.function(*positional, **named)
                except TypeError as error:
                    if self._has_started(error):
                        raise
                    errors.append(error)
            if (mismatch := self._explain_mismatch()) is None:
                raise errors[0]
        raise mismatch from errors[0]

    def _take_positional(self, rows: DataFrame, named: dict[str, object]) -> list[object]:
        """Return the arguments that cannot be passed by name, and remove them from ``named``."""
        if self._rows_name is None:
            return [rows]
        values: list[object] = []
        has_rows = False
        for item in self._parameters:
            if item.name == self._rows_name:
                values.append(rows)
                has_rows = True
            elif item.name in named and (not has_rows or item.kind is Parameter.POSITIONAL_ONLY):
                values.append(named.pop(item.name))
            elif has_rows:
                break
        return values

    def _has_started(self, error: TypeError) -> bool:
        """Return whether an error comes from the function's body, and not from passing its arguments."""
        frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
        defined = unwrap_function(self.function)
        if hasattr(defined, "__wrapped__"):
            return getattr(inspect.unwrap(defined), "__code__", None) in [frame.f_code for frame in frames]
        return len(frames) > 1

    def _explain_mismatch(self) -> InvalidRequest | None:
        transform = self._transform
        names = [item.name for item in self._parameters if item.kind not in VARIADIC]
        takes_any = any(item.kind is Parameter.VAR_KEYWORD for item in self._parameters)
        if unknown := [name for name in transform.arguments if name not in names and not takes_any]:
            return reject_result(
                transform,
                f"has no parameter {unknown[0]}.{did_you_mean(unknown[0], names)}",
                f"Correct {locate_source_option(TRANSFORM_ARGS)}, or add the parameter:"
                f" `{spell_definition(self.function, unknown[0])}`",
            )
        if self._rows_name is None:
            return reject_result(
                transform,
                "has no parameter left for the rows.",
                f"Give it a first parameter for the DataFrame, and leave that one out of {TRANSFORM_ARGS}.",
            )
        if missing := [name for name in self._unfilled if name not in (self._rows_name, *self.wanted)]:
            setting = locate_source_option(TRANSFORM_ARGS, dict.fromkeys([*transform.arguments, *missing], "..."))
            values = [f"{TRANSFORM_ARGS}.{name}=VALUE" for name in missing]
            options = choose_hint("", f" With init or adopt, add `--source-option {' --source-option '.join(values)}`.")
            return reject_result(
                transform,
                f"has no value for {', '.join(missing)}.",
                f"Set {setting}.{options}",
            )
        return None


def _list_parameters(function: Any) -> list[Parameter]:
    """List a callable's parameters. Those of a decorated function count only if its decorator passes arguments on."""
    try:
        own = list(inspect.signature(function, follow_wrapped=False).parameters.values())
        is_open = any(item.kind in VARIADIC for item in own)
        return list(inspect.signature(function).parameters.values()) if is_open else own
    except (TypeError, ValueError):
        # Compiled code may not state its parameters.
        return [Parameter("rows", Parameter.VAR_POSITIONAL), Parameter("named", Parameter.VAR_KEYWORD)]
