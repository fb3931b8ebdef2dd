"""Helpers for tests of history tables."""

from __future__ import annotations

import datetime
import warnings
from collections import Counter

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.errors import IncompleteHistoryWarning
from lakelog.metadata.published_table import locate_history
from tests.templates import cache_lake

VIEW_ONLY = ("_partition", "_offset", "_timestamp", "_version")


def day(number):
    return datetime.date(2024, 1, number)


def create_plans(lake, *, current=False, history=True, partitions=1, **settings):
    config = {"publish.table": current, "publish.history.table": history}
    config |= {name.replace("_", "."): value for name, value in settings.items()}
    value = "plan STRING, seats INT, since DATE"
    return lake.create_topic(
        "plans", key="id BIGINT", value=value, order_by="since", partitions=partitions, settings=config
    )


def append_changes(topic, *changes):
    """Append changes given as (key, day, plan). The plan None deletes the key."""
    writer = Lake(topic.root, clock=get_context(topic).clock).topic(topic.name) if "/" in topic.root else topic
    return writer.append(
        [
            {"key": {"id": key}, "value": {"plan": plan, "seats": 1, "since": day(number)}, "tombstone": plan is None}
            for key, number, plan in changes
        ]
    )


def publish_changes(topic, *changes):
    append_changes(topic, *changes)
    topic.merge()
    return topic.publish()


@cache_lake
def create_published_plans(lake, **options):
    """Create a topic in which key 1 has two published periods, and keys 2 and 3 have one."""
    plans = create_plans(lake, **options)
    publish_changes(plans, (1, 1, "free"), (1, 5, "pro"), (2, 1, "free"), (3, 2, "team"))
    return plans


def read_table(topic):
    return topic.spark.table(locate_history(get_context(topic).log).sql())


def list_periods(topic):
    """List the table's rows as (key, plan, first day, day of the end)."""
    rows = read_table(topic).selectExpr("id", "plan", "day(_valid_from)", "day(_valid_to)").collect()
    return sorted(map(tuple, rows), key=lambda row: (row[0], row[2]))


def assert_equals_view(topic):
    """Check that the history table has the columns, types and rows of the view."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", IncompleteHistoryWarning)
        view = topic.history().drop(*VIEW_ONLY)
    table = read_table(topic)
    assert dict(table.dtypes) == dict(view.dtypes)
    assert Counter(table.select(*view.columns).collect()) == Counter(view.collect())
