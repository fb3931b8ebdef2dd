"""The column types of pandas and Polars, on their way into and out of Arrow."""

import pandas
import polars
import pyarrow
import pytest

from lakelog.ingest.files.arrow import PROBLEM, normalize_table
from lakelog.model.conversions import to_pandas


@pytest.mark.parametrize("is_lazy", [False, True])
@pytest.mark.parametrize("category", [polars.Categorical, polars.Enum(["new", "paid"])])
def test_polars_categories_load_as_strings(category, is_lazy):
    columns = {"status": ["paid", None], "earlier": [["new"], None], "order": [{"status": "new"}, None]}
    schema = {"status": category, "earlier": polars.List(category), "order": polars.Struct({"status": category})}
    frame = polars.DataFrame(columns, schema=schema)
    table = normalize_table(frame.lazy() if is_lazy else frame)
    assert table.to_pydict() == {**columns, PROBLEM: [None, None]}


def test_advice_on_a_missing_pandas_string_gives_a_delete():
    """pandas 3 stores None among strings as NaN, which a join also produces and which therefore deletes nothing."""
    columns = {"key": ["a", "b"], "value": ["x", None]}
    problem = normalize_table(pandas.DataFrame(columns))[PROBLEM][1].as_py()
    assert "use None in a column with dtype=object, or set the tombstone flag" in problem
    for frame in (pandas.DataFrame(columns, dtype=object), pandas.DataFrame({**columns, "tombstone": [False, True]})):
        table = normalize_table(frame)
        assert table.select(["value", PROBLEM]).to_pydict() == {"value": ["x", None], PROBLEM: [None, None]}


def test_to_pandas_keeps_nested_integers_beside_a_null():
    large = 2**60 + 1
    frame = to_pandas(pyarrow.table({"order": [{"id": large}, {"id": None}], "ids": [[large, None], None]}))
    assert frame["order"].tolist() == [{"id": large}, {"id": None}]
    assert frame["ids"][0].tolist() == [large, None]
