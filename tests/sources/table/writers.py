"""Tables that delta-rs writes, with the ``commitInfo`` and the optional fields of other engines."""

import json

import pyarrow
from deltalake import DeltaTable, write_deltalake

from lakelog.api.binding.access import get_context
from lakelog.sources.append import append_from

TRINO_INSERT = {"operation": "WRITE", "operationParameters": {"queryId": "1"}}
TRINO_CHANGE = {"operation": "MERGE", "operationParameters": {"queryId": "2"}}
KERNEL_CREATE = {"operation": "CREATE TABLE", "operationParameters": {}}
# The protocol does not require the action at all.
NO_INFO = {}


class ForeignTable:
    """A table of ``id``, ``qty`` and ``day``. Each method makes one commit, which gets the given ``info``."""

    def __init__(self, path, *, has_feed=False):
        self.path = path
        self.properties = {"delta.enableChangeDataFeed": "true"} if has_feed else None

    def write(self, rows, *, day=1, info=None, mode="append", **options):
        data = pyarrow.table({"id": list(rows), "qty": list(rows.values()), "day": [day] * len(rows)})
        configuration = None if self.path.exists() else self.properties
        write_deltalake(self.path, data, mode=mode, partition_by=["day"], configuration=configuration, **options)
        self._describe(info)

    def delete(self, condition, *, info=None):
        DeltaTable(self.path).delete(condition)
        self._describe(info)

    def update(self, qty, condition=None, *, info=None):
        DeltaTable(self.path).update({"qty": qty}, predicate=condition)
        self._describe(info)

    def _describe(self, info):
        """Replace the newest commit's ``commitInfo``, and leave out change files and a removal's optional fields."""
        if info is None:
            return
        file = max(self.path.glob("_delta_log/*.json"))
        actions = []
        for action in map(json.loads, file.read_text().splitlines()):
            if "remove" in action:
                names = ("path", "dataChange", "deletionTimestamp")
                actions.append({"remove": {name: action["remove"][name] for name in names}})
            elif "commitInfo" in action and info:
                actions.append({"commitInfo": {"timestamp": action["commitInfo"]["timestamp"], **info}})
            elif not action.keys() & {"commitInfo", "cdc"}:
                actions.append(action)
        file.write_text("\n".join(map(json.dumps, actions)))


def create_topic(lake):
    return lake.create_topic("t", key="id BIGINT", value="qty BIGINT, day BIGINT")


def load(topic, source):
    """Load a source, and return the topic's quantities by id."""
    append_from(get_context(topic), [source])
    return dict(topic.latest(fresh=True).select("id", "qty").collect())
