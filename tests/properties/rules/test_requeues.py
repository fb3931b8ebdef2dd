"""A requeue names exactly the keys whose newer record it would replace, even if that is the very next one."""

import random

import pytest

from lakelog import Refused
from tests.quality.folders import rows, write

pytestmark = [pytest.mark.long, pytest.mark.required]
BAD = -1
# A key's values in their order. The others are valid.
SEQUENCES = [[BAD], [1, BAD], [BAD, 1], [1, BAD, 2], [BAD, 1, 2], [1, 2, BAD], [1]]


def test_only_a_later_record_of_its_key_stops_a_requeue(lake, tmp_path):
    suites = write(tmp_path / "suites", "t", append=[rows("positive", "value > 0")])
    settings = {"quality.suites": suites, "quality.on.failure": "quarantine"}
    topic = lake.create_topic("t", key="STRING", value="INT", settings=settings)
    draw = random.Random(1)
    sent = {f"k{number:02}": draw.choice(SEQUENCES) for number in range(100)}
    topic.append([{"key": key, "value": value} for key, values in sent.items() for value in values])

    fix = {"value": "abs(value)"}
    overtaken = [key for key, values in sent.items() if BAD in values[:-1]]
    assert topic.requeue(fix=fix, dry_run=True).overwritten == overtaken
    with pytest.raises(Refused) as refused:
        topic.requeue(fix=fix)
    assert (refused.value.name, refused.value.details["keys"]) == ("WOULD_OVERWRITE", overtaken)
