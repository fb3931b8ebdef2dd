"""Which changes of a mapping the rows that a backfill copies would bypass."""

from types import SimpleNamespace

from lakelog.backfill.mapping_changes import find_changes
from lakelog.sources import loaded_with
from lakelog.sources.configured import parse_source


def find(monkeypatch, *changes, **options):
    monkeypatch.setattr(loaded_with, "list_changes", lambda *_: [loaded_with.LoadChange("/in", *c) for c in changes])
    monkeypatch.setattr(loaded_with, "list_changes_of_removed", lambda *_: [])
    live = SimpleNamespace(properties=loaded_with.start_record([]))
    return find_changes(live, [parse_source({"directory": "/in", **options}, "source", "/")])


def test_a_condition_is_not_applied_to_another_column_that_is_stored_under_its_name(monkeypatch):
    found = find(monkeypatch, ("where", None, "amount > 0"), select="id, net AS amount", where="amount > 0")
    assert (found.where, found.reasons) == (None, ['where of /in was not set, and is "amount > 0"'])


def test_only_a_column_with_another_expression_is_recomputed(monkeypatch):
    before = ["trim(name) AS name", "mail"]
    after = ["id", "trim(name) AS name", "lower(mail) AS mail"]
    assert find(monkeypatch, ("select", before, after)).columns == {"mail"}
