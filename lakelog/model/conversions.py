"""Conversion of Arrow results to pandas and polars."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lakelog.errors import NotReady

if TYPE_CHECKING:
    import pandas
    import polars
    import pyarrow


def to_pandas(table: pyarrow.Table) -> pandas.DataFrame:
    """Convert an Arrow table to pandas, keeping time zones and `Decimal` values.

    Integers and booleans always use nullable dtypes (``Int64``, ``boolean``), so that a column's type does not depend
    on its values and no integer is rounded to a float.
    """
    import pandas
    import pyarrow

    nullable = {getattr(pyarrow, f"int{bits}")(): getattr(pandas, f"Int{bits}Dtype")() for bits in (8, 16, 32, 64)}
    # Arrow looks up dtypes by column name, and a query result can repeat a name.
    numbered = table.rename_columns([str(index) for index in range(table.num_columns)])
    frame = numbered.to_pandas(
        types_mapper={**nullable, pyarrow.bool_(): pandas.BooleanDtype()}.get, integer_object_nulls=True
    )
    frame.columns = table.column_names
    return frame


def to_polars(table: pyarrow.Table) -> polars.DataFrame:
    """Convert an Arrow table to polars. Raises `NotReady` if polars is not installed."""
    try:
        import polars
    except ImportError as error:
        raise NotReady("polars is not installed: pip install polars.") from error
    return polars.DataFrame(table)
