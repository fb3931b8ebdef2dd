"""What an upgrade lists and converts, for topics and sources as earlier releases left them."""

import json
import re
from types import SimpleNamespace

import pytest

from lakelog.log.stored_rows import LedgerRow, StoredRow
from lakelog.maintenance.upgrade import ledger_rules
from lakelog.maintenance.upgrade.rules import OldTopic, combine_properties, list_changes, list_texts
from lakelog.model.config import TopicConfig
from lakelog.model.ordering import OrderingRule
from lakelog.sources.configured import parse_source
from lakelog.sources.table import guesses
from lakelog.sources.upgrade import describe_changes

NEW_LAKE = {"maintenance.interval.ms": "86400000"}
# With these, no rule changes.
CHOSEN = {"input.hazards": "warn", "quarantine.raw": "input", "max.compaction.lag.ms": "1000"}


def upgrade(stored, lake=NEW_LAKE):
    properties = {f"lakelog.{name}": text for name, text in {"topic.uuid": "u", **stored}.items() if text is not None}
    return list_changes(OldTopic("t", properties, lake, now=0))


def name_rules(texts):
    return [re.match(r"[\w.]+", text)[0] for text in texts]


@pytest.mark.parametrize(
    ("stored", "rules"),
    [
        ({}, []),
        ({"input.hazards": None}, ["input.hazards"]),
        ({"input.hazards": "fail"}, ["hazards"]),
        ({"input.hazards": "fail_except_missing"}, ["input.hazards", "hazards"]),
        ({"quarantine.raw": None}, ["quarantine.raw"]),
        ({"quarantine.raw": ""}, ["quarantine.raw"]),
        ({"max.compaction.lag.ms": None}, ["max.compaction.lag.ms"]),
        ({"soft.delete.column": "gone"}, ["soft.delete.values"]),
        ({"soft.delete.column": "gone", "soft.delete.values": "stored"}, []),
        ({"topic.takeover": json.dumps({"volatile": {"table t": ["seen"]}})}, ["compare"]),
        ({"topic.takeover": json.dumps({"volatile": {}})}, []),
    ],
)
def test_only_the_rules_that_nobody_chose_change(stored, rules):
    assert name_rules(list_texts(upgrade(CHOSEN | stored))) == rules


@pytest.mark.parametrize(
    ("stored", "lake", "rules"),
    [
        ({"max.compaction.lag.ms": None}, NEW_LAKE, ["max.compaction.lag.ms"]),
        ({}, {}, ["maintenance.interval.ms", "run.retention.ms"]),
        (NEW_LAKE, {}, ["run.retention.ms"]),
        ({}, {"maintenance.interval.ms": "0"}, ["run.retention.ms"]),
        ({}, {"run.retention.ms": "-1"}, ["maintenance.interval.ms"]),
    ],
)
def test_whatever_starts_to_delete_data_is_marked(stored, lake, rules):
    texts = list_texts(upgrade(CHOSEN | stored, lake))
    assert name_rules(text for text in texts if "DELETES DATA" in text) == name_rules(texts) == rules


@pytest.mark.parametrize(
    ("stored", "name", "text"),
    [
        ({"soft.delete.column": "gone"}, "soft.delete.values", "fail"),
        ({"topic.ancestors": "a"}, "topic.ancestors.erasures", "1"),
        ({"input.hazards": "fail"}, "topic.guessed.arrival", "true"),
        (
            {"topic.published": "id", "publish.time.column": "at"},
            "topic.publisher",
            '{"uuid": "u", "time_columns": ["at"], "origin": null, "period_columns": []}',
        ),
    ],
)
def test_a_conversion_is_made_once_and_stays_listed(stored, name, text):
    first = upgrade(stored)
    assert combine_properties(first) == {f"lakelog.{name}": text}
    second = upgrade({**stored, name: text})
    assert (combine_properties(second), list_texts(second)) == ({}, list_texts(first))


def describe(settings, tmp_path, *, strategy="offset", origin=None, stored=()):
    source = parse_source(settings, "source", tmp_path)
    properties = guesses.record_origin(source, origin) if origin else dict(stored)
    rule = OrderingRule.from_config(TopicConfig({"compaction.strategy": strategy}))
    return name_rules(describe_changes(SimpleNamespace(rule=rule, properties=properties), [source]))


ARRIVAL = {"directory": "./in", "file_order": "arrival"}
FROM_INIT = {"lakelog.input.hazards": "fail"}
KAFKA = {"kafka": "t", "bootstrap_servers": "127.0.0.1:9092"}
AVRO = {"value": "avro", "schema.registry.url": "http://127.0.0.1:8081"}


@pytest.mark.parametrize(
    ("source", "options", "rules"),
    [
        ({"directory": "./in"}, {}, ["file_order"]),
        ({"directory": "./in"}, {"strategy": "timestamp"}, ["file_order"]),
        ({"directory": "./in", "file_order": "auto"}, {}, []),
        (ARRIVAL, {}, []),
        (ARRIVAL, {"stored": FROM_INIT}, ["file_order"]),
        (ARRIVAL, {"stored": FROM_INIT, "strategy": "timestamp"}, []),
        (ARRIVAL, {"stored": {**FROM_INIT, "lakelog.topic.adopted.table": "orders"}}, []),
        ({"directory": "./in", "sync": True}, {}, ["done_file"]),
        ({"directory": "./in", "sync": True, "done_file": ""}, {}, []),
        ({"table": "./raw"}, {}, ["removed_rows"]),
        ({"table": "./raw", "removed_rows": "delete"}, {"origin": guesses.GUESSED}, ["removed_rows"]),
        ({"table": "./raw", "removed_rows": "delete"}, {"origin": guesses.CONFIRMED}, []),
        ({"table": "./raw", "transform": "json:dumps"}, {}, ["removed_rows", "transform"]),
        ({"table": "./raw", "transform": "json:dumps", "removed_rows": "ignore"}, {}, ["transform"]),
        ({**KAFKA, "decode": AVRO}, {}, ["logical.types"]),
        ({**KAFKA, "decode": {**AVRO, "logical.types": "false"}}, {}, []),
    ],
)
def test_the_rules_of_a_source(source, options, rules, tmp_path):
    assert describe(source, tmp_path, **options) == rules


def build_row(kind, **content):
    return kind(segment=0, offset=0, epoch=0, batch="b", appended_ms=1000, content=content)


DATABASE_READ = build_row(LedgerRow, more={"layout": "x"})
REPLICA = {"replica.of": "shop/public.orders"}


@pytest.mark.parametrize(
    ("row", "settings", "rules"),
    [
        (DATABASE_READ, REPLICA, ["max.message.bytes"]),
        (DATABASE_READ, {**REPLICA, "max.message.bytes": "5"}, []),
        (build_row(LedgerRow, more=None), {}, ["restore"]),
        (build_row(StoredRow, token="a.csv:2:f#0", load="f"), {}, ["bulk"]),
        (build_row(StoredRow, token="a.csv:2:f#0", load="f"), {"producer.id.expiration.ms": "1"}, []),
        (build_row(StoredRow, token="numbered:a.csv:2:f#0", load="f"), {}, []),
    ],
)
def test_the_rules_that_depend_on_the_ledger(row, settings, rules, monkeypatch):
    monkeypatch.setattr(ledger_rules, "read_token_rows", lambda log, condition: [row])
    changes = ledger_rules.list_changes(SimpleNamespace(config=TopicConfig(settings)), now=2000)
    assert name_rules(list_texts(changes)) == rules
