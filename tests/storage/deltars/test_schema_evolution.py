"""Old Arrow data is read with the topic's current, evolved schema."""

import pyarrow
import pytest

from lakelog.model.delta_types import DeltaType, build_struct
from lakelog.storage.deltars.arrow_types import evolve_array, to_arrow_type

OLD = build_struct([("quantity", DeltaType("integer"))])
NEW = build_struct([("quantity", DeltaType("long")), ("unit", DeltaType("string"))])


def build_map_of_arrays(element):
    return DeltaType("map", keyType=DeltaType("string"), valueType=DeltaType("array", elementType=element))


@pytest.mark.parametrize("start", [0, 1, 4])
@pytest.mark.parametrize("string_type", [pyarrow.string(), pyarrow.string_view()], ids=str)
def test_fields_are_added_inside_arrays_and_maps(start, string_type):
    def build_rows(**added):
        return [[("a", [{"quantity": 1, **added}])], None, [], [("b", None), ("c", [None, {"quantity": 2, **added}])]]

    column = pyarrow.array(build_rows(), pyarrow.map_(string_type, pyarrow.list_(to_arrow_type(OLD))))
    result = evolve_array(column.slice(start), build_map_of_arrays(OLD), build_map_of_arrays(NEW))
    result.validate(full=True)
    assert result.type == to_arrow_type(build_map_of_arrays(NEW))
    assert result.to_pylist() == build_rows(unit=None)[start:]
