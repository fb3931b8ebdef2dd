"""The two ways to handle an incident: in a terminal and in a notebook. Both return results as JSON values."""

import json
import warnings

from deltalake import DeltaTable

from lakelog import Lake, LakelogWarning
from lakelog.model.hints import spell_cli
from tests.printed import split_command
from tests.properties.incidents.model import DUMPS, ORDERED, UNORDERED
from tests.sources.databases.replicas import LOGIN

DELETES = "op = 'D'"
KEYWORDS = {
    ORDERED: {"order_by": "rev", "delete_when": DELETES},
    UNORDERED: {"order_by": "none", "delete_when": DELETES},
    DUMPS: {"sync": True},
}


class Terminal:
    """Types commands in the working directory, and reads the published table with delta-rs."""

    def __init__(self, cli):
        self.cli = cli

    @property
    def topic(self):
        return Lake("./lake").topic("orders")

    def follow(self, command):
        result = self.cli(["--yes", "--json", *split_command(command)])
        assert result.code == 0, result.err
        return json.loads(result.out)

    def init(self, location, kind, *, settings=None, **options):
        """Set the topic up, and return what was said."""
        command = spell_cli("init", "orders", location, key_columns="id", set=settings, **KEYWORDS[kind] | options)
        if location.startswith("jdbc:"):
            command = f"lakelog replicate {location} {LOGIN}"
        result = self.cli(["--yes", *split_command(command)])
        assert result.code == 0, result.err
        return result.out + result.err

    def run(self):
        self.follow("lakelog run --all")

    def pause(self):
        self.follow("lakelog pause orders --reason incident")

    def resume(self):
        self.follow("lakelog resume orders")

    def revert(self, name):
        return self.follow(f"lakelog revert orders {name}")

    def restore(self, to, *, dry_run=False):
        return self.follow(spell_cli("restore", "orders", to=to, dry_run=dry_run or None))

    def erase(self, key):
        self.follow(f"lakelog erase orders {key}")

    def count_quarantined(self):
        return DeltaTable("lake/orders/quarantine").to_pyarrow_table()["outcome"].null_count

    def read_published(self, column="qty"):
        rows = DeltaTable("lake/orders/published").to_pyarrow_table().to_pylist()
        return sorted((row["id"], row[column]) for row in rows)


class Notebook:
    """Calls Python, and reads the published table with Spark."""

    def __init__(self, lake, published):
        self.lake = lake
        self.published = published
        self.config = None

    @property
    def topic(self):
        return self.lake.topic("orders")

    def follow(self, call):
        return eval(call, {"lake": self.lake}).to_dict()

    def init(self, location, kind, **options):
        """Set the topic up, and return what was said."""
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", LakelogWarning)
            config = self.lake.init("orders", location, key_columns="id", yes=True, **KEYWORDS[kind] | options)
        self.config = self.config if options.get("dry_run") else config
        return " ".join(str(warning.message) for warning in caught)

    def run(self):
        self.lake.run(self.config)

    def pause(self):
        self.topic.pause("incident")

    def resume(self):
        self.topic.resume()

    def revert(self, name):
        return self.topic.revert(name, publish=True).to_dict()

    def restore(self, to, *, dry_run=False):
        return self.topic.restore(to, dry_run=dry_run, publish=not dry_run).to_dict()

    def erase(self, key):
        self.topic.erase({"id": key})

    def count_quarantined(self):
        return self.topic.quarantined().count()

    def read_published(self, column="qty"):
        return sorted(map(tuple, self.lake.spark.table(self.published).select("id", column).collect()))
