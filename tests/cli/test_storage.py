"""The status shows how much storage a topic takes."""

import json
from pathlib import Path

from deltalake import DeltaTable

from lakelog.cli.console.status import describe_storage
from lakelog.model.results import TableStorage


def test_status_gives_live_and_retained_bytes(stored, cli, tmp_path):
    topic = stored.topic(stored.topics()[0])
    live = sum(Path(file).stat().st_size for file in DeltaTable(topic.silver.path).file_uris())
    total = sum(file.stat().st_size for file in Path(topic.silver.path).rglob("*") if file.is_file())
    command = f"--root {stored.root} status {topic.name}"

    (entry,) = json.loads(cli(f"{command} --json --html {tmp_path}/page.html").out)["topics"]
    assert entry["storage"]["latest"] == {"live_bytes": live, "retained_bytes": total - live}
    summary = describe_storage(topic.status(storage=True).storage)
    assert summary in " ".join(cli(command).out.split())
    assert summary in (tmp_path / "page.html").read_text()


def test_a_store_that_is_not_listed_has_only_live_bytes():
    tables = {"log": TableStorage(100, None), "latest": TableStorage(50, None)}
    assert describe_storage(tables) == "150 bytes live (log 100 bytes, latest 50 bytes)"
