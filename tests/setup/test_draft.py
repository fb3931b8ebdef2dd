"""Sections are added to lakelog.toml and edited without touching the rest, and order_by declares an ordering."""

import tomllib

import pytest

from lakelog import InvalidConfig
from lakelog.project.draft import ConfigDraft
from lakelog.project.settings import load

BEFORE = """# Our lake
root = "./lake"

[topics.orders]
# old
key = "id INT"

[[topics.orders.sources]]
directory = "./old"

# Prices come from the ERP.
[topics.prices]
sources = ["./prices"]
"""


@pytest.fixture
def file(tmp_path):
    return tmp_path / "lakelog.toml"


def put(file, text, name, section, comments=None):
    file.write_bytes(text.encode())
    draft = ConfigDraft(root=None, config=str(file))
    draft.put("topics", name, section, comments)
    draft.write()
    return file.read_bytes().decode()


def test_new_section_goes_at_the_end(file):
    section = {"sources": [{"directory": "./in", "delete_when": 'op = "D"'}]}
    added = '\n[topics.new]\n# New.\nsources = [{directory = "./in", delete_when = "op = \\"D\\""}]\n'
    assert put(file, BEFORE, "new", section, {"sources": "New."}) == BEFORE + added


def test_comment_above_the_next_section_stays_there(file):
    section = {"key": "id INT", "sources": [{"directory": "./old", "where": "id > 0"}]}
    assert put(file, BEFORE, "orders", section) == BEFORE.replace('"./old"\n', '"./old"\nwhere = "id > 0"\n')
    edited = put(file, BEFORE, "orders", {"key": "id INT"})
    assert "./old" not in edited
    assert edited.endswith(BEFORE[BEFORE.index("\n# Prices") :])


def test_file_saved_on_windows_keeps_its_line_endings(file):
    saved = BEFORE.replace("\n", "\r\n")
    assert put(file, f"\ufeff{saved}", "prices", {"sources": ["./new"]}) == saved.replace("./prices", "./new")


LAYOUTS = [
    "[topics]\na = {key = 'id INT', sources = ['./x']}\n",
    "[topics]\na.key = 'id INT'\na.settings.input.hazards = 'warn'\n",
    "[topics.a]\nsettings.input.hazards = 'warn'\nsettings.publish.table = true\n",
    "[topics.a]\nkey = 'INT'\n[topics.c]\nkey = 'INT'\n[topics.a.settings]\n'input.hazards' = 'warn'\n",
    "[topics.a]\nkey = 'INT'\n[session]\nmemory = '1g'\n[[topics.a.sources]]\ndirectory = './x'\n",
    "[topics.a.settings.input]\nhazards = 'warn'\n",
    "[[topics.a.sources]]\ndirectory = './x'\nwhere = '''tags\n[0]\n= 1'''\n[[topics.a.sources]]\ndirectory = './y'\n",
    "[topics.a]\nsources = [\n  './x',  # one\n  {directory = './y'},\n]\n",
]
SECTIONS = [
    {"key": "id BIGINT"},
    {"key": "INT", "value": "v INT", "settings": {"input.hazards": "fail"}, "sources": ["./in"]},
    {"sources": [{"directory": "./x", "sync": True}], "order_by": ["a", "b"], "settings": {}},
    {"sources": [{"directory": "./z"}, {"directory": "./y", "where": "a"}], "partitions": 2},
    {"sources": ["./x", "./y", {"directory": "./z"}], "settings": {"input": {"hazards": "fail"}}},
]


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("section", SECTIONS)
def test_any_layout_can_be_edited(file, layout, section):
    text = f"root = './lake'\n{layout}\n# Prices\n[topics.b]\nkey = 'INT'\n"
    expected = tomllib.loads(text)
    expected["topics"]["a"] = section
    assert tomllib.loads(put(file, text, "a", section)) == expected


@pytest.mark.parametrize("order_by", ['"day, revision"', '["day", "revision"]'])
def test_order_by_overrides_the_defaults(file, order_by):
    file.write_text(f'[defaults.settings]\n"compaction.strategy" = "timestamp"\n[topics.a]\norder_by = {order_by}\n')
    settings = load(config=str(file)).topics["a"].settings
    assert settings == {"compaction.strategy": "column", "compaction.strategy.column": "day,revision"}


def test_order_by_must_agree_with_the_settings(file):
    file.write_text('[topics.a]\norder_by = "day"\nsettings = {"compaction.strategy" = "offset"}\n')
    with pytest.raises(InvalidConfig, match="topics.a: Ordering by day contradicts compaction.strategy=offset"):
        load(config=str(file))


def test_editing_keeps_the_place_and_the_comments_of_a_section(file):
    text = (
        "root = './lake'\n\n# From the shop\n[topics.a]  # Ann's\n# Never reused\nkey = 'id INT'  # see the wiki\n"
        "sources = [\n  # nightly\n  './in#1',  # by SFTP\n]\n\n[topics.a.settings]\n# For now\n"
        "'input.hazards' = 'warn'\n\n# Prices\n[topics.b]\nkey = 'INT'\n# The end\n"
    )
    section = {"key": "id BIGINT", "sources": ["./in"], "settings": {"input.hazards": "fail", "publish.table": True}}
    expected = text.replace("'id INT'", '"id BIGINT"').replace("'./in#1'", '"./in"')
    assert put(file, text, "a", section) == expected.replace("'warn'\n", '"fail"\n"publish.table" = true\n')
