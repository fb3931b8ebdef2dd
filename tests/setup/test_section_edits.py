"""``topic configure`` and ``topic copy --take-published`` edit the section of a declared topic."""

import tomllib
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from lakelog import InvalidConfig
from lakelog.api.operations.topics import configuration
from lakelog.project.editing import rename_section
from lakelog.project.settings import load
from lakelog.setup.section_edits import configure_topic

TOML = """[defaults.settings]
segment.ms = 5

[topics.a]  # Ours
order_by = "seen"

[topics.a.settings]
segment.ms = 7  # Short
"""


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "lakelog.toml").write_text(TOML)
    return tmp_path / "lakelog.toml"


def configure(changes, value=None, name="a"):
    """Return the changes that reach the lake."""
    with patch.object(configuration, "configure_topic", lambda topic, settings, value: settings):
        return configure_topic(load(root="main.lake"), name, changes, value, SimpleNamespace)


def test_file_and_lake_get_the_same_change(file, monkeypatch):
    monkeypatch.setenv("OUT", "main.sales")
    changes = {"publish.table": "env:OUT.a", "history.keep": "true"}
    assert configure(changes) == {"publish.table": "main.sales.a", "history.keep": True}
    assert file.read_text() == f'{TOML}"publish.table" = "env:OUT.a"\n"history.keep" = true\n'
    assert configure({"segment.ms": "9"}, "v BIGINT") == {"segment.ms": 9}
    assert (load().topics["a"].value, load().topics["a"].settings["segment.ms"]) == ("v BIGINT", 9)
    assert configure({"segment.ms": None, "history.keep": None}) == {"segment.ms": 5, "history.keep": None}


def test_order_replaces_its_short_form(file):
    assert configure({"compaction.strategy.column": "rev"}) == {"compaction.strategy.column": "rev"}
    expected = {"segment.ms": 7, "compaction.strategy": "column", "compaction.strategy.column": "rev"}
    assert load().topics["a"].settings == expected


def test_file_stays_if_it_is_read_only_or_the_lake_refuses(file):
    def refuse():
        raise InvalidConfig("Refused.")

    with pytest.raises(InvalidConfig, match="Refused"):
        configure_topic(load(), "a", {"segment.ms": "9"}, None, refuse)
    file.chmod(0o444)
    with pytest.raises(InvalidConfig, match='read-only.*put "segment.ms" = 9 in its settings'):
        configure({"segment.ms": "9"})
    assert configure({"segment.ms": "7"}) == {"segment.ms": 7}
    assert configure({"segment.ms": "9"}, name="undeclared") == {"segment.ms": "9"}
    assert file.read_text() == TOML


def test_section_is_renamed_in_any_layout():
    assert rename_section(f"{TOML}[topics.ab]\n", "topics", "a", "b") == TOML.replace("cs.a", "cs.b") + "[topics.ab]\n"
    renamed = rename_section("[topics]\na = {key = 'INT'}\nc = {}\n", "topics", "a", "b")
    assert tomllib.loads(renamed) == {"topics": {"b": {"key": "INT"}, "c": {}}}


@pytest.mark.long
def test_copy_takes_the_section_with_the_table(spark, cli, file, tmp_path):
    file.write_text(
        'root = "./lake"\n[defaults.settings]\npublish.table = true\n'
        '[topics.a]\nkey = "id INT"\nvalue = "qty INT"\nsources = ["./in"]\n'
    )
    Path("in").mkdir()
    assert cli("apply").code == cli("topic configure a segment.ms=9000").code == 0
    assert cli("topic copy a b --take-published --value 'qty BIGINT'").code == 0
    Path("in/1.csv").write_text("id,qty\n1,5000000000\n")
    assert (result := cli("run --all")).code == 0, result.err
    assert list(load().topics) == ["b"]
    assert cli("apply").out == "b: up to date\n"
    published = spark.read.format("delta").load(f"{tmp_path}/lake/a/published")
    assert [(row.id, row.qty) for row in published.collect()] == [(1, 5_000_000_000)]
