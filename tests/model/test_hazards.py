"""Each hazard can be allowed alone, and the reference describes it."""

import pickle
from pathlib import Path
from types import SimpleNamespace

import pytest

from lakelog import InvalidRequest
from lakelog.model.config import TopicConfig
from lakelog.model.hazards import Hazard, apply_policy, locate_hazard
from lakelog.model.input_settings import ALLOWABLE_HAZARDS
from lakelog.model.text import command_line_hints
from tests.printed import find_commands, split_command

REFERENCE = Path(__file__).parents[2] / "docs" / "guides" / "data-quality.md"


def report(kinds, **settings):
    topic = SimpleNamespace(name="t", config=TopicConfig({"input.hazards": "fail", **settings}))
    return apply_policy(topic, {Hazard(kind, kind=kind): 1 for kind in kinds})


@pytest.mark.parametrize("kind", ALLOWABLE_HAZARDS)
def test_advice_allows_only_that_hazard(kind):
    with command_line_hints(), pytest.raises(InvalidRequest) as stopped:
        report([kind])
    (command,) = find_commands(str(stopped.value))
    advised = dict([split_command(command)[-1].split("=")])
    assert report([kind], **advised) == {}
    with pytest.raises(InvalidRequest) as stopped:
        report(ALLOWABLE_HAZARDS, **advised)
    assert stopped.value.details["hazards"] == [other for other in ALLOWABLE_HAZARDS if other != kind]
    assert f"`{kind}`" in REFERENCE.read_text()


def test_advice_keeps_what_is_already_allowed():
    with pytest.raises(InvalidRequest, match="padded_key,only_keys,late_file"):
        report(["only_keys", "late_file"], **{"input.hazards.allowed": "padded_key"})


def test_a_hazard_needs_a_known_name_and_keeps_it():
    with pytest.raises(ValueError, match="unlisted"):
        Hazard("text", kind="unlisted")
    located = pickle.loads(pickle.dumps(locate_hazard(Hazard("text", kind="late_file"), "a.csv")))
    assert (located, located.kind, located.file) == ("text", "late_file", "a.csv")
