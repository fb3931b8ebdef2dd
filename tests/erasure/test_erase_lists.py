"""Erase lists of keys and the keys that meet a condition, and let maintenance finish the erasure."""

import json

import pytest
from pyspark.sql.types import LongType, StringType

from lakelog.erasure import erase
from lakelog.errors import InvalidRequest, NotFound
from lakelog.ingest.inputs.key_lists import list_keys
from lakelog.job.commands.commands import run_command
from lakelog.job.commands.parameters import parse
from lakelog.model.widening import build_struct
from tests.erasure.people import deliver, find_files_with, init_people, let_days_pass, read_published
from tests.printed import run_printed

pytestmark = pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
ID = build_struct({"id": LongType()})
PAIR = build_struct({"shop": StringType(), "id": LongType()})


@pytest.mark.parametrize(
    ("name", "content", "key_type", "keys"),
    [
        ("k.txt", b"1\r\n\r\n 2 \n", ID, [{"id": 1}, {"id": 2}]),
        ("k.txt", b"", ID, []),
        ("k.txt", b"a,b\n007\n", StringType(), ["a,b", "007"]),
        ("k.csv", b'\xef\xbb\xbfTicket;ID\n"a;\nb";7\n', ID, [{"id": 7}]),
        ("k.csv", "id,shop\n7,007\n".encode("utf-16"), PAIR, [{"shop": "007", "id": 7}]),
        ("k.jsonl", b'{"shop": "a", "id": 7}\n', PAIR, [{"shop": "a", "id": 7}]),
    ],
)
def test_files_of_keys(tmp_path, name, content, key_type, keys):
    (tmp_path / name).write_bytes(content)
    assert list_keys(None, tmp_path / name, key_type, topic="t", limit=9) == keys


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (b"email\na@b\n", "must have the key columns: id"),
        (b"id,ticket\n1,a\n2,b,c\n", "line 3: has 3 fields instead of 2"),
        (b"id,ticket\n,a\n", "line 2: has no key"),
        (b"id\n\xe9\n", "not text in UTF-8"),
        (None, "no such file"),
    ],
)
def test_wrong_files_of_keys(tmp_path, content, problem):
    if content:
        (tmp_path / "k.csv").write_bytes(content)
    with pytest.raises((InvalidRequest, NotFound), match=problem):
        list_keys(None, tmp_path / "k.csv", ID, topic="t", limit=9)


@pytest.mark.long
def test_a_condition_spares_a_key_that_has_passed_to_someone_else(lake, cli):
    topic = lake.create_topic("people", key="id INT", value="email STRING")
    emails = [(1, "ann"), (2, "ann"), (3, "ann"), (4, "bob"), (3, "eve")]
    topic.append([*({"id": key, "email": email} for key, email in emails), {"key": {"id": 2}, "value": None}])
    preview = cli(["--root", lake.root, "erase", "people", "--where", "email = 'ann'", "--dry-run"]).out
    assert 'matching: {"id": 1}, {"id": 2}\n' in preview and 'does not match: {"id": 3}.' in preview
    for arguments, problem in [
        ({"where": "mail = 'ann'"}, "Columns: id, email"),
        ({"keys": [1, "two"]}, "two"),
        ({"key": 1, "keys": [2]}, "exactly one"),
    ]:
        with pytest.raises(InvalidRequest, match=problem):
            topic.erase(**arguments)
    assert (topic.status().records, topic.status().erasures) == (6, [])


@pytest.mark.long
def test_scheduled_runs_finish_an_interrupted_list(lake, clock, tmp_path, monkeypatch):
    deliver(tmp_path / "in", "d1.csv", "1,one,1,I", "2,secret,1,I", "4,secret,1,I")
    config = init_people(lake, tmp_path / "in")
    lake.run(config)
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        patch.setattr(erase, "_erase_from_log", lambda *arguments, **options: 1 / 0)
        lake.topic("people").erase(keys=lake.spark.range(2, 6))
    # The erasure did not get to ask the source, so the next run counts this file as waiting.
    deliver(tmp_path / "in", "d2.csv", "2,secret,2,U")
    # A report with the erasure's own time would count as one that may quote the keys.
    clock.tick(1000)
    lake.run(config)
    deliver(tmp_path / "in", "d3.csv", "2,secret,1,I", "4,new,2,I")

    for days in (1, 8, 31, 31, 31, 31, 31, 31):
        lake = let_days_pass(lake, clock, days)
        lake.run(config | {"root": lake.root})
        assert read_published(lake) == {1: "one", 4: "new"}
        places = [holder.where for erasure in lake.topic("people").status().erasures for holder in erasure.held]
        for file in find_files_with(lake.root, "secret"):
            kind = "commit files" if "_delta_log" in file else "old files"
            table = "/".join(file.split("/")[:2])
            assert any(place.startswith(kind) and table in place for place in places), (file, places)
        if not places:
            break
    assert places == []


@pytest.mark.long
def test_the_command_and_the_job(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    deliver("in", "d1.csv", "1,one,1,I", "2,secret,1,I", "4,secret,1,I")
    cli("init people in --key-columns id --order-by rev --set quality.on.failure=quarantine --yes")
    deliver("in", "d2.csv", "2,secret,,2,U", "1,one,2,U", "5,five,x,I")
    cli("run --all")
    deliver("in", "d3.csv", "1,one,3,U")
    receipt = cli("erase people 2 4 9 --yes").out
    assert "found 2 of 3 keys" in receipt and "1 quarantined row without a readable key" in receipt
    assert "input that has already arrived" in receipt and "not reached" not in receipt
    run_printed(cli, receipt, "drop")
    status = cli("status people").out
    assert "1 open erasure of 3 keys" in status and "1 record in the quarantine" in status
    assert "keys erased earlier are in" in cli(["erase", "people", "--where", "email = 'secret'", "--yes"]).out

    (tmp_path / "keys.txt").write_text("2\n")
    report = json.loads(run_command(parse("erase --topic people --keys keys.txt --dry-run".split())).report)
    assert report["erased_at"] and sum(holder["where"].startswith("old files") for holder in report["held"]) == 3
