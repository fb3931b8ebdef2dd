"""`Lake.init` can be repeated, and `run` and `apply` take mappings."""

from decimal import Decimal
from pathlib import Path
from types import MappingProxyType

import pytest

from lakelog import InvalidConfig, InvalidRequest, LakelogWarning, NotFound
from lakelog.project.settings import load, parse_mapping
from tests.sources.kafka.broker import running
from tests.sources.kafka.topics import Message, create, produce

HEADER = "Order ID,amount,updated_at,op\n"
CHOICES = {"key_columns": "Order ID", "order_by": ["updated_at"], "delete_when": "op = 'D'"}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    Path("in/1.csv").write_text(f"{HEADER}1,2.50,2026-05-06,I\n2,3.00,2026-05-06,I\n2,,2026-05-07,D\n")


def read_amounts(lake):
    return dict(map(tuple, lake.topic("orders").latest().select("order_id", "amount").collect()))


@pytest.mark.long
def test_repeated_call_keeps_the_topic_and_its_choices(lake):
    with pytest.raises(InvalidRequest, match="order_by='updated_at', delete_when=\"op = 'D'\".* or yes=True to"):
        lake.init("orders", "in", key_columns="order_id")
    lake.init("orders", "in", **CHOICES, dry_run=True)
    assert list(Path().iterdir()) == [Path("in")]

    config = lake.init("orders", "in", **CHOICES)
    lake.run(config)
    Path("in/1.csv").unlink()
    assert lake.init("orders", Path("in"), **CHOICES) == config
    assert [change.action for change in lake.apply(config).topics] == ["none"]

    # On its own, this file would make the amount an integer.
    Path("in/2.csv").write_text(f"{HEADER}3,7,2026-05-08,I\n1,,2026-05-08,D\n")
    assert lake.init("orders", "in") == config
    lake.run(config)
    assert read_amounts(lake) == {3: Decimal("7.00")}
    assert sorted(path.name for path in Path().iterdir()) == ["in", "lake"]

    for change, message in [
        ({"key_columns": "amount"}, "the key order_id, not amount"),
        ({"order_by": []}, "ordering by updated_at, not arrival"),
        ({"types": "amount STRING"}, r"amount of type decimal\(18,2\), not string"),
        ({"replace": "false"}, "Give True or False"),
        ({"key_columns": 1}, "a list of names"),
        ({"delimeter": ";"}, "Did you mean delimiter"),
    ]:
        with pytest.raises(InvalidRequest, match=message):
            lake.init("orders", "in", **CHOICES | change)

    with pytest.warns(LakelogWarning, match="changes where from None to 'amount > 0'.*replace=True"):
        lake.init("orders", "in", where="amount > 0")
    with pytest.warns(LakelogWarning, match="changes where from 'amount > 0' to None"):
        assert lake.init("orders", "in") == config


@pytest.mark.long
def test_wrong_first_attempt_is_replaced(lake):
    lake.run(lake.init("orders", "in", key_columns="order_id", order_by="none", delete_when="op = 'D'"))
    with pytest.warns(LakelogWarning, match="replace=True|Using"):
        config = lake.init("orders", "in", key_columns="order_id", types="amount STRING", yes=True, replace=True)
    assert lake.init("orders", "in", types="amount STRING") == config
    lake.run(config)
    assert read_amounts(lake) == {1: "2.50"}


@pytest.mark.long
def test_topic_from_a_mapping_is_taken_over(lake):
    section = {"key": "order_id INT", "value": "amount DOUBLE, updated_at DATE", "order_by": "updated_at"}
    config = {"topics": {"orders": section}}
    with pytest.raises(NotFound, match=r"lake.apply\(config\)"):
        lake.run(config)
    with pytest.raises(InvalidConfig, match="of type list"):
        lake.run([config])
    lake.apply(config)

    with pytest.raises(InvalidRequest, match="suggests delete_when"):
        lake.init("orders", "in")
    lake.run(lake.init("orders", "in", **CHOICES))
    assert read_amounts(lake) == {1: 2.5}
    assert lake.topic("orders").key.simpleString() == "struct<order_id:int>"


@pytest.mark.integration
@pytest.mark.long
def test_repeated_call_remembers_the_format_of_messages(lake, tmp_path):
    with running(tmp_path / "broker") as broker:
        create(broker, "orders", 1)
        produce(broker, "orders", [Message(0, b'{"order_id": 1}', b'{"amount": 5}')])
        with pytest.warns(LakelogWarning, match="Reading the keys as json"):
            config = lake.init("orders", f"kafka://{broker.address}/orders")
        assert lake.init("orders", f"kafka://{broker.address}/orders") == config
        lake.run(config)
    assert read_amounts(lake) == {1: 5}


def test_mapping_means_the_same_as_the_file():
    Path("lakelog.toml").write_text(
        '[topics.a]\nkey = "INT"\nsources = ["in"]\nsettings.quality.suites = "suites"\n'
        '[databases.shop]\njdbc = "jdbc:postgresql://127.0.0.1/shop"\n'
    )
    section = {"key": "INT", "value": None, "sources": (Path("in"),), "settings": {"quality.suites": "suites"}}
    databases = {"shop": {"jdbc": "jdbc:postgresql://127.0.0.1/shop"}}
    parsed = parse_mapping({"topics": MappingProxyType({"a": section}), "databases": databases}, "./lake")
    loaded = load(environment={})
    assert (parsed.topics, parsed.sources, parsed.databases) == (loaded.topics, loaded.sources, loaded.databases)

    with pytest.raises(InvalidConfig, match="config: there is no setting topic. Did you mean topics"):
        parse_mapping({"topic": {}}, "./lake")


@pytest.mark.long
def test_advice_names_keywords_and_leaves_the_path_alone(lake, tmp_path):
    folder = tmp_path / "the command center --sync"
    folder.mkdir()

    with pytest.raises(InvalidRequest) as caught:
        lake.init("orders", folder, key_columns="id", dry_run=True)

    assert str(folder) in caught.value.problem
    assert "recursive=True" in caught.value.fix


@pytest.mark.long
def test_run_takes_the_options_of_the_command(lake):
    config = lake.init("orders", "in", **CHOICES)
    with pytest.raises(InvalidRequest, match="keep requires snapshot='NAME'"):
        lake.run(config, keep="1 day")

    (run,) = lake.run(config, wait="1 minute", snapshot="nightly", report="run.json", metrics_file="run.prom")

    assert [snapshot.name for snapshot in lake.snapshots()] == ["nightly"]
    assert run.run in Path("run.json").read_text()
    assert 'topic="orders"' in Path("run.prom").read_text()
