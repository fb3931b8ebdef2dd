"""``lakelog append --from`` and the sources in ``lakelog.toml``; ``lakelog run``."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from lakelog import Lake
from lakelog.errors import InvalidConfig
from lakelog.project.settings import load
from tests.conftest import CliResult
from tests.sources.inputs import write


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ('[topics]\norders = "in"', "topics.orders must be a table"),
        ('[topics.orders]\nsource = ["in"]', r"topics\.orders: there is no setting source\. Did you mean sources\?"),
        ('[topics.orders]\nsources = "in"', r"topics\.orders\.sources must be a list"),
        ('[topics.orders]\nsources = [{path = "in"}]', r"topics\.orders\.sources\[0\]: there is no setting path"),
        ('[topic.orders]\nsources = ["in"]', "Did you mean topics"),
    ],
)
def test_invalid_source_settings(text: str, problem: str, tmp_path: Path) -> None:
    (tmp_path / "lakelog.toml").write_text(text)
    with pytest.raises(InvalidConfig, match=problem):
        load(folder=tmp_path, environment={})


def test_source_paths_with_symlinked_config(tmp_path: Path) -> None:
    link = tmp_path / "project" / "lakelog.toml"
    link.parent.mkdir()
    loaded = []
    for release in ("1", "2"):
        (tmp_path / release).mkdir()
        (tmp_path / release / "lakelog.toml").write_text('root = "./lake"\n[topics.orders]\nsources = ["./in"]\n')
        link.unlink(missing_ok=True)
        link.symlink_to(tmp_path / release / "lakelog.toml")
        # A symlinked directory is resolved, as it is in the working directory's path.
        (tmp_path / f"link{release}").symlink_to(link.parent)
        for config in (link, tmp_path / f"link{release}" / "lakelog.toml"):
            loaded.append(load(config=str(config), environment={}).sources["orders"][0].identity)
    assert loaded == [f"directory {tmp_path}/project/in"] * 4


@pytest.mark.long
def test_append_from_directory(
    lake: Lake, cli: Callable[..., CliResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    lake.create_topic("orders", key="STRING", value="STRING")
    write(tmp_path / "in", "a.ndjson", "a1", "a2")
    write(tmp_path / "in", "b.tmp", "no")
    (tmp_path / "lakelog.toml").write_text('root = "./lake"\n')
    for command in ("append orders", "append orders x.ndjson --from in", "append orders --from in --token t"):
        assert cli(command).code == 2, command
    assert "[topics.orders]" in cli("append orders").err
    answer = cli("append orders --from in")
    assert answer.out == f"orders: appended 2 records in 1 file from {tmp_path}/in: offsets [0, 2) of partition 0\n"
    assert answer.err == "Skipped files that are empty or still being written: b.tmp\n"

    # A configured directory is identified by its path. Giving it a name makes it a different source.
    (tmp_path / "lakelog.toml").write_text('root = "./lake"\n[topics.orders]\nsources = ["./in"]\n')
    assert cli("append orders").out == f"orders: nothing new in {tmp_path}/in (1 file already appended)\n"
    write(tmp_path / "in", "b.ndjson", "b1")
    report = json.loads(cli("append orders --from ./in/ --json").out)
    assert [source["batches"][0]["names"] for source in report["sources"]] == [["b.ndjson"]]
    (tmp_path / "lakelog.toml").write_text(
        'root = "./lake"\n[[topics.orders.sources]]\ndirectory = "in"\nname = "shop"\n'
    )
    write(tmp_path / "in", "b.ndjson", "b2")
    assert json.loads(cli("append orders --from in --json").out)["sources"][0]["files"] == 2
    write(tmp_path / "in", "a.ndjson", "a3")
    answer = cli("append orders --json")
    assert (answer.code, json.loads(answer.out)["error"]) == (4, "SOURCE_FILE_CHANGED")
    assert cli("append orders --from nowhere").code == 5
