"""Each hazard can be allowed alone, and the reference describes it."""

import pickle
from pathlib import Path
from types import SimpleNamespace

import pytest

from lakelog import InvalidRequest
from lakelog.model.acceptance import (
    MAX_ACCEPTED,
    Binding,
    add_ids,
    bind_input,
    bind_offsets,
    find_accepted_offsets,
    never_stop,
    parse_ids,
)
from lakelog.model.config import TopicConfig
from lakelog.model.hazards import Hazard, allow_hint, apply_policy, locate_hazard
from lakelog.model.input_settings import ALLOWABLE_HAZARDS
from lakelog.model.text import command_line_hints
from tests.printed import find_commands, split_command

REFERENCE = Path(__file__).parents[2] / "docs" / "guides" / "stops.md"


def report(kinds, accepted=(), **settings):
    topic = SimpleNamespace(name="t", config=TopicConfig(settings), accepted=accepted)
    return apply_policy(topic, {Hazard(kind, kind=kind): 1 for kind in kinds})


@pytest.mark.parametrize("kind", ALLOWABLE_HAZARDS)
def test_advice_allows_only_that_hazard(kind):
    with command_line_hints(), pytest.raises(InvalidRequest) as stopped:
        report([kind])
    command, _ = find_commands(str(stopped.value))
    advised = dict([split_command(command)[-1].split("=")])
    assert report([kind], **advised) == {}
    with pytest.raises(InvalidRequest) as stopped:
        report(ALLOWABLE_HAZARDS, **advised)
    assert stopped.value.details["hazards"] == [other for other in ALLOWABLE_HAZARDS if other != kind]
    assert f"`{kind}`" in REFERENCE.read_text()


def test_advice_keeps_what_is_already_allowed():
    with pytest.raises(InvalidRequest, match="padded_key,only_keys,late_file"):
        report(["only_keys", "late_file"], **{"input.hazards.allowed": "padded_key"})


def test_the_last_advice_to_allow_covers_every_hazard_of_a_stop():
    topic = SimpleNamespace(name="t", config=TopicConfig({}), accepted=())
    kinds = ["revived_key", "late_file"]
    with command_line_hints(), pytest.raises(InvalidRequest) as stopped:
        apply_policy(topic, {Hazard(kind, kind=kind, fix=f"Run {allow_hint(topic, kind)}."): 1 for kind in kinds})
    *_, allow, _ = find_commands(str(stopped.value))
    assert report(kinds, **dict([split_command(allow)[-1].split("=")])) == {}


def test_a_hazard_needs_a_known_name_and_keeps_it():
    with pytest.raises(ValueError, match="unlisted"):
        Hazard("text", kind="unlisted")
    located = pickle.loads(pickle.dumps(locate_hazard(Hazard("text", kind="late_file"), "a.csv")))
    assert (located, located.kind, located.file) == ("text", "late_file", "a.csv")


def stop(kinds, accepted=()):
    with pytest.raises(InvalidRequest) as stopped:
        report(kinds, accepted)
    return stopped.value


def test_an_accept_covers_one_kind_in_one_input():
    with bind_input(lambda: Binding("day1.csv")), command_line_hints():
        error = stop(["late_file"])
        ids = error.details["accept"]
        assert split_command(find_commands(str(error))[-1])[-4:] == ["resume", "t", "--accept", *ids]
        assert report(["late_file"], parse_ids(ids)) == {"late_file": 1}
        assert stop(["late_file", "only_keys"], ids).details["hazards"] == ["only_keys"]
    with bind_input(lambda: Binding("day2.csv")):
        assert stop(["late_file"], ids).details["accept"] != ids


def test_an_accept_of_a_database_read_covers_its_columns_and_keys():
    def identify(**findings):
        return Hazard("text", kind="dropped_column", **findings).build_id()

    with bind_input(lambda: Binding("read 7", covers_findings=True)):
        assert identify(columns=["a"]) == identify(columns=["a"])
        assert len({identify(columns=["a"]), identify(columns=["b"]), identify(examples=["id=1"])}) == 3


def test_an_accept_of_a_stream_records_where_the_load_ended():
    with bind_input(lambda: bind_offsets("orders 0:10", {"db.orders-0": 25, "1": 7})):
        ids = stop(["revived_key"]).details["accept"]
    assert find_accepted_offsets(parse_ids(ids), "orders 0:10") == {"db.orders-0": 25, "1": 7}
    assert find_accepted_offsets(ids, "orders 0:25") == {}


def test_records_never_stop_unless_a_source_has_bound_them():
    with never_stop():
        assert report(["future_order"]) == {"future_order": 1}
    with bind_input(lambda: Binding("read 1")), never_stop():
        stop(["future_order"])


@pytest.mark.parametrize("policy", ["warn", "ignore"])
def test_some_hazards_stop_under_every_policy(policy):
    topic = SimpleNamespace(name="t", config=TopicConfig({"input.hazards": policy}), accepted=())
    hazard = Hazard("Keys go.", kind="unreadable_keys", always_stops=True, examples=list("abcd"))
    with pytest.raises(InvalidRequest, match=r"Keys go\. For example: a; b; c\. Nothing"):
        apply_policy(topic, {hazard: 0})


@pytest.mark.parametrize("given", ["late_file", "late:0123456789", "late_file:0123 456789", 7, [None]])
def test_a_malformed_id_is_rejected(given):
    with pytest.raises(InvalidRequest, match="is not the id of a hazard"):
        parse_ids(given)


def test_the_oldest_accepts_are_forgotten():
    full = [str(number) for number in range(MAX_ACCEPTED)]
    assert add_ids(full, ["0", "new"]) == [*full[2:], "0", "new"]
