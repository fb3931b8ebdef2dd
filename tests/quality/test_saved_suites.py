"""Suites work exactly as Great Expectations saves them."""

import datetime
import hashlib
import json
import shutil

import pytest

from lakelog import GateFailed, InvalidConfig
from lakelog.quality import engine
from lakelog.quality.row_conditions import translate_row_condition
from lakelog.quality.suites import parse_suite

ADVICE = "counting 1 delete; set quality.deletes=exempt"
ROWS = [(1, "bolt", 5), (2, "it's", 0), (3, None, 7), (4, "a & b", None), (5, "nut", -1)]


@pytest.fixture
def gxe(monkeypatch):
    monkeypatch.setenv("GX_ANALYTICS_ENABLED", "false")
    from great_expectations import expectations

    return expectations


@pytest.fixture
def save(gxe, tmp_path):
    """Save expectations in a Great Expectations project, and copy the file to the suites of the topic ``parts``."""
    import great_expectations as gx

    def save_suite(stage, *expectations, **options):
        context = gx.get_context(mode="file", project_root_dir=tmp_path)
        context.suites.add(gx.ExpectationSuite(name=stage, expectations=list(expectations), **options))
        target = tmp_path / "suites" / "parts" / f"{stage}.json"
        target.parent.mkdir(parents=True, exist_ok=True)
        return shutil.copy(tmp_path / "gx" / "expectations" / target.name, target)

    return save_suite


@pytest.fixture
def parts(lake, tmp_path):
    config = {"quality.suites": str(tmp_path / "suites"), "unknown.columns": "ignore"}
    return lake.create_topic("parts", key="id BIGINT", value="item STRING, qty INT", settings=config)


@pytest.fixture
def append(parts, tmp_path):
    def append_text(text, name="input.csv", **options):
        (tmp_path / name).write_text(text)
        return parts.append(str(tmp_path / name), **options)

    return append_text


def parse(path):
    return parse_suite("parts", path.stem, [(path.name, path.read_text())])


def test_saved_suite_is_parsed(gxe, save):
    path = save(
        "append",
        gxe.ExpectColumnValuesToBeBetween(column="qty", min_value=0, notes=["why"], result_format="COMPLETE"),
        gxe.ExpectColumnValuesToBeBetween(column="qty", max_value={"$PARAMETER": "most"}, severity="warning"),
        gxe.ExpectColumnValuesToBeBetween(column="day", min_value=datetime.date(2020, 1, 2)),
        gxe.UnexpectedRowsExpectation(unexpected_rows_query="SELECT * FROM {batch} WHERE qty = 13;"),
        suite_parameters={"most": 100},
    )
    suite = parse(path)
    engine.validate_checks(suite.checks)
    assert [(check.name, check.severity, check.condition) for check in suite.checks] == [
        ("column_values_to_be_between(qty)", "critical", "`qty` IS NULL OR (`qty` >= 0.0)"),
        ("column_values_to_be_between(qty)_2", "warning", "`qty` IS NULL OR (`qty` <= 100)"),
        ("column_values_to_be_between(day)", "critical", "`day` IS NULL OR (`day` >= '2020-01-02')"),
        ("unexpected_rows_expectation", "critical", None),
    ]
    assert suite.checks[1].description == "expect column values to be between: column=qty, max_value=100"
    # Stored verdicts refer to a suite by the digest of its unmodified text.
    assert suite.digest == hashlib.sha256(path.read_bytes()).hexdigest()


def test_layout_of_version_0_18_is_parsed():
    arguments = {
        "column": "id",
        "row_condition": 'col("qty")>0',
        "condition_parser": "great_expectations__experimental__",
    }
    rule = {"expectation_type": "expect_column_values_to_not_be_null", "kwargs": arguments, "meta": {}}
    document = {"expectation_suite_name": "parts", "data_asset_type": None, "ge_cloud_id": None, "expectations": [rule]}
    (check,) = parse_suite("parts", "append", [("append.json", json.dumps(document))]).checks
    assert check.condition == "NOT coalesce((`qty` > 0), FALSE) OR (`id` IS NOT NULL)"


@pytest.mark.parametrize(
    "condition",
    [
        5,
        "qty > @limit",
        "item.str.len() > 1",
        "qty is None",
        "qty in [None]",
        {"type": "and", "conditions": []},
        {"type": "comparison", "column": {"name": "qty"}, "operator": "> 0 OR 1 >", "parameter": 0},
        {"type": "comparison", "column": {"name": "qty"}, "operator": "IN", "parameter": "abc"},
    ],
)
def test_unsupported_condition_is_rejected(condition):
    with pytest.raises(InvalidConfig, match="row_condition .* is not supported"):
        translate_row_condition({"row_condition": condition, "condition_parser": "pandas"})


@pytest.mark.long
def test_conditions_select_the_right_rows(spark, gxe, save):
    import pandas
    from great_expectations.expectations.row_conditions import Column

    qty, item = Column("qty"), Column("item")
    cases = [
        (qty > 0, None, [1, 3]),
        (item == "it's", None, [2]),
        (item != "bolt", None, [2, 4, 5]),
        (item.is_not_in(["bolt", "nut"]), None, [2, 4]),
        ((qty.is_in([5, 7]) & item.is_not_null()) | qty.is_null(), None, [1, 4]),
        (qty < Column("id"), None, [2, 5]),
        ("qty % 5 = 0", "spark", [1, 2]),
        ('col("qty") <= 0', "great_expectations", [2, 5]),
    ]
    frame = pandas.DataFrame(ROWS, columns=["id", "item", "qty"])
    queries = ['qty > 0 & item != "bolt"', "item == 'a & b' | -1 <= `qty` < 5", "~(qty > 0)", "qty not in [5]"]
    cases += [(query, "pandas", list(frame.query(query).id)) for query in (*queries, "item.isna() or id.isin([1])")]
    rules = [
        gxe.ExpectColumnValuesToBeNull(column="id", row_condition=condition, condition_parser=parser)
        for condition, parser, _ in cases
    ]
    rules += [
        gxe.ExpectColumnValuesToNotMatchLikePattern(column="item", like_pattern="%t"),
        gxe.ExpectColumnValuesToMatchLikePatternList(column="item", like_pattern_list=["b%", "%t"], match_on="all"),
        gxe.ExpectColumnValuesToNotMatchLikePatternList(column="item", like_pattern_list=["b%", "a%"]),
    ]
    failing = [
        f"sort_array(collect_list(if({check.condition}, NULL, id)))" for check in parse(save("table", *rules)).checks
    ]
    selected = spark.createDataFrame(ROWS, "id INT, item STRING, qty INT").selectExpr(*failing).first()
    assert list(selected) == [*(ids for _, _, ids in cases), [1, 5], [2, 4, 5], [1, 4]]


@pytest.mark.long
def test_saved_suite_gates_appends(gxe, save, parts, append):
    save(
        "append",
        gxe.ExpectColumnValuesToNotBeNull(column="qty"),
        gxe.ExpectColumnValuesToBeBetween(column="id", min_value=1),
        gxe.ExpectColumnToExist(column="item"),
        gxe.ExpectTableColumnsToMatchSet(column_set=["id", "item", "qty"]),
    )
    assert append("id,item,qty\n1,bolt,5\n2,nut,7\n").records == 2
    parts.configure({"input.hazards.allowed": "missing_columns"})
    with pytest.raises(GateFailed, match=r"column_to_exist\(item\) \(missing item; the columns are id, qty\)"):
        append("id,qty\n1,6\n")
    with pytest.raises(GateFailed, match=ADVICE):
        append("id,_tombstone\n2,true\n")
    parts.configure({"quality.deletes": "exempt"})
    assert append("id,_tombstone\n2,true\n").offsets == {0: (2, 3)}
    with pytest.raises(GateFailed) as error:
        append("id,item,qty,_tombstone\n0,,,true\n3,pin,,false\n")
    assert str(error.value).count("(1 of 2 break it)") == 2


@pytest.mark.long
def test_suite_spells_columns_as_the_file_does(gxe, save, lake, tmp_path):
    from great_expectations.expectations.row_conditions import Column

    header, path = ["Part No", "Unit Price (EUR)", "ITEM"], tmp_path / "in.csv"
    save(
        "append",
        gxe.ExpectTableColumnsToMatchOrderedList(column_list=header),
        gxe.ExpectColumnValuesToBeUnique(column="Part No"),
        gxe.ExpectColumnValuesToBeBetween(column=header[1], max_value=5, row_condition=Column("Part No") > 1),
        gxe.UnexpectedRowsExpectation(unexpected_rows_query="SELECT * FROM {batch} WHERE `Part No` = 13"),
    )
    config = {"quality.suites": str(tmp_path / "suites"), "quality.on.failure": "quarantine"}
    topic = lake.create_topic("parts", key="part_no INT", value="unit_price_eur INT, item STRING", settings=config)
    path.write_text(",".join(header) + "\n1,9,bolt\n2,9,nut\n3,5,pin\n")
    assert topic.append(str(path)).quarantined == 1
    assert [row.key.part_no for row in topic.read().orderBy("offset").collect()] == [1, 3]


def test_only_names_of_the_topic_are_respelled():
    condition = "`Part No` > 0 AND `Other Name` = '`Part No`' AND `QTY` > 0"
    rule = {"type": "expect_column_values_to_be_unique", "kwargs": {"column": "Part No", "row_condition": condition}}
    files = [("append.json", json.dumps({"name": "parts", "expectations": [rule]}))]
    (check,) = parse_suite("parts", "append", files, ["part_no", "qty"]).checks
    assert (check.name, check.columns) == ("column_values_to_be_unique(Part No)", ["part_no"])
    assert check.kwargs["row_condition"] == "`part_no` > 0 AND `Other Name` = '`Part No`' AND `QTY` > 0"


@pytest.mark.long
def test_deletes_at_every_stage(gxe, save, parts, append):
    from great_expectations.expectations.row_conditions import Column

    save("append", gxe.ExpectColumnValuesToNotBeNull(column="item"))
    for stage in ("merge", "table"):
        save(
            stage,
            gxe.ExpectColumnValuesToNotBeNull(column="item", mostly=0.9),
            gxe.ExpectColumnProportionOfNonNullValuesToBeBetween(column="qty", min_value=1),
            gxe.ExpectColumnMaxToBeBetween(column="qty", max_value=5, row_condition=Column("item") == "bolt"),
            gxe.ExpectColumnValuesToMatchLikePattern(column="item", like_pattern="b%", mostly=0.6, severity="info"),
            gxe.ExpectTableColumnsToMatchOrderedList(column_list=["id", "item", "qty"]),
            gxe.ExpectColumnToExist(column="_offset"),
            gxe.UnexpectedRowsExpectation(unexpected_rows_query="SELECT * FROM {batch} WHERE qty IS NULL"),
        )
    parts.configure({"quality.on.failure": "quarantine"})
    appended = append("id,item,qty,_tombstone\n1,bolt,5,false\n2,nut,7,false\n3,,,true\n")
    assert appended.quarantined == 1
    assert "quarantined deletes, so their keys stay live: set quality.deletes=exempt" in str(appended.warnings)
    parts.configure({"quality.deletes": "exempt"})
    assert parts.requeue().records == 1
    assert parts.merge().inserted == 2
    assert [(finding.rule, finding.observed) for finding in parts.check().findings if finding.outcome != "passed"] == [
        ("column_values_to_match_like_pattern(item)", "1 of 2 break it")
    ]
    parts.configure({"quality.deletes": None})
    assert [ADVICE in finding.observed for finding in parts.check().of("failed")] == [True, True, False, True]
    with pytest.raises(GateFailed) as error:
        parts.merge(rebuild=True)
    assert str(error.value).count(ADVICE) == 3


@pytest.mark.long
def test_column_rules_see_each_kind_of_input(gxe, save, parts, append):
    save("append", gxe.ExpectTableColumnsToMatchOrderedList(column_list=["id", "item", "qty"]))
    for name, text, options, columns in [
        ("a.csv", "QTY,Id,note,_tombstone\n5,1,a,false\n", {}, "qty, id, note"),
        ("b.jsonl", '{"qty": 5, "id": 1}\n', {}, "id, qty"),
        ("c.jsonl", '{"key": {"id": 1}, "value": {"item": null}}\n', {}, "id, item"),
        ("d.jsonl", '{"id": 1, "n": 5}\n', {"select": ["* EXCEPT (n)", "n AS qty"]}, "id, qty"),
    ]:
        with pytest.raises(GateFailed, match=rf"the columns are {columns}\)"):
            append(text, name, **options)
    assert append('{"qty": 5, "item": "bolt", "id": 1}\n', "e.jsonl", where="qty > 0").records == 1
    assert parts.append([{"key": {"id": 1}, "value": None}]).records == 1
