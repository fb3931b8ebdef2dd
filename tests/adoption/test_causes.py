"""The ordered rules that give a differing key its cause, and what a switch then does with its row."""

import random

import pytest

from lakelog.comparison.causes import KEY_FACTS, RULES, Facts, decide, find_rule

SHOWS = "has_row shows_record is_explained"
OUTDATED = f"{SHOWS} is_older"
TIED = f"{SHOWS} is_tie is_not_older"
FILLED = f"{SHOWS} is_read is_not_older has_other_filling"
STOPS = "stops"
KEEPS = "keeps the row"
APPLIES = "applies the winner"
ASKS = "asks"


def build(names, unedited=None):
    """Return the facts with these names. With ``unedited``, the key is edited, and "" makes it equal without that."""

    def encode(text):
        assert set(text.split()) <= set(KEY_FACTS)
        return "".join(str(int(name in text.split())) for name in KEY_FACTS)

    return Facts.parse(encode(names) + ("" if unedited is None else f"/{encode(unedited) if unedited else ''}"))


def predict_switch(ruling):
    if ruling.rule.disagreement:
        return STOPS
    kept = [ruling.keeps_row(corrects=corrects) for corrects in (False, True)]
    return KEEPS if all(kept) else ASKS if any(kept) else APPLIES


# The facts, the cause or the kind of disagreement, and what the switch does.
CASES = {
    "erased": (build("has_row is_erased is_read"), "erased", APPLIES),
    "two rows": (build("has_row has_copies is_read"), "mistake", ASKS),
    "unread update": (build(OUTDATED), "pending", APPLIES),
    "unread insert": (build("is_explained"), "pending", APPLIES),
    "unread update beside an open clause": (build(f"{OUTDATED} has_open_clause"), "pending", APPLIES),
    "late record": (build(f"{OUTDATED} is_read"), "mistake", ASKS),
    "late record beside an open clause": (build(f"{OUTDATED} is_read has_open_clause"), "mistake", ASKS),
    "late only in the topic's order": (build(f"{OUTDATED} is_read is_preferred has_open_clause"), "chose", STOPS),
    "unread, and late in the job's order": (build(f"{SHOWS} is_preferred has_open_clause"), "chose", STOPS),
    "tie": (build(f"{TIED} is_read"), "tie", KEEPS),
    "unread tie": (build(TIED), "pending", APPLIES),
    "tie beside an open clause": (build(f"{TIED} is_read has_open_clause"), "chose", STOPS),
    "unread tie beside an open clause": (build(f"{TIED} has_open_clause"), "chose", STOPS),
    "inserted from another record": (build(FILLED), "tie", KEEPS),
    "the same beside an open clause": (build(f"{FILLED} has_open_clause"), "chose", STOPS),
    "inserted from no record": (build(f"{FILLED} has_foreign_value"), "wrote", STOPS),
    "foreign value under an unread change": (build(f"{OUTDATED} has_foreign_value"), "wrote", STOPS),
    "foreign value in a late record": (build(f"{OUTDATED} is_read has_foreign_value"), "wrote", STOPS),
    "updated insert-only column": (build(f"{FILLED} has_rewritten_value"), "wrote", STOPS),
    "stamp from the insert": (build(f"{FILLED} has_kept_stamp"), "kept", STOPS),
    "unchanged row sent again": (build(f"{OUTDATED} is_read is_resent has_open_clause"), "tie", APPLIES),
    "the same, unread": (build(f"{OUTDATED} is_resent"), "pending", APPLIES),
    "skipped update": (build(f"{OUTDATED} is_read has_skipped"), "skipped", STOPS),
    "skipped update under an unread one": (build(f"{OUTDATED} has_skipped"), "skipped", STOPS),
    "skipped insert": (build("is_explained is_read has_skipped"), "lacks", STOPS),
    "row of no record": (build("has_row is_read"), "wrote", STOPS),
    "row of no record under an unread change": (build("has_row is_older"), "wrote", STOPS),
    "vanished row": (build("is_read"), "lacks", STOPS),
    "edited row": (build("has_row is_read", ""), "unexplained", KEEPS),
    "deleted row": (build("is_read", ""), "unexplained", KEEPS),
    "edit under an unread change": (build("has_row is_older", OUTDATED), "unexplained", APPLIES),
    "edit that takes a change back": (build(OUTDATED, ""), "unexplained", KEEPS),
    "edit of an ignored column under an unread change": (build(OUTDATED, OUTDATED), "pending", APPLIES),
    "edit of a wrong row": (build("has_row is_read", "has_row is_read"), "wrote", STOPS),
    "edit after a skipped change": (build("has_row is_read", f"{OUTDATED} is_read has_skipped"), "wrote", STOPS),
    "edit that blocks a change": (
        build("has_row is_read is_not_older", f"{OUTDATED} is_read has_skipped"),
        "unexplained",
        KEEPS,
    ),
}


@pytest.mark.parametrize(("facts", "reason", "switch"), CASES.values(), ids=CASES)
def test_the_first_rule_that_applies_decides(facts, reason, switch):
    ruling = decide(facts)
    assert (ruling.rule.disagreement or ruling.rule.cause, predict_switch(ruling)) == (reason, switch)


def test_a_row_may_come_from_input_that_is_not_loaded():
    assert find_rule(build("has_row is_read may_be_ahead")).cause == "not_loaded"
    assert find_rule(build(f"{OUTDATED} is_read may_be_ahead")).cause == "mistake"


def test_each_rule_has_a_case():
    reached = {find_rule(facts) for facts, *_ in CASES.values()} | {find_rule(build("may_be_ahead"))}
    assert reached == set(RULES)


@pytest.mark.parametrize(
    ("facts", "is_pending", "is_undecided"),
    [
        ("has_row is_older", True, False),
        (f"{SHOWS} has_foreign_value", True, False),
        ("has_row", False, True),
        (f"{OUTDATED} is_preferred", False, True),
        ("has_row is_not_older", False, False),
        ("has_row is_older is_read", False, False),
    ],
)
def test_an_accepted_difference_only_yields_to_a_change_that_is_clearly_newer(facts, is_pending, is_undecided):
    assert decide(build(facts))[1:] == (is_pending, is_undecided)


def test_only_an_edit_or_an_erasure_gets_a_value_of_the_jobs_own_past_the_switch():
    chance = random.Random(0)
    for _ in range(5000):
        names = {name for name in KEY_FACTS if chance.random() < 0.3} - {"is_erased", "has_copies"}
        own = chance.choice(["has_kept_stamp", "has_rewritten_value", "shows_record has_foreign_value"])
        assert find_rule(build(f"{' '.join(names)} {own}")).disagreement, names
