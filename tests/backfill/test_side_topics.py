"""The topics that a backfill keeps beside a live one, and users' topics with names like theirs."""

import os
import shutil

import pytest

from lakelog import InvalidRequest, NotFound
from lakelog.model.side_topics import find_owner, name_live_topic
from lakelog.model.topic_properties import BELONGS_TO
from tests.backfill.project import SECTION, Project

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")


@pytest.mark.parametrize(
    ("name", "stored", "owner"),
    [
        ("orders__undo", "orders", "orders"),
        ("orders__backfill", "orders", "orders"),
        ("orders__undo__backfill", "orders__undo", "orders__undo"),
        ("orders", "orders", None),
        ("orders__undo", "orders__undo", None),
        ("orders__undo", None, None),
        ("renamed", "orders", None),
    ],
)
def test_only_the_stored_property_makes_a_side_topic(name, stored, owner):
    assert find_owner(name, {} if stored is None else {BELONGS_TO: stored}) == owner


@pytest.mark.parametrize(
    ("template", "is_renamed"),
    [
        ("{}: a dump is empty.", True),
        ("Run `lakelog resume {} --accept late_file:3fa9c1d27b`.", True),
        ("Run lake.topic('{}').configure(settings).", True),
        ("/lake/{}/bronze and main.shop.{}_bronze", False),
        ("Run `lakelog revert {} day1.csv` or lake.topic('{}').revert('day1.csv').", False),
    ],
)
def test_advice_names_the_live_topic_unless_it_is_about_the_other_ones_loads(template, is_renamed):
    message = template.replace("{}", "t__backfill")
    assert name_live_topic(message, "t__backfill") == (template.replace("{}", "t") if is_renamed else message)


@pytest.mark.long
def test_a_users_topic_with_such_a_name_is_listed_published_and_never_deleted(lake, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.config["topics"]["orders__undo"] = {**SECTION, "sources": [project.source]}
    lake.apply(project.config)
    project.load("day1.csv", "1,1,a,10")
    assert lake.topics() == ["orders", "orders__undo"]
    assert lake.spark.read.format("delta").load(f"{lake.root}/orders__undo/published").count() == 1

    assert "needs the name orders__undo" in str(project.stop(InvalidRequest))
    project.topic.maintain()
    lake.delete_topic("orders")
    assert lake.topic("orders__undo").latest().count() == 1


@pytest.mark.long
def test_a_side_topic_can_be_deleted_and_stays_one_when_the_list_of_topics_is_lost(lake, tmp_path):
    project = Project(lake, tmp_path / "in")
    project.load("day1.csv", "1,1,a,10")
    project.backfill()
    for name in ("orders__undo", "orders__backfill"):
        with pytest.raises(InvalidRequest, match="in use by the backfill of orders"):
            lake.copy_topic("orders", name)

    lake.delete_topic("orders__undo")
    assert "no backfill to undo" in str(project.stop(NotFound, undo=True))

    project.backfill(dry_run=True)
    shutil.rmtree(f"{lake.root}/_lakelog/runs")
    lake.repair("orders", confirm=True)
    assert lake.topics() == ["orders"]
    project.topic.resume()
    project.topic.maintain()
    assert sorted(os.listdir(lake.root)) == ["_lakelog", "orders"]
