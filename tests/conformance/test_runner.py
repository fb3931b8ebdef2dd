"""The runner's failure reports, tested on an in-memory topic."""

import json
from collections import Counter
from unittest.mock import Mock

import pytest

from tests.conformance import cases, runner
from tests.conformance.script import build_script


def make_case(name, expected_count):
    steps = [
        {"do": "append", "records": [{"key": None, "value": "x"}]},
        {"do": "expect", "counts": {"unkeyed": expected_count}},
    ]
    return cases.Case(name, "", (), steps)


def use_fake_lake(monkeypatch, count=len):
    def open_lake(*args, **kwargs):
        counts = Counter()

        def append(records):
            counts["unkeyed"] += count(records)
            return Mock(offsets={record["partition"]: (0, 1) for record in records})

        topic = Mock(append=append, status=lambda: Mock(counts=counts))
        return Mock(create_topic=Mock(return_value=topic), topic=Mock(return_value=topic))

    monkeypatch.setattr(runner, "Lake", open_lake)
    monkeypatch.setattr(runner, "StateReader", Mock())


def test_wrong_count_fails_only_its_case(monkeypatch):
    use_fake_lake(monkeypatch)
    group = [make_case("before", 1), make_case("wrong", 0), make_case("after", 1)]
    assert len({build_script(case).signature for case in group}) == 1, "the cases must share a topic"
    assert runner.run(None, "", group) == {
        "before": [],
        "wrong": ["step 2: count unkeyed\n    expected 0\n    actual   1"],
        "after": [],
    }


def test_wrong_total_fails_even_if_cases_pass_separately(monkeypatch):
    use_fake_lake(monkeypatch, count=lambda records: 1)
    message = "fails only in a shared topic: AssertionError: count unkeyed: expected a total of 2, got 1"
    assert runner.run(None, "", [make_case("a", 1), make_case("b", 1)]) == {"a": [message], "b": [message]}


@pytest.mark.parametrize(
    ("step", "message"), [({"do": "compact"}, "step 'compact'"), ({"do": "expect", "lates": []}, "field 'lates'")]
)
def test_unknown_name_is_rejected(tmp_path, step, message):
    content = {"format": 1, "cases": [{"id": "X", "says": "", "rules": [], "steps": [step]}]}
    (tmp_path / "cases.json").write_text(json.dumps(content))
    with pytest.raises(ValueError, match=f"case X has an unknown {message}"):
        cases.load_cases(tmp_path)
