"""A publish finds the changes of every partition, however far apart their offsets are."""

from pathlib import Path

import pytest

from lakelog import Lake
from tests.properties.incidents.operators import read_rows

pytestmark = [pytest.mark.long, pytest.mark.required]
BUSY_KEY = 0
QUIET_KEYS = range(1, 21)


def test_a_quiet_partition_is_published_beside_a_busy_one(lake):
    """With several buckets, most files of the latest table have only the low offsets of the quiet partition."""
    settings = {"publish.table": True, "silver.buckets": 4}
    topic = lake.create_topic("t", key="id INT", value="qty INT", partitions=2, settings=settings)
    native = Lake(lake.root, clock=lake.clock).topic("t")

    def publish(changes):
        native.append(
            [{"id": key, "qty": qty, "_tombstone": not qty, "_partition": int(key != BUSY_KEY)} for key, qty in changes]
        )
        topic.merge()
        return topic.publish()

    publish([(key, 1) for key in [*[BUSY_KEY] * 100, *QUIET_KEYS]])
    changes = {BUSY_KEY: 2} | {key: 2 if key % 3 else None for key in QUIET_KEYS}
    assert publish(changes.items()).method == "incremental"
    published = sorted((row["id"], row["qty"]) for row in read_rows(Path(topic.root, "t", "published")))
    assert published == [(key, qty) for key, qty in changes.items() if qty]
