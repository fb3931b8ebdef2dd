"""Errors for missing data files name the file and give advice that works."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path
from urllib.parse import unquote, urlparse

import pytest
from pyspark.sql import SparkSession

from lakelog import Damaged, Lake, LogIncomplete, NotFound, Topic
from lakelog.api.binding.access import get_context
from lakelog.latest import rebuild
from lakelog.metadata.tail import read_log_end
from tests.conftest import CliResult, Clock
from tests.storage.deltars.damages import list_data_files
from tests.table_sizes import set_table_size
from tests.tables import read_versions


def delete_data_files(lake: Lake, table: str) -> str:
    """Delete the data files that hold records, and return the first file's name."""
    folder = Path(lake.root, "orders", table)
    lost = [file for file in list_data_files(folder) if "=-" not in str(file.relative_to(folder))]
    for file in lost:
        file.unlink()
    return f"{lost[0].parent.name}/" if len(lost) > 1 else str(lost[0].relative_to(folder))


@pytest.mark.long
def test_missing_file_is_reported_and_rebuild_fixes_it(lake: Lake, cli: Callable[..., CliResult]) -> None:
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    topic.append([{"key": key, "value": "1"} for key in "abc"])
    topic.merge()
    topic.append([{"key": "b", "value": "2"}])
    lost = delete_data_files(lake, "silver")
    verbs: list[Callable[[], object]] = [topic.merge, topic.verify]
    for verb in verbs:
        with pytest.raises(Damaged, match=r"run lake.repair\(") as refused:
            verb()
        assert f"{lost} is missing. A file of the table is missing or corrupt." in str(refused.value)
    for command in ("merge", "verify", "latest --engine spark"):
        answer = cli(
            f"--root {lake.root} {command.replace(' ', ' orders ', 1) if ' ' in command else f'{command} orders'}"
        )
        assert (answer.code, f"run `lakelog --root {lake.root} repair orders`." in answer.err) == (
            70,
            True,
        ), answer
    assert topic.merge(rebuild=True).inserted == 3
    assert topic.verify().ok
    again = delete_data_files(lake, "silver")
    repaired = topic.repair()
    assert again in repaired.problems[0] and repaired.done == ["the latest table was rebuilt"]
    assert topic.verify().ok
    assert sorted(row["value"] for row in topic.latest().collect()) == ["1", "1", "2"]

    lost = delete_data_files(lake, "bronze")
    before = sorted(str(file) for file in Path(lake.root).rglob("*") if file.is_file())
    for verb in (topic.verify, topic.repair):
        with pytest.raises(Damaged, match=r"is missing.* run lake.repair\('orders'") as refused:
            verb()
        assert lost in str(refused.value) and "rebuild the latest table" not in str(refused.value)
    assert sorted(str(file) for file in Path(lake.root).rglob("*") if file.is_file()) == before, "nothing was written"
    answer = cli(f"--root {lake.root} read orders --engine spark")
    assert (answer.code, lost in answer.err) == (70, True), answer


@pytest.mark.long
def test_rebuild_recreates_missing_control_rows(lake: Lake) -> None:
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    topic.append([{"key": key, "value": "1"} for key in "abc"])
    topic.merge()

    def lost() -> None:
        for file in Path(lake.root, "orders", "silver", "bucket=-1").iterdir():
            file.unlink()

    for recover in (lambda: topic.merge(rebuild=True), topic.repair):
        topic.append([{"key": "b", "value": "2"}])
        lost()
        with pytest.raises(Damaged, match=r"run lake.repair\("):
            topic.merge()
        recover()
        assert (topic.verify().problems, len(topic.latest().collect()), topic.status().unmerged_records) == ([], 3, 0)

    # Another writer rebuilds while this one reads the log. Its work must not be undone.
    lost()
    known = rebuild.read_rebuild_baseline(get_context(topic).log)
    end = read_log_end(get_context(topic).log, pin=True)
    lake.topic("orders").merge(rebuild=True)
    before = read_versions(lake.root, "orders")
    pending = rebuild.prepare_rebuild(get_context(topic).log, end, known, now=lake.clock())
    assert (pending.commit(), read_versions(lake.root, "orders")) == (None, before)


@pytest.mark.long
def test_missing_file_is_reported_without_a_usable_snapshot(lake: Lake) -> None:
    """The log starts after the snapshot, which shares the missing file. Verify must still check the files."""
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    topic.append([{"key": key, "value": "1"} for key in "ab"])
    topic.snapshot("s")
    topic.truncate("s")
    folder, aside = Path(lake.root, "orders", "silver"), Path(lake.root).parent / "aside"
    assert topic.verify().ok
    shutil.copytree(folder, aside)
    lost = delete_data_files(lake, "silver")
    with pytest.raises(Damaged, match="is missing or corrupt") as refused:
        topic.verify()
    assert lost in str(refused.value)
    with pytest.raises((LogIncomplete, Damaged)) as found:
        topic.repair()
    assert "Nothing was changed" in str(found.value), found.value
    shutil.copytree(aside, folder, dirs_exist_ok=True)
    assert topic.verify().ok

    # Delete only the files unique to the snapshot, including its control rows.
    topic.append([{"key": key, "value": "2"} for key in "ab"])
    topic.merge()
    old = set(aside.rglob("*.parquet"))
    current = {
        Path(unquote(urlparse(path).path)).name
        for path in topic.spark.sql(f"SELECT * FROM {topic.silver.sql()}").inputFiles()
    }
    for file in old:
        if file.name not in current and "_delta_log" not in str(file):
            Path(folder, file.relative_to(aside)).unlink()
    found = topic.verify()
    assert len(found.problems) == 1, found
    assert "no readable snapshot (files of s are missing) covers the missing records" in found.problems[0]
    topic.snapshot("fresh")
    again = topic.verify()
    assert again.problems == [], again
    topic.spark.sql(f"INSERT INTO {topic.silver.sql()} SELECT * FROM {topic.silver.sql()} WHERE key = 'a'")
    topic.delete_snapshot("fresh")
    assert "1 key duplicated in the latest table" in topic.verify().problems


@pytest.mark.long
def test_vacuumed_version_is_not_found_in_both_engines(
    spark: SparkSession, tmp_path: Path, clock: Clock, cli: Callable[..., CliResult]
) -> None:
    """Missing files are damage only in the current version. The log remains queryable.

    The lake root is named "silver", as in a medallion architecture, to check that it is not mistaken for the table.
    """
    lake = Lake(spark, str(tmp_path / "a house" / "silver"), clock=clock)
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    topic.append([{"key": key, "value": "1"} for key in "abc"])
    older = topic.merge().version
    topic.snapshot("first")
    topic.append([{"key": "b", "value": "2"}])
    newest = topic.merge().version
    delete_data_files(lake, "silver")
    root = ["--root", lake.root]
    for at, code, name in (
        ("first", 5, "SNAPSHOT_NOT_FOUND"),
        (str(older), 5, "SNAPSHOT_NOT_FOUND"),
        (str(newest), 70, "DAMAGED"),
    ):
        for command in (["latest", "orders"], ["latest", "orders", "--deleted"]):
            for engine in ("spark", "native"):
                answer = cli([*root, *command, "--at", at, "--engine", engine])
                assert (answer.code, f"({name})" in answer.err) == (code, True), (at, command, engine, answer)
                assert code == 70 or f"files of version {older} were removed" in answer.err, answer
        for engine in ("spark", "duckdb"):
            answer = cli(
                [*root, "sql", "--at", at, "--engine", engine, "SELECT count(key) AS n, max(value) AS v FROM orders"]
            )
            assert (answer.code, f"({name})" in answer.err) == (code, True), (at, engine, answer)
    with pytest.raises(NotFound, match=f"files of version {older} were removed") as refused:
        topic.to_arrow("first")
    assert refused.value.name == "SNAPSHOT_NOT_FOUND"
    answer = cli([*root, "snapshot", "diff", "orders", str(newest), "now"])
    assert (answer.code, "(DAMAGED)" in answer.err) == (70, True), answer
    whole = topic.merge(rebuild=True).version
    topic.append([{"key": "c", "value": "3"}])
    topic.merge()
    answer = cli([*root, "snapshot", "diff", "orders", "first", "now"])
    assert (answer.code, f"files of version {older} were removed" in answer.err) == (5, True), answer
    with pytest.raises(NotFound, match=f"files of version {older} were removed"):
        topic.export(str(tmp_path / "export"), "first")

    # Missing files are still damage in the log, and in an external table whose path resembles a topic's.
    theirs = tmp_path / "orders" / "silver"
    spark.sql(f"CREATE TABLE delta.`{theirs}` USING delta AS SELECT 1 AS n")
    for file in list_data_files(theirs):
        file.unlink()
    shutil.copytree(Path(lake.root, "orders", "bronze"), tmp_path / "bronze")
    delete_data_files(lake, "bronze")
    for query, lost in (
        (f"SELECT count(n) AS n FROM orders JOIN delta.`{theirs}`", theirs),
        ("SELECT max(value) AS v FROM orders_log", "bronze/"),
    ):
        answer = cli([*root, "sql", "--at", str(whole), "--engine", "spark", query])
        assert (answer.code, "(DAMAGED)" in answer.err, str(lost) in answer.err) == (70, True, True), (query, answer)
    shutil.copytree(tmp_path / "bronze", Path(lake.root, "orders", "bronze"), dirs_exist_ok=True)

    shutil.rmtree(Path(lake.root, "orders", "silver", "_delta_log"))
    for query in ("SELECT count(*) AS n FROM orders_log", "DESCRIBE orders_log"):
        for engine in ("spark", "duckdb"):
            answer = cli([*root, "sql", "--engine", engine, query])
            assert answer.code == 0, (query, engine, answer)


@pytest.mark.long
def test_missing_file_of_current_version_is_damage_at_any_version(lake, cli, monkeypatch) -> None:
    # The versions of a smaller table share no files.
    set_table_size(monkeypatch, "large")
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    topic.append([{"key": "a", "value": "1"}])
    older = topic.merge().version
    topic.append([{"key": "b", "value": "1"}])
    topic.merge()
    (lost,) = [
        file
        for file in list_data_files(Path(lake.root, "orders", "silver"))
        if is_shared_with_version(topic, file, older)
    ]
    lost.unlink()
    asked = [["latest", "orders", "--at", str(older)], ["sql", "--at", str(older), "SELECT * FROM orders"]]
    commands = [
        [*command, "--engine", engine]
        for command in asked
        for engine in ("spark", "native" if command[0] == "latest" else "duckdb")
    ]
    for command in (
        *commands,
        ["snapshot", "diff", "orders", str(older), "now"],
        ["snapshot", "diff", "orders", str(older), str(older)],
    ):
        answer = cli(["--root", lake.root, *command])
        assert (answer.code, f"{lost.name} is missing" in answer.err) == (70, True), (command, answer)


def is_shared_with_version(topic: Topic, file: Path, version: int) -> bool:
    """Return whether a data file belongs to both the given version and the current version of the latest table."""
    rows = [
        topic.spark.sql(f"SELECT * FROM {topic.silver.sql()}{at} WHERE bucket > -1")
        for at in (f" VERSION AS OF {version}", "")
    ]
    return all(file.name in {address.rsplit("/", 1)[-1] for address in frame.inputFiles()} for frame in rows)


@pytest.mark.long
def test_missing_old_deletion_vector_is_not_damage(lake, cli, monkeypatch) -> None:
    """Spark's error names the data file, which still exists."""
    set_table_size(monkeypatch, "large")
    topic = lake.create_topic("orders", key="STRING", value="STRING", settings={"deletion.vectors": True})
    topic.append([{"key": str(number), "value": "1"} for number in range(500)])
    topic.merge()
    silver = Path(lake.root, "orders", "silver")
    vectors, versions = [], []
    for key in "567":
        topic.append([{"key": key, "value": "2"}])
        versions.append(topic.merge().version)
        topic.snapshot(f"with{key}")
        vectors.append(set(silver.rglob("*.bin")))
    gone = vectors[0] - (vectors[-1] - vectors[0])
    assert gone and vectors[-1] - vectors[1]
    for file in gone:
        file.unlink()
    older = versions[0]
    for command in (
        ["latest", "orders", "--at", str(older), "--engine", "spark"],
        ["latest", "orders", "--at", str(older)],
        ["snapshot", "diff", "orders", str(older), "now"],
        ["snapshot", "diff", "orders", str(older), str(versions[1])],
    ):
        answer = cli(["--root", lake.root, *command])
        assert (answer.code, f"files of version {older} were removed" in answer.err) == (5, True), (command, answer)
    for command in (["latest", "orders", "--engine", "spark"], ["snapshot", "diff", "orders", str(versions[1]), "now"]):
        assert cli(["--root", lake.root, *command]).code == 0

    # Another topic whose name is a substring of this one's must not interfere.
    other = lake.create_topic("order", key="STRING", value="STRING")
    lake.spark.sql(f"ALTER TABLE {other.bronze.sql()} SET TBLPROPERTIES ('lakelog.format' = '99')")
    answer = cli(
        ["--root", lake.root, "sql", "--engine", "spark", "--at", "with5", "SELECT count(key) AS n FROM orders"]
    )
    assert (answer.code, f"files of version {older} were removed" in answer.err) == (5, True), answer
