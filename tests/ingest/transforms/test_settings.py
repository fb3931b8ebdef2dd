"""The setting ``transform``, and the import of its module."""

import functools
import json
import re
import subprocess
import sys

import pytest

from lakelog import InvalidConfig, InvalidRequest
from lakelog.ingest.transforms.importing import load_function
from lakelog.model.mapping import RowMapping
from lakelog.model.transform import Transform
from lakelog.sources.configured import parse_source
from tests.ingest.transforms.shop import join_towns, write

FOLDER = {"directory": "./in"}
TABLE = {"table": "shop.bronze"}
KAFKA = {"kafka": "orders", "bootstrap_servers": "127.0.0.1:9092"}


def parse(settings):
    return parse_source({"transform": "absent:clean", **settings}, "source", "/jobs")


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({**TABLE, "ignore_nulls": True}, "combined with partial"),
        ({**FOLDER, "partial": True}, "combined with partial"),
        ({**FOLDER, "preset": "dms"}, "combined with preset"),
        ({**FOLDER, "decode": "debezium"}, "combined with decode"),
        ({**KAFKA, "decode": "maxwell"}, "combined with a change format"),
        ({**KAFKA, "mirror": True}, "combined with mirror"),
        ({"jdbc": "jdbc:postgresql://127.0.0.1/shop", "table": "orders"}, "does not apply to a jdbc source"),
        *[({**FOLDER, "transform": text}, "MODULE:FUNCTION") for text in ("silver", "silver.py:clean", "a/b:c", "", 3)],
        ({**FOLDER, "input_types": {"id": 3}}, "input_types.id must be a SQL type"),
        ({**FOLDER, "transform": None, "input_types": {"id": "INT"}}, "only to a source with a transform"),
    ],
)
def test_rejected_settings(settings, message):
    with pytest.raises(InvalidConfig, match=message):
        parse(settings)


def test_options_of_a_command_are_checked_too():
    with pytest.raises(InvalidConfig, match="combined with mirror"):
        parse(KAFKA).override({"mirror": True})
    with pytest.raises(InvalidConfig, match="combined with partial"):
        parse(FOLDER).with_mapping(RowMapping(partial=True))


def test_settings_name_the_function_without_importing_it():
    assert parse(TABLE).removed_rows == "ignore"
    assert parse({**TABLE, "removed_rows": "delete"}).removed_rows == "delete"
    described = parse({**KAFKA, "transform": functools.partial(join_towns, how="inner")}).describe_settings()
    assert json.loads(json.dumps(described))["transform"] == "tests.ingest.transforms.shop:join_towns"


def call(reference, folder):
    with load_function(Transform(reference, str(folder))) as function:
        return function(None)


def test_each_configuration_has_its_own_current_module(tmp_path):
    path = list(sys.path)
    for number, folder in enumerate("aab"):
        write(tmp_path / folder / "steps" / "silver.py", "from rates import RATE\nclean = lambda df: RATE")
        write(tmp_path / folder / "rates.py", f"RATE = {number}")
        assert call("steps.silver:clean", tmp_path / folder) == number
    assert call("json:dumps", tmp_path) == "null"
    assert sys.path == path


def test_pickled_function_needs_no_files(tmp_path):
    from pyspark import cloudpickle

    write(tmp_path / "rates.py", "def double(number):\n    return 2 * number")
    write(tmp_path / "silver.py", "import rates\ndef clean(number):\n    return rates.double(number)")
    with load_function(Transform("silver:clean", str(tmp_path))) as function:
        pickled = cloudpickle.dumps(function)
    script = "import pickle, sys; print(pickle.load(sys.stdin.buffer)(21))"
    assert subprocess.check_output([sys.executable, "-c", script], input=pickled) == b"42\n"


@pytest.mark.parametrize(
    ("file", "text", "error", "message"),
    [
        ("other", "", InvalidConfig, "There is no module silver"),
        ("silver", "def cleen(df): ...", InvalidConfig, "has no function clean. Did you mean"),
        ("silver", "\n#\nimport nowhere", InvalidRequest, "silver.py, line 2: ModuleNotFoundError"),
        ("silver", "def clean(:", InvalidRequest, "silver.py, line 1: SyntaxError"),
        ("silver", "raise SystemExit(0)", InvalidRequest, "silver.py, line 1: SystemExit"),
    ],
)
def test_import_errors(tmp_path, file, text, error, message):
    write(tmp_path / f"{file}.py", text)
    with pytest.raises(error, match=re.escape(message)):
        call("silver:clean", tmp_path)


def test_module_with_a_taken_name(tmp_path):
    write(tmp_path / "json.py", "dumps = print")
    with pytest.raises(InvalidConfig, match="another module named json"):
        call("json:dumps", tmp_path)
