"""Reverted input, erased keys and an adoption outlast a copy, an export, a replacement and a repair, in any order.

Each story ends with a run that reads the source from its start, and is judged by the published table.
"""

import json
import re
import shutil

import pytest
from deltalake import DeltaTable

from lakelog import Lake
from lakelog.api.binding.access import get_context
from lakelog.errors import LakelogError, Refused
from lakelog.model.topic_properties import TOPIC_PREFIX, find_declaration
from tests.adoption.test_removed_rows import Pipeline
from tests.sources.kafka import topics
from tests.sources.kafka.broker import running

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]
GOOD = [(1, 10, 1), (2, 20, 1)]
BAD = [(1, 999, 2)]


class DeltaSource:
    def __init__(self, spark, path):
        self.spark = spark
        self.location = str(path)

    def deliver(self, rows):
        frame = self.spark.createDataFrame(rows, "id BIGINT, qty BIGINT, rev BIGINT").coalesce(1)
        frame.write.format("delta").mode("append").save(self.location)


class FolderSource:
    def __init__(self, path):
        path.mkdir()
        self.path = path
        self.location = str(path)

    def deliver(self, rows):
        lines = "".join(",".join(map(str, row)) + "\n" for row in [("id", "qty", "rev"), *rows])
        (self.path / f"day{len(list(self.path.iterdir()))}.csv").write_text(lines)


class KafkaSource:
    def __init__(self, broker):
        topics.create(broker, "remembered")
        self.broker = broker
        self.location = f"kafka://{broker.address}/remembered"

    def deliver(self, rows):
        values = [json.dumps(dict(zip(("id", "qty", "rev"), row, strict=True))).encode() for row in rows]
        topics.produce(self.broker, "remembered", [topics.Message(0, None, value) for value in values])


class Story:
    """A topic with one source. ``lake`` and ``name`` follow it through copies and imports."""

    def __init__(self, lake, source, tmp_path, **options):
        self.lake = lake
        self.source = source
        self.tmp_path = tmp_path
        self.options = options
        self.name = "orders"
        self.published = f"{lake.root}/orders/published"
        source.deliver(GOOD)
        self.init()
        self.run()

    @property
    def topic(self):
        return self.lake.topic(self.name)

    def init(self, **options):
        location = self.source.location
        configuration = self.lake.init(self.name, location, key_columns="id", order_by="rev", **self.options, **options)
        self.sources = configuration["topics"][self.name]["sources"]

    def run(self):
        """Run the topic, and return the published quantities."""
        self.lake.run({"topics": {self.name: {"sources": self.sources}}})
        stored = [name for name in get_context(self.topic).properties if name.startswith(TOPIC_PREFIX)]
        assert [name for name in stored if find_declaration(name) is None] == []
        return dict(self.lake.spark.read.format("delta").load(self.published).select("id", "qty").collect())

    def revert_bad_load(self):
        self.source.deliver(BAD)
        assert self.run()[1] == 999
        self.topic.revert(self.topic.loads()[0], publish=True)

    def rename(self):
        self.lake.copy_topic(self.name, f"{self.name}_new", take_published=True)
        self.name += "_new"

    def import_elsewhere(self, export):
        """Import the topic into another lake, where it publishes to a table of its own."""
        self.lake = Lake(self.lake.spark, str(self.tmp_path / "other"), clock=self.lake.clock)
        self.lake.import_topic(export)
        self.published = f"{self.lake.root}/{self.name}/published"

    def repair_lost_log(self):
        shutil.rmtree(f"{self.lake.root}/{self.name}/bronze")
        repaired = self.lake.repair(self.name, confirm=True)
        self.topic.resume()
        return repaired


def test_a_reverted_version_outlasts_a_rename_and_a_replacement(lake, spark, tmp_path):
    story = Story(lake, DeltaSource(spark, tmp_path / "bronze"), tmp_path)
    story.revert_bad_load()
    story.rename()
    story.init(replace=True)
    assert story.run() == {1: 10, 2: 20}


def test_a_reverted_version_and_an_erased_key_outlast_a_lost_log_and_a_move_to_another_lake(lake, spark, tmp_path):
    story = Story(lake, DeltaSource(spark, tmp_path / "bronze"), tmp_path)
    story.revert_bad_load()
    story.topic.erase(2)
    story.run()
    story.topic.export(tmp_path / "export")
    assert any("stays out: " in warning for warning in story.repair_lost_log().warnings)
    assert story.run() == {1: 10}

    story.import_elsewhere(tmp_path / "export")
    story.init(replace=True)
    assert story.run() == {1: 10}


def test_a_source_without_the_history_to_skip_a_version_says_how_to_go_on(lake, spark, tmp_path):
    story = Story(lake, DeltaSource(spark, tmp_path / "bronze"), tmp_path)
    story.revert_bad_load()
    story.run()
    story.repair_lost_log()
    spark.sql(f"INSERT OVERWRITE delta.`{story.source.location}` VALUES (3, 30, 3)")
    DeltaTable(story.source.location).vacuum(0, dry_run=False, enforce_retention_duration=False, full=True)
    with pytest.raises(LakelogError, match="keeps out the reverted") as caught:
        story.run()
    eval(re.findall(r"`(lake\..*?)`", str(caught.value))[-1], {"lake": lake})
    assert story.run() == {1: 10, 2: 20, 3: 30}


def test_a_reverted_file_outlasts_a_lost_log(lake, tmp_path):
    story = Story(lake, FolderSource(tmp_path / "in"), tmp_path)
    story.revert_bad_load()
    story.run()
    assert any("stays out: day1.csv" in warning for warning in story.repair_lost_log().warnings)
    assert story.run() == {1: 10, 2: 20}


def test_a_reverted_file_outlasts_a_backfill_and_a_copy(lake, tmp_path):
    story = Story(lake, FolderSource(tmp_path / "in"), tmp_path)
    story.revert_bad_load()
    story.init(replace=True)
    lake.copy_topic("orders", "twin", settings={"publish.table": True})
    story.name = "twin"
    story.published = f"{lake.root}/twin/published"
    assert story.run() == {1: 10, 2: 20}


def test_a_reverted_file_stays_out_of_a_restored_archive_and_a_moved_folder(lake, tmp_path):
    story = Story(lake, FolderSource(tmp_path / "in"), tmp_path)
    story.revert_bad_load()
    (tmp_path / "in/day1.csv").rename(tmp_path / "archived.csv")
    story.init(replace=True)
    (tmp_path / "archived.csv").rename(tmp_path / "in/day1.csv")
    assert story.run() == {1: 10, 2: 20}

    story.source.location = str((tmp_path / "in").rename(tmp_path / "moved"))
    story.init(replace=True)
    assert story.run() == {1: 10, 2: 20}


def test_a_backfill_stops_at_the_reverted_version_of_a_moved_table(lake, spark, tmp_path):
    story = Story(lake, DeltaSource(spark, tmp_path / "bronze"), tmp_path)
    story.revert_bad_load()
    story.source.location = str((tmp_path / "bronze").rename(tmp_path / "moved"))
    with pytest.raises(Refused, match="cannot be kept out.*bronze@v1"):
        story.init(replace=True)


def test_a_copy_keeps_the_rows_of_a_missing_file(lake, tmp_path):
    story = Story(lake, FolderSource(tmp_path / "in"), tmp_path)
    story.source.deliver([(3, 30, 1)])
    story.run()
    story.rename()
    (tmp_path / "in/day1.csv").unlink()
    story.init(replace=True)
    assert story.run() == {1: 10, 2: 20, 3: 30}


@pytest.mark.integration
def test_reverted_messages_outlast_a_rename_a_lost_log_and_a_replacement(lake, tmp_path):
    with running(tmp_path / "broker") as broker:
        story = Story(lake, KafkaSource(broker), tmp_path)
        story.revert_bad_load()
        story.rename()
        story.run()
        story.repair_lost_log()
        story.init(replace=True)
        assert story.run() == {1: 10, 2: 20}


def test_an_adoption_outlasts_a_replacement(lake, tmp_path):
    pipeline = Pipeline(lake, tmp_path)
    pipeline.sql("DELETE FROM {source} WHERE id = 1")
    pipeline.sql("DELETE FROM {table} WHERE id = 1")
    pipeline.adopt(starting_version=2)

    pipeline.configuration = lake.init(
        "orders", pipeline.paths["source"], key_columns="id", order_by="rev", replace=True
    )
    pipeline.run()
    assert pipeline.read_ids() == [2, 3, 4, 5]
    # The old job has shown that a removed row deletes its key.
    pipeline.sql("DELETE FROM {source} WHERE id = 2")
    pipeline.sql("DELETE FROM {source} WHERE id = 3")
    assert pipeline.run() == []
    assert pipeline.read_ids() == [4, 5]


def test_a_reverted_version_outlasts_adopting_again(lake, tmp_path):
    pipeline = Pipeline(lake, tmp_path)
    pipeline.adopt()
    pipeline.sql("INSERT INTO {source} VALUES (999, 1)")
    pipeline.run()
    topic = lake.topic("orders")
    topic.revert(topic.loads()[0], publish=True)
    pipeline.adopt(replace=True)
    pipeline.run()
    assert pipeline.read_ids() == [1, 2, 3, 4, 5]
