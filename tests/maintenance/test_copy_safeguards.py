"""A copy keeps and checks what the normal route does: all records, the audit, and the readers' table."""

from __future__ import annotations

import json
import shutil

import pytest

from lakelog import GateFailed, InvalidConfig, Lake, Refused
from tests.maintenance.test_copy import write
from tests.publishing.tables import create_published, put, read_published

pytestmark = pytest.mark.long


def test_records_without_a_key_are_copied(lake):
    old = lake.create_topic("old", key="id INT", value="n INT", partitions=2, settings={"cleanup.policy": "delete"})
    keys = [{"id": 1}, None, None]
    write(old, [{"key": key, "value": {"n": n}, "partition": n % 2} for n, key in enumerate(keys)])
    lake.copy_topic("old", "new", key="id STRING", partitions=1)
    records = Lake(lake.root).topic("new").read().toArrow().to_pylist()
    assert {record["value"]["n"]: record["key"] for record in records} == {0: {"id": "1"}, 1: None, 2: None}


def create_audited(lake, tmp_path):
    customers = create_published(lake)
    rule = {"type": "expect_rows_to_satisfy", "kwargs": {"name": "not_bad", "expression": "email != 'bad'"}}
    (tmp_path / "suites" / "customers").mkdir(parents=True)
    suite = {"name": "table", "expectations": [{**rule, "description": "No bad email"}]}
    (tmp_path / "suites" / "customers" / "table.json").write_text(json.dumps(suite))
    customers.configure({"quality.suites": str(tmp_path / "suites")})
    return customers


def test_rows_appended_to_a_copy_do_not_take_over_the_table_without_a_suite(lake, tmp_path):
    customers = create_audited(lake, tmp_path)
    with pytest.warns(UserWarning, match="its quality suites do not apply"):
        put(lake.copy_topic("customers", "clients"), k1="bad")
        with pytest.raises(Refused, match="Copy table.json to"):
            lake.copy_topic("customers", "clients", take_published=True)
    shutil.copytree(tmp_path / "suites" / "customers", tmp_path / "suites" / "clients")
    with pytest.raises(GateFailed):
        lake.copy_topic("customers", "clients", take_published=True)
    assert read_published(customers)[0] == (1, "a")


def test_only_audited_rows_take_over_the_table_and_apply_keeps_it(lake, tmp_path):
    customers = create_audited(lake, tmp_path)
    write(customers, [{"id": 1, "email": "bad"}])
    with pytest.raises(GateFailed, match="A copy cannot take over the published table"):
        lake.copy_topic("customers", "clients", take_published=True)
    assert (lake.topics(), read_published(customers)[0]) == (["customers"], (1, "a"))

    put(customers, k1="good")
    with pytest.warns(UserWarning, match="its quality suites do not apply"):
        clients = lake.copy_topic("customers", "clients", take_published=True)
    assert read_published(clients)[0] == (1, "good")

    (tmp_path / "lakelog.toml").write_text('[topics.clients.settings]\n"publish.table" = true\n')
    with pytest.raises(InvalidConfig, match=f'Declare "publish.table" = "{lake.root}/customers/published"'):
        lake.apply(tmp_path / "lakelog.toml")
    assert lake.topic("clients").publish().table == f"{lake.root}/customers/published"
