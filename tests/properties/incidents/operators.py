"""The two ways to handle an incident: in a terminal and in a notebook. Both return results as JSON values."""

import json
import warnings

from deltalake import DeltaTable

from lakelog import Lake, LakelogWarning
from tests.printed import split_command
from tests.properties.incidents.model import DUMPS, ORDERED, UNORDERED

DELETES = "op = 'D'"
FLAGS = {
    ORDERED: f'--order-by rev --delete-when "{DELETES}"',
    UNORDERED: f'--order-by none --delete-when "{DELETES}"',
    DUMPS: "--sync",
}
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
        assert result.code == 0, result
        return json.loads(result.out)

    def init(self, location, kind, *, replace=False):
        """Set the topic up, and return what was said."""
        command = f"init orders {location} --key-columns id {FLAGS[kind]} --yes"
        result = self.cli(f"{command} --replace" if replace else command)
        assert result.code == 0, result
        return result.out + result.err

    def run(self):
        self.follow("lakelog run --all")

    def pause(self):
        self.follow("lakelog pause orders --reason incident")

    def resume(self):
        self.follow("lakelog resume orders")

    def revert(self, name):
        return self.follow(f"lakelog revert orders {name}")

    def restore(self, to):
        return self.follow(f"lakelog restore orders --to {to}")

    def read_published(self):
        rows = DeltaTable("lake/orders/published").to_pyarrow_table().to_pylist()
        return sorted((row["id"], row["qty"]) for row in rows)


class Notebook:
    """Calls Python, and reads the published table with Spark. ``config`` declares a source that `init` cannot."""

    def __init__(self, lake, published, config=None):
        self.lake = lake
        self.published = published
        self.config = config
        self.is_declared = config is not None

    @property
    def topic(self):
        return self.lake.topic("orders")

    def follow(self, call):
        return eval(call, {"lake": self.lake}).to_dict()

    def init(self, location, kind, *, replace=False):
        """Set the topic up, and return what was said."""
        if self.is_declared:
            return str(self.lake.apply(self.config))
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", LakelogWarning)
            self.config = self.lake.init(
                "orders", location, key_columns="id", yes=True, replace=replace, **KEYWORDS[kind]
            )
        return " ".join(str(warning.message) for warning in caught)

    def run(self):
        self.lake.run(self.config)

    def pause(self):
        self.topic.pause("incident")

    def resume(self):
        self.topic.resume()

    def revert(self, name):
        return self.topic.revert(name, publish=True).to_dict()

    def restore(self, to):
        return self.topic.restore(to, publish=True).to_dict()

    def read_published(self):
        return sorted(map(tuple, self.lake.spark.table(self.published).select("id", "qty").collect()))
