"""Sections are added to lakelog.toml and replaced without touching the rest, and order_by declares an ordering."""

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


def test_replacing_keeps_other_sections_and_comments(file):
    file.write_text(BEFORE)
    draft = ConfigDraft(root=None, config=str(file))
    draft.put("topics", "orders", {"sources": [{"directory": "./in", "delete_when": 'op = "D"'}]}, {"sources": "New."})
    draft.write()
    assert file.read_text() == (
        '# Our lake\nroot = "./lake"\n\n# Prices come from the ERP.\n[topics.prices]\nsources = ["./prices"]\n\n'
        '[topics.orders]\n# New.\nsources = [{directory = "./in", delete_when = "op = \\"D\\""}]\n'
    )


def test_inline_section_is_not_replaced(file):
    file.write_text('root = "./lake"\n[topics]\norders = {key = "id INT"}\n')
    with pytest.raises(InvalidConfig, match="no section of its own"):
        ConfigDraft(root=None, config=str(file)).put("topics", "orders", {"key": "id BIGINT"})


@pytest.mark.parametrize("order_by", ['"day, revision"', '["day", "revision"]'])
def test_order_by_overrides_the_defaults(file, order_by):
    file.write_text(f'[defaults.settings]\n"compaction.strategy" = "timestamp"\n[topics.a]\norder_by = {order_by}\n')
    settings = load(config=str(file)).topics["a"].settings
    assert settings == {"compaction.strategy": "column", "compaction.strategy.column": "day,revision"}


def test_order_by_must_agree_with_the_settings(file):
    file.write_text('[topics.a]\norder_by = "day"\nsettings = {"compaction.strategy" = "offset"}\n')
    with pytest.raises(InvalidConfig, match="topics.a: Ordering by day contradicts compaction.strategy=offset"):
        load(config=str(file))


def test_updating_keeps_the_place_and_the_comments_of_a_section(file):
    start = "root = './lake'\n\n# From the shop\n[topics.a]  # Ann's\n# Never reused\nkey = 'id INT'  # see the wiki\n"
    end = "\n# Prices\n[topics.b]\nkey = 'INT'\n# The end\n"
    sources = "sources = [\n  # nightly\n  './in#1',  # by SFTP\n]\n"
    file.write_text(f"{start}{sources}\n[topics.a.settings]\n# For now\ninput.hazards = 'warn'\n{end}")
    draft = ConfigDraft(root=None, config=str(file))
    draft.update("topics", "a", {"key": "id INT", "sources": ["./in"], "settings": {"input.hazards": "fail"}}, {})
    draft.write()
    changed = '# nightly\n# by SFTP\nsources = ["./in"]\n# For now\nsettings = {"input.hazards" = "fail"}\n'
    assert file.read_text() == start + changed + end


def test_replacing_takes_no_line_of_a_value_for_a_header(file):
    file.write_text(
        "root = './lake'\n\n# Topics\n[topics.a]\n[[topics.a.sources]]\ndirectory = './in'\n"
        "where = '''tags\n[0]\n= 1'''\n"
    )
    draft = ConfigDraft(root=None, config=str(file))
    draft.put("topics", "a", {"key": "INT"})
    draft.write()
    assert file.read_text() == "root = './lake'\n\n# Topics\n\n[topics.a]\nkey = \"INT\"\n"
