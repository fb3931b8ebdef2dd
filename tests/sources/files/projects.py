"""A project in the working directory, whose topic t follows the folder ``in`` with default settings."""

import json
import os
import re
import time
from pathlib import Path

import tomlkit

from lakelog import Lake

CONFIG = Path("lakelog.toml")


class Project:
    def __init__(self, spark, cli):
        self.spark = spark
        self.cli = cli

    @property
    def topic(self):
        return Lake(self.spark, "./lake").topic("t")

    def declare(self, *, value="qty INT", source=(), **section):
        """Write the topic's section by hand."""
        topic = {"key": "id INT", "value": value, "settings": {"publish.table": True}, **section}
        topic["sources"] = [{"directory": "./in", **dict(source)}]
        CONFIG.write_text(tomlkit.dumps({"root": "./lake", "topics": {"t": topic}}))
        self.call("apply")

    def configure(self, **options):
        config = tomlkit.parse(CONFIG.read_text())
        config["topics"]["t"]["sources"][0].update(options)
        CONFIG.write_text(tomlkit.dumps(config))

    def write(self, name, *lines, end="\n", age=10):
        """Write a file that was modified ``age`` seconds ago."""
        path = Path("in", name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("\n".join(lines) + end)
        self.age(name, age)

    def age(self, name, seconds):
        os.utime(Path("in", name), (time.time() - seconds,) * 2)

    def call(self, command):
        result = self.cli(command)
        assert result.code == 0, result
        return result

    def read(self):
        rows = self.spark.read.format("delta").load(os.path.abspath("lake/t/published"))
        return dict(rows.select("id", "qty").collect())

    def run(self):
        """Run, and return the published quantities."""
        self.call("run t")
        return self.read()

    def stop(self, hazard):
        """Run into a hazard, and return the message."""
        result = self.cli("run t --json")
        assert result.code != 0, result.err
        message = json.loads(result.out)["error"]["message"]
        assert f"--accept {hazard}:" in message, message
        return message

    def accept(self, message):
        """Run the command that accepts a stopped load once."""
        self.call(re.search(r"`lakelog (resume [^`]*)`", message)[1])
