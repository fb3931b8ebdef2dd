"""Engine selection from ``--engine`` and the lake's location. No lake is opened."""

from __future__ import annotations

import importlib.util
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NoReturn

import pytest

from lakelog.cli.console.root import choose_engine
from lakelog.errors import UNSUPPORTED_FEATURE, InvalidRequest, LakelogError, NotReady
from lakelog.project.settings import Settings
from tests.conftest import CliResult
from tests.storage.deltars.commands import list_engine_commands

ELSEWHERE = {"spark.hadoop.fs.defaultFS": "hdfs://names:8020"}
CATALOG, UNKNOWN = "catalog tables require Spark", "delta-rs does not support {}://"
# (root, Spark settings, the engine that auto selects, why the native engine is unavailable)
ROOTS: list[tuple[str, dict[str, str], str, str]] = [
    ("/data/lake", {}, "native", ""),
    ("/data/lake", ELSEWHERE, "spark", "Spark's default file system is not the local one"),
    ("file:///data/lake", {}, "native", ""),
    ("file:///data/lake", ELSEWHERE, "native", ""),
    ("s3a://bucket/lake", {}, "spark", ""),
    ("s3://bucket/lake", {}, "spark", ""),
    ("abfss://c@a.dfs.core.windows.net/lake", {}, "spark", ""),
    ("gs://bucket/lake", {}, "spark", ""),
    ("hdfs://names/lake", {}, "spark", UNKNOWN.format("hdfs")),
    ("dbfs-like://x/lake", {}, "spark", UNKNOWN.format("dbfs-like")),
    ("/data/50%25", {}, "spark", "delta-rs interprets % in a directory name as URL syntax"),
    ("main.sales", {}, "spark", CATALOG),
    ("sales", {}, "spark", CATALOG),
]
# One invocation of every command that takes --engine.
READING = (
    "topic list",
    "topic describe orders",
    "lake describe",
    "snapshot list",
    "snapshot describe orders first",
    "read orders",
    "latest orders",
    "get orders 1",
    "history orders",
    "lag orders",
    "loads orders",
    "versions orders",
    "status orders",
)


@pytest.mark.parametrize(("root", "conf", "auto", "why"), ROOTS)
def test_root_determines_engine(root: str, conf: dict[str, str], auto: str, why: str) -> None:
    settings = Settings(root=root, spark=conf)
    assert choose_engine(settings, "auto") == auto
    assert choose_engine(settings, "spark") == "spark"
    if not why:
        assert choose_engine(settings, "native") == "native"
        return
    with pytest.raises(NotReady) as refused:
        choose_engine(settings, "native")
    assert str(refused.value).startswith(f"{root} cannot be read without Spark: ") and why in str(refused.value)
    assert str(refused.value).endswith(" Use --engine spark.")


@pytest.mark.parametrize("engine", ["auto", "native", "spark"])
def test_invalid_root_or_engine_is_rejected(engine: str) -> None:
    with pytest.raises(InvalidRequest, match="is not a valid root"):
        choose_engine(Settings(root="my lake"), engine)
    with pytest.raises(InvalidRequest, match="--engine fast: must be one of auto, native, spark"):
        choose_engine(Settings(root="/data/lake"), "fast")


def test_spark_is_used_without_delta_rs(monkeypatch: pytest.MonkeyPatch) -> None:
    find_spec = importlib.util.find_spec
    monkeypatch.setattr(
        importlib.util, "find_spec", lambda name, *args: None if name == "deltalake" else find_spec(name, *args)
    )
    settings = Settings(root="/data/lake")
    assert choose_engine(settings, "auto") == "spark"
    with pytest.raises(NotReady, match=r"deltalake is not installed \(run `pip install '\.\[native\]'`"):
        choose_engine(settings, "native")


class EngineSelected(LakelogError):
    """Raised by the stubs to reveal which engine was selected."""


@pytest.fixture
def beyond(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[list[str]]:
    """Stub both engines on a fake lake. Add a reason to the yielded list to make delta-rs reject the lake."""
    why: list[str] = []
    for table in ("_lakelog/runs", "orders/bronze", "orders/silver"):
        (tmp_path / "lake" / table / "_delta_log").mkdir(parents=True)
    monkeypatch.chdir(tmp_path)

    def natively(settings: Settings) -> NoReturn:
        if why:
            raise NotReady(why[0], name=UNSUPPORTED_FEATURE)
        raise EngineSelected("", name="NATIVE")

    def by_spark(settings: Settings) -> NoReturn:
        raise EngineSelected("", name="SPARK")

    monkeypatch.setattr(Settings, "open_native", natively)
    monkeypatch.setattr(Settings, "open_lake", by_spark)
    yield why


def test_commands_use_selected_engine(cli: Callable[..., CliResult], beyond: list[str]) -> None:
    assert {
        next(candidate for candidate in list_engine_commands() if f"{command} ".startswith(f"{candidate} "))
        for command in READING
    } == list_engine_commands()

    def opened(command: str) -> str:
        answer = cli(command if "--root" in command else f"--root ./lake {command}")
        assert answer.out == "" and answer.err.count("\n") == 1
        return answer.err.partition("(")[2].partition(")")[0]

    asked = [
        *READING,
        *(command.removesuffix(" orders") for command in READING if command in ("lag orders", "status orders")),
    ]
    for command in asked:
        engines = [
            opened(f"{command}{engine}") for engine in ("", " --engine auto", " --engine native", " --engine spark")
        ]
        assert engines == ["NATIVE", "NATIVE", "NATIVE", "SPARK"], command
    assert [opened(f"sql 'SELECT 1'{engine}") for engine in ("", " --engine spark", " --engine duckdb")] == [
        "SPARK",
        "SPARK",
        "NATIVE",
    ]
    for flags in ("--since start", "--follow"):
        assert [opened(f"read orders {flags}{engine}") for engine in ("", " --engine spark", " --engine native")] == [
            "SPARK",
            "SPARK",
            "NOT_READY",
        ]
    for root in ("s3a://bucket/lake", "s3://bucket/lake"):
        assert [opened(f"{command} --root {root} --engine native") for command in asked] == ["NATIVE"] * len(asked)
        assert opened(f"sql 'SELECT 1' --root {root} --engine duckdb") == "NATIVE"
        assert opened(f"status --root {root}") == "SPARK", "the store refuses connections"


def test_auto_falls_back_on_unsupported_feature(cli: Callable[..., CliResult], beyond: list[str]) -> None:
    beyond.append("a feature")
    for command in READING:
        errors = [
            cli(f"--root ./lake {command} --engine {engine}").err.split()[1] for engine in ("auto", "native", "spark")
        ]
        assert errors == ["(SPARK):", f"({UNSUPPORTED_FEATURE}):", "(SPARK):"], command
