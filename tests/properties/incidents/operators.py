"""The two ways to handle an incident: in a terminal and in a notebook. Both return results as JSON values."""

import json
import warnings
from pathlib import Path

import pyarrow as pa
import pytest
from deltalake import DeltaTable, QueryBuilder, write_deltalake
from pyspark.sql import SparkSession

from lakelog import Lake, LakelogWarning
from lakelog.errors import InvalidRequest
from lakelog.model import soft_deletes
from lakelog.model.hints import spell_cli
from lakelog.model.names import TableRef
from lakelog.model.targets import TABLE_SETTINGS
from lakelog.model.topic_properties import PREFIX
from lakelog.storage import table_properties
from tests.printed import find_commands, run_printed, split_command
from tests.properties.incidents import options
from tests.properties.incidents.model import find_last_values, find_winners
from tests.properties.incidents.options import Layout
from tests.properties.incidents.sources import DUMPS, ORDERED, UNORDERED
from tests.quality import folders
from tests.sources.databases.replicas import LOGIN

DELETES = "op = 'D'"
KEYWORDS = {
    ORDERED: {"order_by": "rev", "delete_when": DELETES},
    UNORDERED: {"order_by": "none", "delete_when": DELETES},
    DUMPS: {"sync": True},
}


def read_rows(path):
    """Read a table with delta-rs. Only its SQL applies deletion vectors."""
    return pa.table(QueryBuilder().register("t", DeltaTable(path)).execute("SELECT * FROM t").read_all()).to_pylist()


def mark_as_format_2(topic):
    """Make a topic and its lake ask for an upgrade. The lakes of real releases are in tests/compatibility."""
    spark = topic.spark
    properties = {table_properties.FORMAT: "2"}
    table_properties.change(spark, topic.silver, properties)
    table_properties.change(spark, TableRef.of(topic.root, "_lakelog", "runs"), properties)
    # The setup of release 0.10.0 stored this default.
    if topic.config.text(soft_deletes.SETTING):
        properties[PREFIX + soft_deletes.VALUES] = soft_deletes.SOURCE
    table_properties.change(spark, topic.bronze, properties)


class Terminal:
    """Types commands in the working directory, and reads the published table with delta-rs."""

    def __init__(self, cli, chosen=frozenset()):
        self.cli = cli
        self.options = chosen
        self.layout = Layout(chosen)
        self.name = "orders"
        self.published = "lake/orders/published"

    @property
    def topic(self):
        return Lake("./lake").topic(self.name)

    @property
    def folder(self):
        """The directory of the topic's tables."""
        return Path("lake", self.name)

    def follow(self, command):
        result = self.cli(["--yes", "--json", *split_command(command)])
        assert result.code == 0, result.err
        return json.loads(result.out)

    def init(self, location, kind, **keywords):
        """Set the topic up, and return what was said."""
        is_database = location.startswith("jdbc:")
        command = self._spell_replicate(location) if is_database else self.spell_init(location, kind, **keywords)
        result = self.cli(["--yes", *split_command(command)])
        assert result.code == 0, result.err
        if is_database:
            self._configure_replica()
        return result.out + result.err

    def spell_init(self, location, kind, *, settings=None, **keywords):
        """Spell ``init``. A replacement has to remember the options that are settings."""
        if not keywords.get("replace"):
            settings = self._prepare_settings() | (settings or {})
            keywords = self._list_flags() | keywords
        return spell_cli("init", self.name, location, set=settings or None, **self._list_keywords(kind) | keywords)

    def adopt(self, location, kind, changes, *, settings=None):
        """Take over the table in which another job has merged some changes."""
        self.published = "production"
        winners = find_winners(kind, changes)
        rows = [self.layout.to_row(change) for change in winners.values() if change.op != "D"]
        if options.SOFT in self.options:
            rows = [
                self.layout.to_row(row._replace(rev=winners[key].rev)) | {options.FLAG: winners[key].op == "D"}
                for key, row in find_last_values(kind, changes).items()
            ]
        write_deltalake(self.published, pa.Table.from_pylist(rows))
        keywords = self._list_keywords(kind) | self._list_flags()
        settings = self._prepare_settings() | (settings or {})
        self.follow(spell_cli("adopt", self.name, "./production", from_=location, set=settings or None, **keywords))

    def _list_keywords(self, kind):
        """List the options that describe the source."""
        keywords = {"key_columns": ",".join(self.layout.key_columns), **KEYWORDS[kind]}
        if kind == ORDERED:
            keywords["order_by"] = ",".join(self.layout.order_columns)
        if options.TRANSFORM in self.options:
            keywords["transform"] = f"{options.__name__}:{options.restore_keys.__name__}"
        if options.WHERE in self.options:
            keywords["where"] = options.CONDITIONS[options.WHERE]
        return keywords

    def _list_flags(self):
        """List the options that stand for settings."""
        flags = {
            options.HISTORY: {"history": True},
            options.SOFT: {"soft_delete": options.FLAG},
            options.VECTORS: {"deletion_vectors": True},
        }
        return {name: value for option in flags if option in self.options for name, value in flags[option].items()}

    def _prepare_settings(self):
        """Return the other settings, and write the quality suite that they name."""
        settings = {}
        if options.INSERT_ONLY in self.options:
            settings["insert.only.columns"] = "born"
        if options.PLAIN in self.options:
            settings["merge.plan"] = "plain"
        if options.QUALITY in self.options:
            settings["quality.suites"] = self._write_suite(self.name)
            settings |= {"quality.on.failure": "quarantine", "quality.deletes": "exempt"}
        return settings

    def _write_suite(self, name):
        rule = folders.rows("plausible", options.CONDITIONS[options.QUALITY])
        return folders.write(Path("suites").absolute(), name, append=[rule])

    def _spell_replicate(self, location):
        return f"{spell_cli('replicate', location, name='shop', **self._list_flags())} {LOGIN}"

    def _configure_replica(self):
        """Give the database's table the options that ``replicate`` does not take."""
        lines = [f'settings."{name}" = "{value}"' for name, value in self._prepare_settings().items()]
        if options.WHERE in self.options:
            lines.append(f'where = "{options.CONDITIONS[options.WHERE]}"')
        if lines:
            with Path("lakelog.toml").open("a") as project:
                print("\n[databases.shop.tables.orders]", *lines, sep="\n", file=project)
        if settings := self._prepare_settings():
            self.follow(spell_cli("topic configure", self.name, *(f"{name}={text}" for name, text in settings.items())))

    def rename(self, name):
        """Switch over to a copy, as the guide to schema changes describes."""
        if options.QUALITY in self.options:
            self._write_suite(name)
        self.follow(f"lakelog topic copy {self.name} {name} --take-published")
        self.follow(f"lakelog topic delete {self.name}")
        self.name = name

    def undo_backfill(self):
        return self.follow(f"lakelog backfill {self.name} --undo")

    def run(self):
        self.follow("lakelog run --all")

    def pause(self):
        self.follow(f"lakelog pause {self.name} --reason incident")

    def resume(self):
        self.follow(f"lakelog resume {self.name}")

    def release(self, ids):
        """Let the input load again that a restore holds. Unless the topic is paused, a run must stop at it first."""
        if not self.is_paused():
            result = self.cli(["run", "--all"])
            assert result.code == InvalidRequest.exit_code and ids[0] in result.err, result.err
        self.follow(spell_cli("resume", self.name, accept=ids))

    def is_paused(self):
        return self.topic.status().pause is not None

    def revert(self, name):
        command = f"lakelog revert {self.name} {name}"
        if options.INSERT_ONLY in self.options and self.follow(f"{command} --dry-run")["derived"]:
            run_printed(self.cli, self.cli(["--yes", *split_command(command)]).err, "--accept")
        return self.follow(command)

    def restore(self, to, *, dry_run=False):
        return self.follow(spell_cli("restore", self.name, to=to, dry_run=dry_run or None))

    def erase(self, key):
        fields = self.layout.to_key(key)
        self.follow(spell_cli("erase", self.name, json.dumps(fields) if len(fields) > 1 else key))

    def compact(self):
        self.follow(f"lakelog clean {self.name} --roll --force")

    def repair(self):
        return self.follow(f"lakelog repair {self.name} --confirm")

    def upgrade(self):
        mark_as_format_2(Lake(SparkSession.active(), "./lake").topic(self.name))
        (command,) = set(find_commands(self.cli("run --all").err, "lake upgrade"))
        return self.follow(command)

    def count_quarantined(self):
        return DeltaTable(self.folder / "quarantine").to_pyarrow_table()["outcome"].null_count

    def read_published(self, column="qty"):
        columns = [column, options.FLAG] if options.SOFT in self.options else [column]
        rows = read_rows(self.published)
        return sorted((self.layout.read_key(row), *(row[name] for name in columns)) for row in rows)


class Notebook:
    """Calls Python, and reads the published table with Spark. It does not look at the lake's files."""

    folder = None

    def __init__(self, lake, published):
        self.lake = lake
        self.published = published
        self.name = "orders"
        self.config = None

    @property
    def topic(self):
        return self.lake.topic(self.name)

    def follow(self, call):
        return eval(call, {"lake": self.lake}).to_dict()

    def init(self, location, kind, **keywords):
        """Set the topic up, and return what was said."""
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", LakelogWarning)
            config = self.lake.init(self.name, location, key_columns="id", yes=True, **KEYWORDS[kind] | keywords)
        self.config = self.config if keywords.get("dry_run") else config
        return " ".join(str(warning.message) for warning in caught)

    def rename(self, name):
        copy = self.lake.copy_topic(self.name, name, take_published=True)
        section = self.config["topics"][name] = self.config["topics"].pop(self.name)
        for setting in section["settings"].keys() & TABLE_SETTINGS:
            section["settings"][setting] = copy.config.text(setting)
        self.lake.delete_topic(self.name)
        self.name = name

    def undo_backfill(self):
        return self.lake.backfill(self.config, topic=self.name, undo=True).to_dict()

    def run(self):
        self.lake.run(self.config)

    def pause(self):
        self.topic.pause("incident")

    def resume(self):
        self.topic.resume()

    def release(self, ids):
        if not self.is_paused():
            with pytest.raises(InvalidRequest, match=ids[0]):
                self.run()
        self.topic.resume(accept=ids)

    def is_paused(self):
        return self.topic.status().pause is not None

    def revert(self, name):
        return self.topic.revert(name, publish=True).to_dict()

    def restore(self, to, *, dry_run=False):
        return self.topic.restore(to, dry_run=dry_run, publish=not dry_run).to_dict()

    def erase(self, key):
        self.topic.erase({"id": key})

    def compact(self):
        self.topic.roll()
        self.topic.clean(force=True)

    def upgrade(self):
        mark_as_format_2(self.topic)
        return self.lake.upgrade(self.config).to_dict()

    def count_quarantined(self):
        return self.topic.quarantined().count()

    def read_published(self, column="qty"):
        return sorted(map(tuple, self.lake.spark.table(self.published).select("id", column).collect()))
