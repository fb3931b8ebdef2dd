"""Mapping options in Python, lakelog.toml and jobs, without Spark."""

import pytest

from lakelog import InvalidConfig
from lakelog.job.commands.commands import _resolve_sources
from lakelog.job.commands.parameters import parse
from lakelog.model.mapping import RowMapping, find_references, split_conjuncts
from lakelog.project.settings import Settings
from lakelog.sources.configured import parse_sources


def test_select_splits_only_at_top_level_commas():
    items = ("`a,b` AS id", "concat(x, ',') AS y", "'it\\'s, ok' AS z", "* EXCEPT (p, q)")
    assert RowMapping.of(", ".join(items)).select == RowMapping.of(list(items)).select == items


def test_references_exclude_strings_functions_and_aliases():
    assert find_references("upper(a.`b c`) || 'd' /* e */ AS f") == [("a", "b c")]


def test_columns_from_the_clock_are_traced_through_select():
    mapping = RowMapping.of(
        "*, current_date AS a, year(a) AS b, unix_timestamp() c, seen AS d, 0 AS loaded,"
        " upper(uuid) AS e, 'now()' AS f, unix_timestamp(at) AS g"
    )
    assert mapping.trace_volatile(()) == ["a", "b", "c"]
    assert mapping.trace_volatile(["seen", "loaded"]) == ["seen", "a", "b", "c", "d"]


def test_only_unchanged_columns_keep_the_topic_type():
    mapping = RowMapping.of("*, order_id AS id, cents / 100 AS price, NULL AS note")
    assert mapping.trace_columns({"id": 1, "price": 2, "note": 3, "item": 4}) == {"order_id": 1, "item": 4}


@pytest.mark.parametrize(
    "terms",
    [
        ["a = 'x AND y'", "(b AND c OR d)", "e BETWEEN 1 AND 2", "CASE WHEN f AND g THEN true END"],
        ["a AND b OR c"],
        ["end > 1 AND (a AND b)"],
    ],
)
def test_condition_splits_at_top_level_and(terms):
    assert split_conjuncts(" AND ".join(terms)) == terms


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ({"select": []}, "select must be a Spark SQL expression"),
        ({"select": "a,"}, "select must be a Spark SQL expression"),
        ({"where": True}, "where must be a Spark SQL expression, got True"),
        ({"select": "rank() over (ORDER BY a) AS b"}, "window function.*transform"),
        ({"where": "a IN (SELECT 1)"}, "subquery"),
        ({"preset": "aws"}, "preset must be 'dms'"),
        ({"delete_if": "a"}, "Did you mean delete_when"),
        ({"decode": "debezum"}, "Did you mean debezium"),
    ],
)
def test_invalid_source_setting(setting, message):
    with pytest.raises(InvalidConfig, match=message):
        parse_sources([{"directory": "in", **setting}], where="sources", folder="/")


def test_job_options_override_the_mapping_of_every_source():
    entries = [{"directory": "in"}, {"table": "./t"}, {"kafka": "t", "bootstrap_servers": "localhost:9092"}]
    sources = parse_sources(
        [{**entry, "select": ["a"], "where": "b"} for entry in entries], where="sources", folder="/"
    )
    arguments = parse(["append", "--topic", "t", "--where", "c", "--delete-when", "d", "--decode", "json"])
    resolved = _resolve_sources(arguments, Settings(root="/lake", sources={"t": sources}))
    assert [source.mapping for source in resolved] == [RowMapping(("a",), "c", "d")] * 3
    assert (resolved[0].decode, resolved[2].decode) == (None, {"key": "json", "value": "json"})


def test_excluded_columns_are_read_by_no_expression():
    assert RowMapping.of("* EXCEPT (Body, `a b`, no, shop, c.d), no AS id", where="shop = 1").excluded == {
        "body",
        "a b",
    }
    assert RowMapping.of("id").excluded == RowMapping.of("*").excluded == set()
