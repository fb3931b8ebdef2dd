"""What a transform gets besides its rows, and the errors that show the line to write. No Spark."""

import datetime
import functools
import pickle
from types import SimpleNamespace

import pytest

from lakelog import Delivery, InvalidConfig, InvalidRequest
from lakelog.ingest.transforms.advice import spell_definition
from lakelog.ingest.transforms.arguments import BoundFunction
from lakelog.ingest.transforms.code_digest import digest_code
from lakelog.ingest.transforms.file_names import check_mapping
from lakelog.ingest.transforms.importing import load_function
from lakelog.model.mapping import RowMapping
from lakelog.model.toml_text import format_value
from lakelog.model.transform import Transform
from lakelog.project.settings import parse_mapping
from lakelog.setup.keywords import parse_source_assignments, parse_source_keywords, tomllib
from lakelog.sources.configured import parse_source
from lakelog.sources.files import deliveries
from lakelog.sources.files.described import describe_files
from lakelog.sources.files.listing import File
from tests.ingest.transforms.shop import write

ROWS = SimpleNamespace(sparkSession="session")
DAY = Delivery("orders", "day1.csv")


def call(function, **arguments):
    return BoundFunction(Transform(function, arguments=arguments), function).call(ROWS, DAY, None)


def parse(**settings):
    return parse_source({"directory": "./in", "transform": "absent:clean", **settings}, "source", "/jobs")


def logged(function):
    return functools.wraps(function)(lambda *args, **kwargs: function(*args, **kwargs))


def with_own_session(function):
    return functools.wraps(function)(lambda *args, **kwargs: function(*args, spark="own", **kwargs))


def with_rows_only(function):
    return functools.wraps(function)(lambda df: function(df, "own"))


class Cleaner:
    def __call__(self, df, delivery):
        return df, delivery


@pytest.mark.parametrize(
    ("function", "arguments", "expected"),
    [
        (lambda df, delivery, *, country: (df, delivery, country), {"country": "DE"}, (ROWS, DAY, "DE")),
        (lambda spark, table, df: (spark, table, df), {"table": "t"}, ("session", "t", ROWS)),
        (lambda df, spark, /, *, delivery: (df, spark, delivery), {}, (ROWS, "session", DAY)),
        (lambda df, **others: others, {"a b": 1}, {"a b": 1}),
        (lambda df, delivery: delivery, {"delivery": "express"}, "express"),
        (logged(lambda df, spark: (df, spark)), {}, (ROWS, "session")),
        (with_own_session(lambda df, delivery, spark: (delivery, spark)), {}, (DAY, "own")),
        (Cleaner(), {}, (ROWS, DAY)),
        (functools.partial(lambda df, spark, n: (spark, n), n=1), {"n": 2}, ("session", 2)),
    ],
)
def test_function_gets_what_it_requires(function, arguments, expected):
    assert call(function, **arguments) == expected


@pytest.mark.parametrize(
    ("function", "expected"),
    [
        (lambda delivery: delivery, ROWS),
        (lambda spark, n=1: spark, ROWS),
        (lambda delivery=None: delivery, ROWS),
        (lambda df, spark=None, delivery="express": (spark, delivery), (None, "express")),
        (lambda *args, **kwargs: (args, kwargs), ((ROWS,), {})),
        (functools.partial(lambda df, spark: spark, spark="own"), "own"),
        (with_own_session(lambda df, spark: spark), "own"),
        (with_rows_only(lambda df, spark: spark), "own"),
        (with_rows_only(lambda df, country: country), "own"),
        (with_own_session(lambda spark_rows, *, spark: spark_rows), ROWS),
        (functools.wraps(lambda spark, df: None)(lambda df, verbose=False: df), ROWS),
    ],
)
def test_function_that_takes_rows_alone_gets_nothing_else(function, expected):
    assert call(function) == expected


def test_each_call_has_its_own_arguments():
    transform = Transform(lambda df, names: names.pop(), arguments={"names": ["a", "b"]})
    bound = BoundFunction(transform, transform.function)
    assert [bound.call(ROWS, None, None) for _ in range(2)] == ["b", "b"]


def clean(df, *, country):
    return spark.table(country)  # noqa: F821


@pytest.mark.parametrize(
    ("function", "arguments", "message"),
    [
        (clean, {}, 'has no value for country.*Set transform_args = {country = "..."} on the source'),
        (logged(clean), {}, "has no value for country"),
        (clean, {"contry": "DE"}, "has no parameter contry. Did you mean country?"),
        (clean, {"df": 1, "country": "DE"}, "no parameter left for the rows"),
        (clean, {"country": "DE"}, r"line \d+: NameError.*`def clean\(df, spark, \*, country\):`"),
        (lambda df, spark: len(1), {}, r"line \d+: TypeError: object of type 'int'"),
        (logged(lambda df, spark: len(1)), {}, r"line \d+: TypeError: object of type 'int'"),
    ],
)
def test_errors_show_what_to_write(function, arguments, message):
    with pytest.raises(InvalidRequest, match=message):
        call(function, **arguments)


def test_global_session_at_the_top_of_a_module(tmp_path):
    write(tmp_path / "silver.py", "TOWNS = spark.table('towns')")
    with pytest.raises(InvalidRequest, match=r"line 1: NameError.*Move that code.*`def clean\(df, spark\):`"):
        with load_function(Transform("silver:clean", str(tmp_path))):
            pass


@pytest.mark.parametrize(
    ("function", "expected"),
    [
        (lambda df, n=1: 0, "lambda df, delivery, n=1:"),
        (lambda df, delivery=None: 0, "lambda df, delivery:"),
        (lambda *frames, **others: 0, "lambda *frames, delivery, **others:"),
        (lambda df, n=1, /: 0, "lambda df, n=1, /, *, delivery:"),
        (functools.partial(clean, country="secret"), "def clean(df, delivery, *, country):"),
    ],
)
def test_suggested_definition_is_the_functions_own(function, expected):
    assert spell_definition(function, "delivery") == expected


@pytest.mark.parametrize(
    ("options", "field"),
    [
        ({"select": "*, INPUT_FILE_NAME() AS file"}, "path"),
        ({"where": "input_file_name() LIKE '%de%'"}, "path"),
        ({"select": "*, _metadata.file_modification_time AS sent"}, "time"),
    ],
)
def test_mapping_cannot_ask_for_the_file(options, field):
    with pytest.raises(InvalidConfig, match=rf"`def clean\(df, delivery, \*, country\):`.*F.lit\(delivery.{field}\)"):
        check_mapping(Transform(clean), RowMapping.of(options.get("select"), options.get("where"), *[None] * 4), ["id"])


def test_mapping_can_read_columns_with_such_names():
    mapping = RowMapping(select=("_metadata.file_name AS a", "input_file_name AS b", "'input_file_name()' AS c"))
    assert check_mapping(Transform(clean), mapping, ["_metadata", "input_file_name"]) is None


@pytest.mark.parametrize(
    ("text", "value"),
    [
        *[(text, text) for text in ("DE", "007", "1.10", "1e3", "nan", "", "2020-01-05", "a,b", "1 # one", "it's")],
        *[("5", 5), ("-0.5", -0.5), ("false", False), ('"5"', "5"), ('["a", 1]', ["a", 1])],
    ],
)
def test_argument_on_the_command_line(text, value):
    keywords = parse_source_assignments({"transform_args.x": text, "transform_args.names.zip": "code"})
    assert repr(keywords) == repr({"transform_args": {"x": value, "names": {"zip": "code"}}})


def test_python_values_reach_the_function_unchanged():
    arguments = {"limit": None, "keys": ("a", "b"), "since": datetime.date(2020, 1, 5)}
    source = {"directory": "./in", **parse_source_keywords({"transform": clean, "transform_args": arguments})}
    settings = parse_mapping({"topics": {"orders": {"sources": [source]}}}, "/lake")
    assert settings.sources["orders"][0].transform.arguments == arguments


def test_arguments_can_be_written_back():
    arguments = {"since": datetime.date(2020, 1, 5), "at": datetime.time(8), "limit": float("inf")}
    assert tomllib.loads(f"a = {format_value(arguments)}") == {"a": arguments}


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"transform": None, "transform_args": {"a": 1}}, "transform_args applies only to a source with a transform"),
        ({"transform_args": "a=1"}, "transform_args must be"),
        ({"transform_args": {"a": [print]}}, r"transform_args.a\[0\] is a builtin.*functools.partial"),
        ({"transform_args": {"a": {1: 2}}}, "transform_args.a is a dict whose keys are not all text"),
    ],
)
def test_rejected_arguments(settings, message):
    with pytest.raises(InvalidConfig, match=message):
        parse(**settings)


def test_arguments_are_in_every_digest_and_never_shown():
    tables = [{}, {"a": "secret", "b": 1}, {"b": 1, "a": "secret"}, {"a": "secret", "b": "1"}]
    sources = [parse(transform=clean, transform_args=table) for table in tables]
    for describe in (lambda source: repr(source.describe_settings()), lambda source: digest_code(source.transform)):
        none, first, reordered, edited = map(describe, sources)
        assert first == reordered
        assert len({none, first, edited}) == 3
        assert "secret" not in first
    assert "transform_args" not in sources[0].describe_settings()


def test_files_dumps_and_messages_are_described():
    def build_file(name, second):
        return File(name, f"/in/{name}", 1, second * 10**9)

    single = deliveries.Delivery("de/a 1%.csv", [build_file("de/a 1%.csv", 1)])
    dump = deliveries.Delivery("day2/*", [build_file("day2/part-0.csv", 3), build_file("day2/part-1.csv", 2)])
    describe = describe_files("orders", "/in/", [single, dump])
    epoch = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)

    first = describe("000000000 file:///in/de/a%201%25.csv")
    assert first == Delivery("orders", "a 1%.csv", "/in/de/a 1%.csv", epoch.replace(second=1))
    assert describe("file:/in/day2/part-1.csv") == Delivery("orders", "day2/*", "/in/day2/*", epoch.replace(second=3))
    assert b"lakelog" not in pickle.dumps(first)
    assert vars(pickle.loads(pickle.dumps(first))) == vars(first)
    kafka = parse_source({"kafka": "events", "bootstrap_servers": "127.0.0.1:9", "transform": clean}, "source", "/")
    assert kafka.deliver("orders", None).describe("events-0") == Delivery("orders", "kafka://127.0.0.1:9/events")
