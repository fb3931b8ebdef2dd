"""``init`` and `Lake.init` take every option of a source and topic settings, and propose parts and maps."""

import ast
import json
import re
from pathlib import Path

import pytest

from lakelog import InvalidConfig, Lake, LakelogError, LakelogWarning
from lakelog.api.binding.access import get_context
from lakelog.project.settings import load
from lakelog.setup.keywords import parse_source_assignments
from tests.sources.kafka.broker import running
from tests.sources.kafka.topics import Message, create, produce


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()


def deliver(name, keys):
    Path("in", name).write_text("id,qty\n" + "".join(f"{key},1\n" for key in keys))


def deliver_json(name, rows):
    Path("in", name).write_text("".join(json.dumps(row) + "\n" for row in rows))


def propose(cli, options=""):
    answer = cli(f"init t ./in --key-columns id --dry-run --json {options}")
    assert answer.code == 0, answer
    return json.loads(answer.out)["section"]


def read_published(lake):
    table = lake.spark.read.format("delta").load(f"{lake.root}/t/published")
    return [row.asDict(recursive=True) for row in table.orderBy("id").collect()]


def follow_advice(lake, config):
    """Run until the error, and return the keyword that it advises first."""
    with pytest.raises(LakelogError) as caught:
        lake.run(config)
    assert "lakelog.toml" not in str(caught.value) and "confirm" not in str(caught.value)
    name, value = re.search(r"set (\w+)=(\S+) in lake.init\(\)", str(caught.value)).groups()
    return {name: ast.literal_eval(value)}


def test_options_and_settings_reach_the_section(cli):
    deliver("a.csv", [1])
    Path("in/test.csv").write_text("id,qty\n1,many\n")
    section = propose(
        cli,
        "--exclude 'test*' --file-order modified --done-file '' --partial --source-option name=shop"
        " --set input.hazards=warn --set publish.table=false",
    )
    assert section["value"] == "qty BIGINT"
    assert section["sources"] == [
        {
            "directory": "./in",
            "exclude": ["test*"],
            "file_order": "modified",
            "done_file": "",
            "partial": True,
            "name": "shop",
        }
    ]
    assert section["settings"].items() >= {"input.hazards": "warn", "publish.table": "false"}.items()
    assert "deletion.vectors.auto" not in section["settings"]


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("--set input.hazard=warn", "input.hazards"),
        ("--source-option exlude=a", "Did you mean exclude"),
        ("--source-option recursive=maybe", "must be true or false"),
        ("--mirror", "does not apply to a directory"),
        ("--file-order path", "there is no file_order"),
    ],
)
def test_invalid_option_writes_nothing(cli, option, message):
    deliver("a.csv", [1])
    assert message in cli(f"init t ./in --key-columns id {option}").err
    assert list(Path().iterdir()) == [Path("in")]


def test_assignments_get_the_types_of_their_options():
    given = {"options.kafka.retries": "3", "starting_offsets.0": "7", "max_offsets": "5", "name": "1"}
    assert parse_source_assignments(given) == {
        "options": {"kafka.retries": "3"},
        "starting_offsets": {"0": 7},
        "max_offsets": 5,
        "name": "1",
    }


def test_parts_are_proposed(cli):
    for day in (1, 2):
        deliver(f"stock_2020010{day}_000.csv", range(10))
        deliver(f"stock_2020010{day}_001.csv", range(10, 20))
    assert propose(cli)["sources"] == [{"directory": "./in", "sync": True, "parts_by_date": True}]
    assert propose(cli, "--sync --no-parts-by-date")["sources"][0]["parts_by_date"] is False


@pytest.mark.long
def test_a_command_that_makes_every_choice_is_only_warned_of_parts(cli, spark):
    deliver("stock_20200101_000.csv", [1, 2])
    deliver("stock_20200101_001.csv", [3, 4])
    command = "init t ./in --key-columns id --sync"
    answer = cli(command)
    assert answer.code == 0
    assert "Add --parts-by-date" in answer.err
    assert cli(f"{command} --parts-by-date").code == 0
    assert "parts" not in cli(command).err
    assert cli("run --all").code == 0
    assert [row["id"] for row in read_published(Lake(spark, str(Path("lake").absolute())))] == [1, 2, 3, 4]


def spell(number):
    return "".join(chr(ord("a") + int(digit)) for digit in str(number))


@pytest.mark.parametrize(
    ("build", "expected"),
    [
        (lambda n: {f"sku{n}": 3}, "map<string,bigint>"),
        (lambda n: {f"SKU {n}": {"qty": 3}}, "map<string,struct<qty:bigint>>"),
        (lambda n: {"depots": [{spell(n): "x"}]}, "struct<depots:array<map<string,string>>>"),
        (lambda n: {"n": n, "metadata": {}}, "struct<n:bigint,metadata:map<string,string>>"),
        (lambda n: {f"q{index}": n for index in range(30)}, "struct<q0:"),
        (lambda n: {f"line{n % 5}": "x"}, "struct<line0:"),
        (lambda n: {spell(n): n % 2 or "x"}, "struct<a:"),
    ],
)
def test_names_that_are_data_give_a_map(cli, build, expected):
    deliver_json("a.json", [{"id": number, "stock": build(number)} for number in range(200)])
    assert re.sub("[` ]", "", propose(cli)["value"].lower()).startswith(f"stock{expected}")


@pytest.mark.long
def test_notebook_follows_advice_with_keywords(lake):
    deliver("stock_20200101_000.csv", [1, 2])
    config = lake.init("t", "in", key_columns="id", sync=True)
    deliver("stock_20200101_001.csv", [3, 4])
    keywords = follow_advice(lake, config)
    assert keywords == {"parts_by_date": True}

    deliver("stock_20200102_000.csv", [1, 2])
    deliver("stock_20200102_001.csv", [3, "four"])
    keywords |= follow_advice(lake, lake.init("t", "in", **keywords))
    lake.run(lake.init("t", "in", **keywords, settings={"sync.max.delete.ratio": 0.25}))
    assert [row["id"] for row in read_published(lake)] == [1, 2, 3, 4]
    assert lake.topic("t").config.text("sync.max.delete.ratio") == "0.25"
    with pytest.raises(InvalidConfig, match="no setting"):
        lake.init("t", "in", settings={"ratio": 1}, replace=True)
    assert lake.topics() == ["t"]


@pytest.mark.long
def test_repeated_command_adjusts_the_section(cli, spark):
    deliver("a.csv", [1])
    assert cli("init t ./in --key-columns id --set input.hazards=warn").code == 0
    assert cli("init t ./in --key-columns id --exclude b.csv --set unknown.columns=ignore").code == 0
    assert load(environment={}).sources["t"][0].exclude == ("b.csv",)
    config = Lake(spark, "./lake").topic("t").config
    assert [config.text("input.hazards"), config.text("unknown.columns")] == ["warn", "ignore"]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*(Using|sampled row)")
@pytest.mark.parametrize(
    ("name", "text", "keywords"),
    [
        ("a.csv", "Order No,name,op\n1,nut,I\n2,pin,I\n2,,D\n", {"select": "`Order No` AS id, upper(name) AS item"}),
        ("a.json", '{"sent": 5, "data": {"id": 1, "item": "NUT"}}\n', {"select": ["data.*"]}),
        ("20200101-0900.csv", "Op,id,item\nI,1,NUT\nI,2,PIN\nD,2,PIN\n", {"preset": "dms"}),
    ],
    ids=["expressions", "envelope", "dms"],
)
def test_topic_has_the_mapped_columns(lake, name, text, keywords):
    Path("in", name).write_text(text)
    lake.run(lake.init("t", "in", key_columns="id", yes=True, **keywords))
    assert read_published(lake) == [{"id": 1, "item": "NUT"}]


@pytest.mark.long
def test_map_takes_new_names(lake):
    rows = [{"id": number, "stock": {f"sku{number}": 3}} for number in range(60)]
    deliver_json("day1.json", rows[:50])
    with pytest.warns(LakelogWarning, match="50 field names in stock"):
        config = lake.init("t", "in", key_columns="id")
    rows[-1]["stock"]["sku1"] = 2.5
    deliver_json("day2.json", rows[50:])
    lake.run(config)
    assert read_published(lake) == rows


@pytest.mark.long
def test_empty_objects_load_and_get_values_later(lake):
    deliver_json("day1.json", [{"id": 1, "Meta Data": {}, "card": {"n": 1, "tags": {}}}])
    with pytest.warns(LakelogWarning, match="No row has a value for meta_data|no value yet in card"):
        config = lake.init("t", "in", key_columns="id")
    lake.run(config)
    deliver_json("day2.json", [{"id": 2, "Meta Data": {"a": 5}, "card": {"n": 2, "tags": {"k": "v"}}}])
    lake.run(config)
    assert read_published(lake) == [
        {"id": 1, "card": {"n": 1, "tags": {}}, "meta_data": None},
        {"id": 2, "card": {"n": 2, "tags": {"k": "v"}}, "meta_data": {"a": 5}},
    ]


@pytest.mark.integration
@pytest.mark.long
def test_mirror_gets_the_partitions_of_its_source(lake, tmp_path):
    with running(tmp_path / "broker") as broker:
        create(broker, "t", 2)
        produce(broker, "t", [Message(1, b'{"id": 1}', b'{"qty": 5}')])
        with pytest.warns(LakelogWarning, match="Reading the keys as json"):
            lake.run(lake.init("t", f"kafka://{broker.address}/t", mirror=True, options={"kafka.client.rack": "a"}))
    assert get_context(lake.topic("t")).log.partitions == 2
    assert read_published(lake) == [{"id": 1, "qty": 5}]
