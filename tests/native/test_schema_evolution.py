"""Old Arrow data is read with the topic's current, evolved schema."""

import pyarrow
import pytest

from lakelog.model.kinds import Kind, struct
from lakelog.native.shapes import arrow_of, shaped

OLD = struct([("quantity", Kind("integer"))])
NEW = struct([("quantity", Kind("long")), ("unit", Kind("string"))])


def build_map_of_arrays(element):
    return Kind("map", keyType=Kind("string"), valueType=Kind("array", elementType=element))


@pytest.mark.parametrize("start", [0, 1, 4])
@pytest.mark.parametrize("string_type", [pyarrow.string(), pyarrow.string_view()], ids=str)
def test_fields_are_added_inside_arrays_and_maps(start, string_type):
    def build_rows(**added):
        return [[("a", [{"quantity": 1, **added}])], None, [], [("b", None), ("c", [None, {"quantity": 2, **added}])]]

    column = pyarrow.array(build_rows(), pyarrow.map_(string_type, pyarrow.list_(arrow_of(OLD))))
    result = shaped(column.slice(start), build_map_of_arrays(OLD), build_map_of_arrays(NEW))
    result.validate(full=True)
    assert result.type == arrow_of(build_map_of_arrays(NEW))
    assert result.to_pylist() == build_rows(unit=None)[start:]
