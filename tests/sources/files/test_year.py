"""A year of careless deliveries against the plan. Each run gives the right rows, or advice that leads to them."""

import pytest

from tests.sources.files.folders import Folder, PlannedTopic
from tests.sources.files.sender import NAMES, Sender, play

SENDERS = [(style, True) for style in NAMES] + [(style, False) for style in NAMES if style != "parts"]


def play_days(style, are_dumps, *, seed, days):
    folder = Folder()
    sender = Sender(folder, style, are_dumps=are_dumps, seed=seed)
    topic = PlannedTopic(folder, sync=are_dumps, has_quarantine=seed % 2 == 0)
    stops = play(sender, topic, [sender.deliver])
    while len(sender.names) < days:
        stops += play(sender, topic, [sender.random.choice(sender.list_incidents())])
    folder.reads = 0
    plan = topic.plan()
    times = {entry.name: entry.modified for entry in topic.ledger}
    touched = [file for file in folder.list_files() if times.get(file.name, file.modified) != file.modified]
    assert (plan.loads, plan.obsolete) == ([], [])
    assert folder.reads <= len(touched)
    stops += play(sender, topic, [sender.copy_folder, sender.deliver])

    # The order is asked for once, or twice if the dates are ambiguous too. Any other stop is at an error page.
    questions = [message for message in stops if "file_order" in message]
    assert len(questions) <= {"random": 0, "reused": 0, "european": 2}.get(style, 0 if style == "parts" else 1)
    assert stops == questions or not topic.has_quarantine


@pytest.mark.parametrize(("style", "are_dumps"), SENDERS)
def test_first_weeks(style, are_dumps):
    for seed in range(20):
        play_days(style, are_dumps, seed=seed, days=12)


@pytest.mark.parametrize(("style", "are_dumps"), [("american", False), ("parts", True)])
def test_year(style, are_dumps):
    play_days(style, are_dumps, seed=0, days=365)


@pytest.mark.long
@pytest.mark.parametrize(("style", "are_dumps"), SENDERS)
def test_year_without_a_quarantine(style, are_dumps):
    play_days(style, are_dumps, seed=1, days=365)
