"""Each of Great Expectations' built-in expectations gives its own verdict on a file in an append suite."""

import pytest

from lakelog.quality import engine, rowwise
from lakelog.quality.library import use_library
from lakelog.quality.suites import CUSTOM_EXPECTATIONS
from tests.quality.folders import stock, write

# The topic stores at and zip in other types, and neither op nor rest.
PASSING = """id,qty,twin,rest,price,item,doc,at,zip,op,gap
1,1,1,9,0.10,bolt,[1],2023-01-01T10:00:00Z,01234,I,
2,2,2,8,0.20,bolt,[2],2023-01-02T10:00:00Z,12345,U,
3,3,3,7,0.30,nut,[],2023-01-03T10:00:00Z,23456,I,
4,4,4,6,,,,,,U,
"""
FAILING = """qty,id,twin,rest,price,item,doc,at,zip,op,gap,more
50,1,1,50.5,0.31,X,{},2023-01-01 10:00:00,123,X,x,1
50,1,2,8,0.05,X,[2],2023-01-02T10:00:00Z,12345,X,,1
51,3,3,7,9.00,X,[],2023-01-03T10:00:00Z,23456,I,,1
52,4,4,6,,,,,,,,1
53,5,4,6,,,,,,,,1
9000,6,4,6,,,,,,I,,1
"""
COLUMNS = PASSING.split()[0].split(",")
SHARES = {"values": ["I", "U"], "weights": [0.5, 0.5]}
CASES = {
    "column_distinct_values_to_be_in_set": {"column": "op", "value_set": ["I", "U", "D"]},
    "column_distinct_values_to_contain_set": {"column": "item", "value_set": ["nut"]},
    "column_distinct_values_to_equal_set": {"column": "price", "value_set": [0.1, 0.2, 0.3]},
    "column_kl_divergence_to_be_less_than": {"column": "op", "partition_object": SHARES, "threshold": 0.1},
    "column_max_to_be_between": {"column": "price", "max_value": 0.3},
    "column_mean_to_be_between": {"column": "rest", "max_value": 8},
    "column_median_to_be_between": {"column": "price", "max_value": 0.25},
    "column_min_to_be_between": {"column": "price", "min_value": 0.1},
    "column_most_common_value_to_be_in_set": {"column": "item", "value_set": ["bolt"]},
    "column_pair_values_a_to_be_greater_than_b": {"column_A": "rest", "column_B": "qty"},
    "column_pair_values_to_be_equal": {"column_A": "qty", "column_B": "twin"},
    "column_pair_values_to_be_in_set": {
        "column_A": "id",
        "column_B": "op",
        "value_pairs_set": list(enumerate("IUIU", 1)),
    },
    "column_proportion_of_non_null_values_to_be_between": {"column": "item", "min_value": 0.7},
    "column_proportion_of_unique_values_to_be_between": {"column": "id", "min_value": 1},
    "column_quantile_values_to_be_between": {
        "column": "qty",
        "quantile_ranges": {"quantiles": [0.5], "value_ranges": [[1, 4]]},
    },
    "column_stdev_to_be_between": {"column": "price", "max_value": 1},
    "column_sum_to_be_between": {"column": "price", "max_value": 1},
    "column_to_exist": {"column": "qty", "column_index": 1},
    "column_type_to_be": {"column": "rest", "type_": "LongType"},
    "column_unique_value_count_to_be_between": {"column": "item", "min_value": 2},
    "column_value_lengths_to_be_between": {"column": "item", "min_value": 3},
    "column_value_lengths_to_equal": {"column": "zip", "value": 5},
    "column_value_z_scores_to_be_less_than": {"column": "qty", "threshold": 1.5, "double_sided": True},
    "column_values_to_be_between": {"column": "price", "min_value": 0.1, "max_value": 0.3},
    "column_values_to_be_in_set": {"column": "op", "value_set": ["I", "U"]},
    "column_values_to_be_in_type_list": {"column": "rest", "type_list": ["IntegerType", "LongType"]},
    "column_values_to_be_json_parseable": {"column": "gap"},
    "column_values_to_be_null": {"column": "gap"},
    "column_values_to_be_of_type": {"column": "rest", "type_": "LongType"},
    "column_values_to_be_unique": {"column": "id"},
    "column_values_to_match_json_schema": {"column": "doc", "json_schema": {"type": "array"}},
    "column_values_to_match_regex": {"column": "at", "regex": "T.*Z$"},
    "column_values_to_match_regex_list": {"column": "zip", "regex_list": ["^0", r"^\d{5}$"]},
    "column_values_to_match_strftime_format": {"column": "at", "strftime_format": "%Y-%m-%dT%H:%M:%SZ"},
    "column_values_to_not_be_in_set": {"column": "op", "value_set": ["X"]},
    "column_values_to_not_be_null": {"column": "op"},
    "column_values_to_not_be_outliers": {"column": "qty"},
    "column_values_to_not_match_regex": {"column": "at", "regex": " "},
    "column_values_to_not_match_regex_list": {"column": "item", "regex_list": ["X", "Y"]},
    "compound_columns_to_be_unique": {"column_list": ["id", "op"]},
    "multicolumn_sum_to_equal": {"column_list": ["qty", "rest"], "sum_total": 10},
    "multicolumn_values_to_be_equal": {"column_list": ["id", "qty", "twin"]},
    "select_column_values_to_be_unique_within_record": {"column_list": ["id", "rest"]},
    "table_column_count_to_be_between": {"max_value": len(COLUMNS)},
    "table_column_count_to_equal": {"value": len(COLUMNS)},
    "table_columns_to_match_ordered_list": {"column_list": COLUMNS},
    "table_columns_to_match_set": {"column_set": COLUMNS},
    "table_row_count_to_be_between": {"max_value": 5},
    "table_row_count_to_equal": {"value": 4},
}
EXPECTATIONS = {f"expect_{name}": kwargs for name, kwargs in CASES.items()}
EXPECTATIONS["unexpected_rows_expectation"] = {"unexpected_rows_query": "SELECT * FROM {batch} WHERE op = 'X'"}


def test_every_expectation_has_a_case():
    with use_library():
        from great_expectations.expectations.registry import list_registered_expectation_implementations

        registered = set(list_registered_expectation_implementations())
    assert registered - {*EXPECTATIONS, *engine.UNSUPPORTED, *rowwise.SQL_ONLY, *CUSTOM_EXPECTATIONS} == set()


def validate_directly(frame):
    with use_library():
        import great_expectations as gx

        asset = engine._create_context().data_sources.add_spark("direct", persist=False).add_dataframe_asset("file")
        batch = asset.add_batch_definition_whole_dataframe("all").get_batch({"dataframe": frame})
        documents = [{"type": name, "kwargs": dict(kwargs)} for name, kwargs in EXPECTATIONS.items()]
        results = batch.validate(
            gx.ExpectationSuite(name="direct", expectations=documents), result_format="BASIC"
        ).results
    assert [result.expectation_config.type for result in results if "Traceback" in str(result.exception_info)] == []
    return {result.expectation_config.type: "passed" if result.success else "failed" for result in results}


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "rest", "outcome"),
    [(PASSING, "bigint", "passed"), (FAILING, "double", "failed")],
    ids=["passing", "failing"],
)
def test_verdicts_agree(lake, tmp_path, text, rest, outcome):
    path = tmp_path / "orders.csv"
    path.write_text(text)
    # A failed critical row rule would end the validation before the aggregate rules.
    rules = [stock(name, "warning", **kwargs) for name, kwargs in EXPECTATIONS.items()]
    orders = lake.create_topic(
        "orders",
        key="id BIGINT",
        value="qty LONG, twin LONG, price DECIMAL(10,2), item STRING, doc STRING, at TIMESTAMP, zip INT, gap STRING",
        settings={"quality.suites": write(tmp_path, "orders", append=rules), "unknown.columns": "ignore"},
    )
    orders.append(str(path))
    findings = orders.verdicts()[0].findings
    outcomes = {finding.description: finding.outcome for finding in findings if finding.description in EXPECTATIONS}
    frame = lake.spark.read.csv(str(path), header=True)
    numbers = {"id": "bigint", "qty": "bigint", "twin": "bigint", "price": "double", "rest": rest}
    frame = frame.withColumns({name: frame[name].cast(kind) for name, kind in numbers.items()})
    assert outcomes == validate_directly(frame)
    assert outcomes == dict.fromkeys(EXPECTATIONS, outcome)
