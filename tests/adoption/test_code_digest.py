"""Which edits count as a change of a transform's code."""

import functools
import linecache
import runpy

import pytest

from lakelog.ingest.transforms.code_digest import digest_code, may_mention
from lakelog.model.transform import Transform

FILES = {
    "silver.py": """
import rates
from masks import hide
from units import *

try:
    from labels import LABEL
except ImportError:
    LABEL = "none"

LIMIT = 5
NAMES = {}
NAMES["a"] = "b"
rows = "unrelated"

def narrow(rows):
    return rows.filter(rows.qty < LIMIT).replace(NAMES)

def clean(rows):
    return hide(narrow(rows), rates.VAT).select(GRAMS, LABEL)

def main(lake):
    lake.adopt("orders", transform=clean, trial=True)
""",
    "masks.py": "def hide(rows, rate):\n    return rows.drop('mail')\n\ndef other():\n    return 'unused'\n",
    "units.py": "from silver import *\nGRAMS = 1000\nOUNCES = 16\n",
    "labels.py": "LABEL = 'north'\n",
    "rates.py": "VAT = 19\n",
}


@pytest.fixture
def folder(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    return tmp_path


@pytest.mark.parametrize(
    ("old", "new", "counts"),
    [
        ("hide(narrow(rows)", "hide((rows)", True),
        ("qty <", "qty <=", True),
        ("LIMIT = 5", "LIMIT = 0", True),
        ('"b"', '"c"', True),
        ("'mail'", "'phone'", True),
        ("VAT = 19", "VAT = 7", True),
        ("1000", "100", True),
        ("north", "south", True),
        ("OUNCES = 16", "OUNCES = 12", False),
        ("def clean(rows):", "# Reviewed.\n\ndef clean(rows):  ", False),
        (", trial=True", "", False),
        ("unrelated", "other", False),
        ("unused", "other", False),
    ],
)
def test_only_the_code_that_the_function_uses_counts(folder, old, new, counts):
    transform = Transform("silver:clean", str(folder))
    before = digest_code(transform)
    (name,) = [name for name, text in FILES.items() if old in text]
    (folder / name).write_text(FILES[name].replace(old, new))
    assert before is not None
    assert (digest_code(transform) != before) is counts


@pytest.mark.parametrize(("package", "is_possible"), [("company.totals", True), ("pyspark.sql.functions", False)])
def test_an_installed_helper_may_do_anything(tmp_path, package, is_possible):
    (tmp_path / "job.py").write_text(f"from {package} import tidy\n\ndef clean(rows):\n    return tidy(rows)\n")
    assert may_mention(Transform("job:clean", str(tmp_path)), ["group"]) is is_possible


def test_a_function_and_its_name_have_one_digest(tmp_path):
    (tmp_path / "job.py").write_text("RATE = 2\n\ndef clean(rows):\n    return rows * RATE\n")
    clean = runpy.run_path(str(tmp_path / "job.py"))["clean"]
    functions = ("job:clean", clean, functools.partial(clean))
    assert len({digest_code(Transform(function, str(tmp_path))) for function in functions} - {None}) == 1
    assert digest_code(Transform(clean)) is not None


def test_a_lambda_in_a_notebook_cell_is_found(monkeypatch):
    def digest_cell(text):
        monkeypatch.setitem(linecache.cache, "<cell>", (len(text), None, [text], "<cell>"))
        names = {}
        exec(compile(text, "<cell>", "exec"), names)
        return digest_code(Transform(names["options"]["transform"]))

    cell = "options = dict(transform=lambda rows: rows.limit(1), trial=True)\n"
    assert digest_cell(cell) == digest_cell(cell.replace("True", "False")) != digest_cell(cell.replace("1", "2"))


def test_code_that_cannot_be_found_has_no_digest(folder):
    (folder / "broken.py").write_text("def clean(")
    for function in ("missing:clean", "silver:missing", "broken:clean", len, eval("lambda rows: rows")):
        assert digest_code(Transform(function, str(folder))) is None
