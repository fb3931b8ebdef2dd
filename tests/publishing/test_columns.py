"""A renamed column keeps its rules, and a new column of the topic does not overwrite one of the user's."""

from __future__ import annotations

import uuid

import pytest

from lakelog import Refused
from tests.publishing.tables import create_published, describe, get_name, read_published, summarize

pytestmark = pytest.mark.long
DEFAULTS = "'delta.feature.allowColumnDefaults' = 'supported', 'delta.enableChangeDataFeed' = 'true'"


@pytest.fixture(params=["path", "catalog"])
def adopt(request, lake, spark, tmp_path):
    """Return a function that creates a table, inserts rows, adopts it as ``old`` and returns its name in SQL."""

    def create(definition, insert):
        table = str(tmp_path / "stock") if request.param == "path" else f"default.stock_{uuid.uuid4().hex[:8]}"
        name = f"delta.`{table}`" if request.param == "path" else table
        spark.sql(f"CREATE TABLE {name} {definition}")
        spark.sql(f"INSERT INTO {name} {insert}")
        lake.adopt("old", table, key_columns="id")
        return name

    return create


def rename(description, **names):
    """Return the columns of a `describe` in their order, under new names."""
    return [{**field, "name": names.get(old, old)} for old, field in description["columns"].items()]


@pytest.mark.required
def test_columns_are_renamed_in_place_with_column_mapping(lake, spark, adopt):
    name = adopt(
        "(sk BIGINT GENERATED ALWAYS AS IDENTITY, id INT NOT NULL, `the name` VARCHAR(5) NOT NULL DEFAULT 'x'"
        " COMMENT 'Ours', n INT NOT NULL, fax STRING NOT NULL) USING delta CLUSTER BY (id)"
        f" TBLPROPERTIES ('delta.columnMapping.mode' = 'name', {DEFAULTS})",
        "(id, `the name`, n, fax) VALUES (1, 'nut', 2, 'f')",
    )
    before, (row,) = describe(spark, name), read_published(lake.topic("old"))
    select, value = "id AS code, the_name AS label, n AS qty", "label STRING, qty BIGINT"
    new = lake.copy_topic("old", "new", select=select, value=value, take_published=True)
    del before["columns"]["fax"]
    before["columns"]["n"]["type"] = "long"
    after = describe(spark, name)
    assert rename(after) == rename(before, id="code", n="qty", **{"the name": "label"})
    assert (after["clusteringColumns"], read_published(new)) == (["code"], [row[:-1]])
    assert new.publish().version is None


def test_a_rewrite_renames_columns_with_their_limits_defaults_and_comments(lake, spark, adopt):
    name = adopt(
        "(id INT, name VARCHAR(5) DEFAULT 'x' COMMENT 'Ours', region CHAR(3), n INT DEFAULT 1) USING delta"
        f" PARTITIONED BY (region) TBLPROPERTIES ({DEFAULTS})",
        "(id, name, region, n) VALUES (1, 'nut', 'eu', 2)",
    )
    before = describe(spark, name)
    with pytest.raises(Refused, match="would lose the default of n"):
        lake.copy_topic("old", "new", value="name STRING, region STRING, n STRING", take_published=True)
    new = lake.copy_topic("old", "new", select="id AS code, name AS label, region AS area, n", take_published=True)
    after = describe(spark, name)
    assert rename(after) == rename(before, id="code", name="label", region="area")
    assert after["partitionColumns"] == ["area"]
    assert spark.table(name).select("code", "label", "area", "n").collect() == [(1, "nut", "eu ", 2)]
    assert new.publish().version is None


@pytest.mark.parametrize("adopt", ["path"], indirect=True)
def test_a_rename_that_would_lose_a_rule_is_refused(lake, spark, adopt):
    name = adopt("(id INT, name STRING NOT NULL, n INT) USING delta", "VALUES (1, 'nut', 2)")
    spark.sql(f"ALTER TABLE {name} ADD CONSTRAINT positive CHECK (n > 0)")
    with pytest.raises(Refused, match="n would be renamed, but the constraint positive checks it"):
        lake.copy_topic("old", "new", select="id, name, n AS qty", take_published=True)
    with pytest.raises(Refused, match="name can only be renamed by rewriting .* NOT NULL in label.*columnMapping"):
        lake.copy_topic("old", "new", select="id, name AS label, n", take_published=True)
    assert lake.topics() == ["old"]
    spark.sql(f"ALTER TABLE {name} SET TBLPROPERTIES ('delta.columnMapping.mode' = 'name')")
    lake.copy_topic("old", "new", select="id, name AS label, n", take_published=True)
    assert not spark.table(name).schema["label"].nullable


@pytest.mark.parametrize("adopt", ["catalog"], indirect=True)
def test_a_new_column_does_not_overwrite_the_users(lake, spark, adopt):
    name = adopt("(id INT, n INT, pos BOOLEAN GENERATED ALWAYS AS (n > 0)) USING delta", "(id, n) VALUES (1, 2)")
    topic = lake.topic("old")
    spark.sql(f"ALTER TABLE {name} ADD COLUMNS (Owner STRING, city STRING)")
    spark.sql(f"UPDATE {name} SET Owner = 'sales'")
    topic.publish(overwrite=True)
    topic.configure({"unknown.columns": "add"})
    with pytest.raises(Refused, match="new column Owner would overwrite the table's own"):
        topic.append([{"id": 1, "n": 3, "owner": "source"}])
    with pytest.raises(Refused, match="new column pos would overwrite"):
        topic.configure(value="n INT, pos BOOLEAN")
    with pytest.raises(Refused, match="new column Owner would overwrite"):
        lake.copy_topic("old", "new", select="*, 'copy' AS owner", take_published=True)
    # A column without values was added for the topic to fill.
    topic.append([{"id": 1, "n": 3, "city": "Oslo"}])
    topic.merge()
    topic.publish()
    assert read_published(topic) == [(1, 3, True, "sales", "Oslo")]


@pytest.mark.parametrize("adopt", ["catalog"], indirect=True)
def test_a_field_is_added_beside_varchar_and_rejected_beside_char(lake, adopt):
    adopt("(id INT, a STRUCT<c: CHAR(2)>, b STRUCT<v: VARCHAR(2)>) USING delta", "VALUES (1, struct('c'), struct('v'))")
    topic = lake.topic("old")
    with pytest.raises(Refused, match="cannot add a.z to the column a, which has a CHAR field"):
        topic.configure(value="a STRUCT<c: STRING, z: INT>, b STRUCT<v: STRING>")
    topic.configure(value="a STRUCT<c: STRING>, b STRUCT<v: STRING, z: INT>")
    topic.append([{"id": number, "a": {"c": "c"}, "b": {"v": "v", "z": 4}} for number in (1, 2)])
    topic.merge()
    topic.publish()
    assert read_published(topic) == [(number, ("c ",), ("v", 4)) for number in (1, 2)]


@pytest.mark.parametrize("adopt", ["path"], indirect=True)
@pytest.mark.required
def test_names_and_char_inside_arrays_and_maps_survive_a_merge_and_a_rewrite(lake, spark, adopt):
    name = adopt(
        "(id INT, parts ARRAY<STRUCT<`the code`: STRING>>, bins MAP<CHAR(2), ARRAY<CHAR(2)>>, n INT, fax STRING)"
        f" USING delta TBLPROPERTIES ('delta.columnMapping.mode' = 'name', {DEFAULTS})",
        "VALUES (1, array(struct('p')), map('k', array('v')), 1, 'f')",
    )
    old = lake.topic("old")
    old.append([{"id": 2, "parts": [{"the_code": "q"}, None], "bins": {"k": ["w", None], "no": None}}, {"id": 3}])
    old.merge()
    old.publish()
    expected = [(1, [("p",)], {"k ": ["v "]}), (2, [("q",), None], {"k ": ["w ", None], "no": None}), (3, None, None)]
    assert [row[:3] for row in read_published(old)] == expected
    assert summarize(old.publish(overwrite=True)) == ("compare", 0, 0, 0)
    select = "id, parts, bins, string(n) AS n"
    with pytest.raises(Refused, match="n can only be replaced .* would lose its change data feed"):
        lake.copy_topic("old", "new", select=select, take_published=True)
    assert (lake.topics(), read_published(old)[0][3:]) == (["old"], (1, "f"))
    spark.sql(f"ALTER TABLE {name} UNSET TBLPROPERTIES ('delta.enableChangeDataFeed')")
    new = lake.copy_topic("old", "new", select=select, take_published=True)
    assert read_published(new) == [(*row, n) for row, n in zip(expected, ["1", None, None], strict=True)]
    assert spark.table(name).schema["parts"].dataType.elementType.names == ["the code"]


@pytest.mark.parametrize("adopt", ["path"], indirect=True)
def test_a_column_that_lays_out_the_table_is_not_dropped(lake, adopt):
    adopt("(id INT, region STRING, n INT) USING delta PARTITIONED BY (region)", "VALUES (1, 'eu', 2)")
    with pytest.raises(Refused, match="region would be dropped, but it partitions the table"):
        lake.copy_topic("old", "new", select="id, n", take_published=True)
    assert (lake.topics(), read_published(lake.topic("old"))) == (["old"], [(1, "eu", 2)])


def test_a_column_is_widened_beside_column_mapping_and_a_change_data_feed(lake, spark, adopt):
    properties = f"'delta.columnMapping.mode' = 'name', {DEFAULTS}"
    name = adopt(f"(id INT, n INT) USING delta TBLPROPERTIES ({properties})", "VALUES (1, 1)")
    expected = describe(spark, name)
    topic = lake.topic("old")
    topic.configure(value="n BIGINT")
    topic.append([{"id": 2, "n": 2**40}])
    topic.merge()
    topic.publish()
    expected["columns"]["n"]["type"] = "long"
    assert (describe(spark, name), read_published(topic)) == (expected, [(1, 1), (2, 2**40)])


def test_deleting_the_topic_says_that_the_table_stays(lake, spark, cli):
    name = get_name(create_published(lake))
    deleted = cli(["topic", "delete", "customers", "--yes", "--root", lake.root])
    assert f"The published table {lake.root}/customers/published stays" in deleted.err
    assert spark.table(name).count() == 4
