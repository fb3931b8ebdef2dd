"""A run fails if a topic that was loaded from sources has none configured."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from jobs import run
from lakelog import InvalidConfig, Lake
from lakelog.errors import NotFound
from lakelog.log import ledger
from lakelog.project.settings import load
from lakelog.run import steps
from lakelog.sources import unconfigured
from lakelog.sources.configured import Lookup
from tests.conftest import CliResult
from tests.sources.inputs import write


def test_lookup_explains_missing_configuration(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    toml = tmp_path / "lakelog.toml"
    monkeypatch.chdir(tmp_path)
    nothing = load(environment={}).lookup("orders")
    assert (nothing.file, nothing.missing) == (
        None,
        f"No lakelog.toml was found in {tmp_path} or above. Run from its directory, or pass --config.",
    )
    toml.write_text('root = "./lake"\n[topics.oders]\nsources = ["./in"]\n[topics.empty]\n')
    settings = load(environment={})
    mistyped = settings.lookup("orders")
    assert (mistyped.file, mistyped.missing) == (
        str(toml),
        f"{toml} has no [topics.orders] section. Did you mean oders?",
    )
    assert [settings.lookup(name).missing for name in ("oders", "empty")] == [None, None], "an empty section counts"

    lake: Any = SimpleNamespace(list_topics=lambda: ["empty", "orders"])
    assert settings.check_configured_topics(lake) == [
        f"{toml}: there is no topic oders in {tmp_path}/lake. Did you mean orders?"
    ]

    def missing() -> list[str]:
        raise NotFound("not a lake")

    assert settings.check_configured_topics(SimpleNamespace(list_topics=missing)) == []  # type: ignore[arg-type]
    toml.write_text('root = "./lake"\n')
    assert load(environment={}).check_configured_topics(None) == []  # type: ignore[arg-type]


def test_error_lists_earlier_sources() -> None:
    unconfigured.require_no_earlier_sources("orders", [], "No lakelog.toml was found in /x or above.")
    taken = ["directory /in", "kafka a", "kafka b", "kafka c"]
    with pytest.raises(
        InvalidConfig,
        match=r"directory /in, kafka a, kafka b and 1 more\. No lakelog\.toml was found in /x or above\. ",
    ) as refused:
        unconfigured.require_no_earlier_sources("orders", taken, "No lakelog.toml was found in /x or above.")
    assert refused.value.details["taken"] == taken


@pytest.mark.parametrize(
    ("known", "mirror", "named"),
    [
        (["stream 12"], None, None),
        (["directory /in", "stream 12"], None, "directory /in"),
        ([], "kafka orders", "kafka orders"),
        ([], None, None),
    ],
)
def test_append_step_checks_earlier_sources(
    monkeypatch: pytest.MonkeyPatch, known: list[str], mirror: str | None, named: str | None
) -> None:
    tail = SimpleNamespace(state=SimpleNamespace(mirror=mirror))
    monkeypatch.setattr(unconfigured, "read_log_end", lambda log: SimpleNamespace(tails={0: tail}))
    monkeypatch.setattr(ledger, "list_sources", lambda log: known)
    topic: Any = SimpleNamespace(name="orders", log=None)

    def append(lookup: Lookup) -> str:
        return steps.append(steps.RunContext(topic, (), lookup), lambda done, total: None).outcome

    assert append(Lookup("/etc/lakelog.toml")) == "skipped"
    missed = Lookup(None, "No lakelog.toml was found in /x or above.")
    if named is None:
        assert append(missed) == "skipped"
        return
    with pytest.raises(InvalidConfig, match=f"was loaded from {named}. No lakelog.toml was found"):
        append(missed)


@pytest.mark.long
def test_run_fails_when_sources_disappear(
    lake: Lake,
    cli: Callable[..., CliResult],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    lake.create_topic("orders", key="STRING", value="STRING")
    toml, elsewhere = tmp_path / "lakelog.toml", tmp_path / "elsewhere"
    elsewhere.mkdir()
    monkeypatch.chdir(elsewhere)
    toml.write_text('root = "./lake"\n[topics.orders]\nsources = ["./in"]\n')
    write(tmp_path / "in", "a.ndjson", "a")
    taken = json.loads(cli("run orders --json --quiet").out)
    assert (taken["exit_code"], taken["counts"]["files"], taken["config"]) == (0, 1, str(toml))

    # The section name is misspelled.
    toml.write_text('root = "./lake"\n[topics.oders]\nsources = ["./in"]\n')
    answer = cli("run orders --json --quiet")
    report = json.loads(answer.out)
    assert (answer.code, report["error"]["error"], [step["outcome"] for step in report["steps"]]) == (
        2,
        "INVALID_CONFIG",
        ["failed"],
    )
    for part in (f"directory {tmp_path}/in", f"{toml} has no [topics.orders]", "Did you mean oders?", "sources = []"):
        assert part in report["error"]["message"], part
    assert f"Warning: {toml}: there is no topic oders in {lake.root}. Did you mean orders?" in answer.err

    # There is no file.
    toml.unlink()
    assert run.main(["--topic", "orders", "--root", lake.root]) == 2
    captured = capsys.readouterr()
    report = json.loads(captured.out)
    assert (
        f"No lakelog.toml was found in {elsewhere} or above" in report["error"]["message"] and report["config"] is None
    )

    # The topic explicitly has no sources.
    toml.write_text('root = "./lake"\n[topics.orders]\nsources = []\n')
    assert run.main(["--topic", "orders"]) == 0
