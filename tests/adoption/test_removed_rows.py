"""Rows that leave the source of an adopted table: no guess deletes their keys in silence."""

import re

import pytest

from lakelog.model.warning import redirect_warnings
from tests.sources.table.bronze import FEED, list_warnings

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]


class Pipeline:
    """A source and a production table, which both have the ids 1 to 5."""

    def __init__(self, lake, folder):
        self.lake = lake
        self.paths = {"source": f"{folder}/bronze", "table": f"{folder}/production"}
        self.sql(f"CREATE TABLE {{source}} USING delta TBLPROPERTIES ({FEED}) AS SELECT id, 1 AS rev FROM range(1, 6)")
        self.sql("CREATE TABLE {table} USING delta AS SELECT * FROM {source}")

    def sql(self, statement):
        names = {name: f"delta.`{path}`" for name, path in self.paths.items()}
        return self.lake.spark.sql(statement.format(**names)).collect()

    def adopt(self, **options):
        result = self.lake.adopt("orders", **self.paths, key_columns="id", order_by="rev", **options)
        self.configuration = result.configuration
        (self.source,) = result.configuration["topics"]["orders"]["sources"]
        return result

    def run(self):
        """Run the topic, and return the warnings of its source."""
        (run,) = self.lake.run(self.configuration)
        (appended,) = (step.report for step in run.steps if step.step == "append")
        return list_warnings(appended["sources"][0]["batches"])

    def read_ids(self):
        return sorted(row["id"] for row in self.sql("SELECT id FROM {table}"))


@pytest.fixture
def pipeline(lake, tmp_path):
    return Pipeline(lake, tmp_path)


def test_expired_and_overwritten_rows_stay_in_production(pipeline):
    pipeline.adopt()
    pipeline.sql("DELETE FROM {source} WHERE id <= 2")
    assert pipeline.run() == []
    pipeline.sql("DELETE FROM {source} WHERE id = 3")
    pipeline.sql("INSERT OVERWRITE {source} VALUES (6, 1)")
    assert pipeline.run() == []
    assert pipeline.read_ids() == [1, 2, 3, 4, 5, 6]


def test_removed_rows_are_deletes_if_the_old_job_has_followed_one(pipeline):
    pipeline.sql("DELETE FROM {source} WHERE id = 1")
    pipeline.sql("DELETE FROM {table} WHERE id = 1")
    pipeline.adopt(starting_version=2)
    assert pipeline.source["removed_rows"] == "delete"
    pipeline.sql("DELETE FROM {source} WHERE id = 2")
    pipeline.sql("DELETE FROM {source} WHERE id = 3")
    assert pipeline.run() == []
    assert pipeline.read_ids() == [4, 5]


def test_a_comparison_names_the_setting_if_production_follows_a_removal(pipeline, lake):
    pipeline.adopt(trial=True)
    pipeline.sql("DELETE FROM {source} WHERE id = 1")
    pipeline.sql("DELETE FROM {table} WHERE id <= 2")
    (compared,) = lake.compare(pipeline.configuration, topic="orders", with_table=pipeline.paths["table"])
    assert re.search("lacks 1 key that .* removed_rows='delete'", compared.warnings[-1])
    assert compared.warnings[-1] in pipeline.adopt().notes
    assert pipeline.read_ids() == [3, 4, 5]


def test_the_switch_would_stop_at_the_rows_that_a_staging_table_would_delete(pipeline):
    pipeline.adopt(trial=True, removed_rows="delete")
    pipeline.sql("INSERT OVERWRITE {source} VALUES (6, 1)")
    pipeline.sql("INSERT INTO {table} VALUES (6, 1)")
    pipeline.run()
    notes = " ".join(pipeline.adopt(dry_run=True).notes)
    assert re.search("will stop .* skipped 5 changes .* still has 5 keys .* removed_rows='ignore'", notes)

    pipeline.adopt(trial=True, replace=True)
    assert pipeline.source["removed_rows"] == "ignore"
    pipeline.adopt(correct=True)
    assert pipeline.read_ids() == [1, 2, 3, 4, 5, 6]


def test_a_confirmed_switch_counts_its_deletes_before_the_table_changes(pipeline):
    pipeline.adopt(trial=True, removed_rows="delete")
    pipeline.sql("DELETE FROM {source} WHERE id <= 2")
    seen = {}
    with redirect_warnings(lambda warning: seen.update({str(warning): pipeline.read_ids()})):
        pipeline.adopt(correct=True, yes=True)
    assert [ids for text, ids in seen.items() if "will delete 2 rows" in text] == [[1, 2, 3, 4, 5]]
    assert pipeline.read_ids() == [3, 4, 5]
