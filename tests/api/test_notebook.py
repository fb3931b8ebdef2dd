"""What a notebook user sees: completions, help and printed results."""

import datetime
import inspect
import re
from dataclasses import replace

import pytest
from IPython.core.completer import provisionalcompleter
from IPython.core.interactiveshell import InteractiveShell

import lakelog
from lakelog import (
    Appended,
    Lake,
    Position,
    ResultList,
    Run,
    Step,
    Taken,
    TakenBatch,
    Topic,
    TopicDescription,
    Verified,
)
from lakelog.model.results.result import RuleName
from lakelog.storage.catalog import Restriction


def test_completion_offers_only_public_names(tmp_path):
    shell = InteractiveShell(user_ns={"lakelog": lakelog}, ipython_dir=str(tmp_path))
    shell.Completer.use_jedi = False
    with provisionalcompleter():
        offered = {item.text.rpartition(".")[2] for item in shell.Completer.completions("lakelog.", 8)}
    assert offered == set(lakelog.__all__)


@pytest.mark.parametrize("owner", [Lake, Topic])
def test_help_lists_every_method_under_one_task(owner):
    listing = re.sub(r"[A-Z][\w ]*:", "", inspect.getdoc(owner).partition("Methods by task:")[2])
    members = inspect.getmembers(owner, lambda member: inspect.isfunction(member) or isinstance(member, property))
    assert sorted(re.findall(r"\w+", listing)) == [name for name, _ in members if not name.startswith("_")]


def test_results_print_their_main_fields():
    appended = Appended("t", {0: (0, 2)}, version=1, records=2, batch="b", warnings={"<b>Odd.": 1})
    assert repr(appended) == (
        "Appended(topic='t', records=2, offsets={0: (0, 2)}, batch='b', quarantined=0, warnings={'<b>Odd.': 1}, ...)"
    )
    assert "<tr><td>records</td><td>2</td></tr>" in appended._repr_html_()
    assert "<b>" not in appended._repr_html_()
    assert appended.to_dict()["version"] == 1
    assert repr(Position({0: 3}, 0, "u")) == "Position(offsets={0: 3}, epoch=0, uuid='u')"
    assert "problems=['p', 'p', 'p', 'p', 'p', and 2 more]" in repr(Verified("t", 1, 1, 1, ["p"] * 7, []))
    assert "<td>One.<br>Two.</td>" in Verified("t", 1, 1, 1, ["One.", "Two."], [])._repr_html_()


def test_dictionary_of_a_result_has_plain_text():
    maintained = lakelog.Maintained("t", {}, [], [], [], [], [Restriction("t: no VACUUM.", "no VACUUM")])
    assert [(type(text), text) for text in maintained.to_dict()["skipped"]] == [(str, "t: no VACUUM.")]


def test_printed_fields_exist():
    for name in lakelog.__all__:
        result = getattr(lakelog, name)
        for shown in getattr(result, "_SHOWN", ()):
            assert shown in result.__dataclass_fields__ or hasattr(result, shown), (name, shown)
    assert "config" not in TopicDescription._SHOWN


def test_list_of_results_is_a_list_that_shows_a_table(stored):
    snapshots = stored.snapshots()

    assert isinstance(snapshots, list)
    assert snapshots._repr_html_().count("<tr>") == 1 + len(snapshots)
    assert f"<td>{snapshots[0].created_at.isoformat()}</td>" in snapshots._repr_html_()
    assert ResultList()._repr_html_() is None


def test_run_shows_its_steps_warnings_and_table():
    warnings = {RuleName("Amounts are positive."): 1, "Ignored the column <note>": 0}
    source = Taken("orders", "./in", 1, 10, 2, {}, [TakenBatch(["a.csv"], 10, 1, 2, {}, warnings=warnings)])
    steps = [Step("append", "done", 1.0, {"sources": [source.to_dict()]})]
    time = datetime.datetime(2024, 5, 6)
    run = Run("id", "orders", "shop", "done", 0, time, time, 1.0, None, {}, {}, {}, steps, {}, {})

    page = ResultList([replace(run, published={"table": "shop.orders_published", "state": "current"})])._repr_html_()

    assert "<td>append</td><td>2 records from 1 file</td>" in page
    assert "Warning: 1 record failed rule Amounts are positive." in page
    assert "Warning: Ignored the column &lt;note&gt;" in page
    assert "Published table: shop.orders_published (current)" in page
