"""A replacement that release 0.10.0 left unfinished loses no row. See write_replacements_8d7f0c85.py."""

from pathlib import Path

import pytest

from tests.compatibility.write_replacements_8d7f0c85 import ERASED_KEY, REPLACE
from tests.printed import run_printed
from tests.properties.incidents.operators import read_rows
from tests.tables import unpack_lake

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

ARCHIVE = Path(__file__).parent.parent / "data" / "replacements-8d7f0c85.tar.gz"
ROWS = [(1, 10), (2, 21), (3, 30), (ERASED_KEY, 40)]


@pytest.fixture
def succeed(spark, cli, tmp_path, monkeypatch):
    """Upgrade the project, and return a function that runs commands which must succeed."""

    def run(*commands):
        for command in commands:
            result = cli(command)
            assert result.code == 0, result

    unpack_lake(ARCHIVE, tmp_path)
    monkeypatch.chdir(tmp_path)
    run("lake upgrade")
    return run


def read(topic):
    return sorted((row["id"], row["qty"]) for row in read_rows(f"lake/{topic}/published"))


def test_a_replaced_topic_is_published_once_it_has_loaded_its_sources(succeed, cli):
    before = read("unloaded")
    assert "has not loaded its sources to their end" in cli("publish unloaded").err
    assert read("unloaded") == before

    succeed("quarantine requeue unloaded --rule REPLACED", "run unloaded")
    assert read("unloaded") == ROWS[:3]

    Path("in/3.csv").write_text(f"id,qty\n{ERASED_KEY},41\n")
    succeed("run unloaded")
    assert read("unloaded") == [*ROWS[:3], (ERASED_KEY, 41)]


def test_apply_creates_the_successor_of_a_deleted_topic_with_its_rows(succeed):
    succeed("apply applied")
    assert read("applied") == ROWS
    succeed("quarantine requeue applied --rule REPLACED", "run applied")
    assert read("applied") == ROWS


def test_a_repeated_replacement_stops_until_the_rows_are_requeued(succeed, cli):
    stopped = cli(f"init repeated {REPLACE}")
    assert (stopped.code, "left 1 row in the quarantine" in stopped.err) == (4, True), stopped
    assert read("repeated") == ROWS

    run_printed(cli, stopped.err, "quarantine requeue")
    succeed("backfill repeated")
    assert read("repeated") == ROWS
    assert isinstance(read("repeated")[0][1], float)
