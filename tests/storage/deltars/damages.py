"""Helpers that damage a topic's tables, by editing files or writing with delta-rs."""

from __future__ import annotations

import datetime
import json
import os
import shutil
import time
from collections.abc import Callable
from pathlib import Path

from lakelog.model.names import TableRef

Damage = Callable[[Path, Path], None]


def list_commits(table: Path) -> list[Path]:
    return sorted((table / "_delta_log").glob("*.json"))


def rewrite_commits(table: Path, old: str, new: str) -> None:
    """Replace text in all of a table's commit files, and delete the checksums that would reveal it."""
    assert any(old in file.read_text() for file in list_commits(table)), f"{table} does not hold {old}"
    for file in list_commits(table):
        file.write_text(file.read_text().replace(old, new))
    for file in (table / "_delta_log").glob("*.crc"):
        file.unlink()
    for file in (table / "_delta_log").glob(".*.crc"):
        file.unlink()


def corrupt_latest_commit(table: Path) -> None:
    """Corrupt the latest commit, and delete the checksum files from which Spark could read the metadata."""
    list_commits(table)[-1].write_text("{garbage")
    for file in (table / "_delta_log").glob("*.crc"):
        file.unlink()


def list_data_files(table: Path) -> list[Path]:
    return sorted(file for file in table.rglob("*.parquet") if "_delta_log" not in file.parts)


def append_external_row(table: Path, **values: object) -> None:
    """Append a row as an external writer would. Columns that are not given are NULL."""
    import pyarrow
    from deltalake import DeltaTable, write_deltalake

    known = DeltaTable(str(table))
    schema = pyarrow.schema(known.schema().to_arrow())
    arrays = {field.name: pyarrow.array([values.get(field.name)], field.type) for field in schema}
    write_deltalake(known, pyarrow.table(arrays), mode="append")


def delete_rows(table: Path, where: str) -> None:
    from deltalake import DeltaTable

    DeltaTable(str(table)).delete(where)


def restore_version(table: Path, version: int) -> None:
    from deltalake import DeltaTable

    DeltaTable(str(table)).restore(version)


def update_rows(table: Path, where: str, **values: str) -> None:
    """Update rows with SQL expressions."""
    from deltalake import DeltaTable

    DeltaTable(str(table)).update(updates=values, predicate=where)


def set_property(table: Path, name: str, text: str | None) -> None:
    """Set or remove a table property by editing the commit files, and delete their checksums."""
    for file in list_commits(table):
        lines = [json.loads(line) for line in file.read_text().splitlines()]
        for line in lines:
            if "metaData" in line:
                kept = line["metaData"]["configuration"]
                kept.pop(name, None)
                kept.update({} if text is None else {name: text})
        file.write_text("".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines))
    for file in (table / "_delta_log").glob("*.crc"):
        file.unlink()


def read_topic_uuid(table: Path) -> str:
    from deltalake import DeltaTable

    return str(DeltaTable(str(table)).metadata().configuration["lakelog.topic.uuid"])


def replace_with_plain_table(table: Path) -> None:
    """Replace a table with an unrelated Delta table."""
    import pyarrow
    from deltalake import write_deltalake

    shutil.rmtree(table)
    write_deltalake(str(table), pyarrow.table({"id": [1, 2]}))


def restore_to_latest(table: Path) -> None:
    """Simulate a manual RESTORE to the timestamp of the latest commit, which undoes no data changes."""
    from deltalake import DeltaTable

    at = datetime.datetime.fromtimestamp(list_commits(table)[-1].stat().st_mtime + 0.002, tz=datetime.UTC)
    time.sleep(0.02)
    DeltaTable(str(table)).alter.set_table_properties({"a.user": "was here"}, raise_if_not_exists=False)
    DeltaTable(str(table)).restore(at)


def compact_files(table: Path) -> None:
    from deltalake import DeltaTable

    DeltaTable(str(table)).optimize.compact()


def read_version(table: Path) -> int:
    return int(list_commits(table)[-1].stem)


def _get_table_path(lake: Path, topic: Path) -> Path:
    return lake / "_lakelog" / "runs"


DAMAGES: dict[str, Damage] = {
    "silver-gone": lambda lake, topic: shutil.rmtree(topic / "silver"),
    "silver-log-gone": lambda lake, topic: shutil.rmtree(topic / "silver" / "_delta_log"),
    "silver-control-rows-deleted": lambda lake, topic: delete_rows(topic / "silver", "bucket = -1"),
    "silver-all-deleted": lambda lake, topic: delete_rows(topic / "silver", "partition >= 0"),
    "silver-control-row-twice": lambda lake, topic: append_external_row(
        topic / "silver", bucket=-1, partition=0, offset=5, epoch=0, control="{}"
    ),
    "silver-foreign-row": lambda lake, topic: append_external_row(
        topic / "silver", bucket=0, partition=0, offset=5, epoch=0, tombstone=False
    ),
    "silver-restored": lambda lake, topic: restore_version(topic / "silver", 0),
    "silver-compacted": lambda lake, topic: compact_files(topic / "silver"),
    "silver-files-gone": lambda lake, topic: [file.unlink() for file in list_data_files(topic / "silver")],
    "silver-files-cut": lambda lake, topic: [
        file.write_bytes(file.read_bytes()[:40]) for file in list_data_files(topic / "silver")
    ],
    "silver-commit-garbage": lambda lake, topic: corrupt_latest_commit(topic / "silver"),
    "bronze-foreign-row": lambda lake, topic: append_external_row(
        topic / "bronze", partition=0, segment=0, offset=10_000, tombstone=False
    ),
    "bronze-rows-deleted": lambda lake, topic: delete_rows(topic / "bronze", '"offset" = 1'),
    "bronze-state-deleted": lambda lake, topic: delete_rows(topic / "bronze", "segment = -1"),
    "bronze-restored": lambda lake, topic: restore_version(topic / "bronze", read_version(topic / "bronze") - 1),
    "bronze-compacted": lambda lake, topic: compact_files(topic / "bronze"),
    "bronze-files-gone": lambda lake, topic: [file.unlink() for file in list_data_files(topic / "bronze")],
    "bronze-files-cut": lambda lake, topic: [file.write_bytes(b"PAR1") for file in list_data_files(topic / "bronze")],
    "bronze-commit-garbage": lambda lake, topic: corrupt_latest_commit(topic / "bronze"),
    "bronze-first-commit-gone": lambda lake, topic: list_commits(topic / "bronze")[0].unlink(),
    "bronze-log-empty": lambda lake, topic: [
        file.unlink() for file in (topic / "bronze" / "_delta_log").iterdir() if file.is_file()
    ],
    "bronze-gone": lambda lake, topic: shutil.rmtree(topic / "bronze"),
    "bronze-without-identity": lambda lake, topic: rewrite_commits(
        topic / "bronze", "lakelog.topic.uuid", "lakelog.topic.other"
    ),
    "bronze-other-identity": lambda lake, topic: rewrite_commits(
        topic / "bronze", 'lakelog.topic.uuid":"', 'lakelog.topic.uuid":"x'
    ),
    "bronze-newer-format": lambda lake, topic: rewrite_commits(
        topic / "bronze", '"lakelog.format":"3"', '"lakelog.format":"9"'
    ),
    "lake-newer-format": lambda lake, topic: rewrite_commits(
        _get_table_path(lake, topic), '"lakelog.format":"3"', '"lakelog.format":"9"'
    ),
    "lake-without-format": lambda lake, topic: rewrite_commits(
        _get_table_path(lake, topic), "lakelog.format", "lakelog.other"
    ),
    "lake-gone": lambda lake, topic: shutil.rmtree(lake / "_lakelog"),
    "lake-commit-garbage": lambda lake, topic: corrupt_latest_commit(_get_table_path(lake, topic)),
    "topic-gone": lambda lake, topic: shutil.rmtree(topic),
}

# External changes that make control rows or table properties unparseable.
UNREADABLE: dict[str, Damage] = {
    "silver-control-garbage": lambda lake, topic: update_rows(topic / "silver", "bucket = -1", control="'{bad'"),
    "silver-control-null": lambda lake, topic: update_rows(topic / "silver", "bucket = -1", control="NULL"),
    "silver-control-empty": lambda lake, topic: update_rows(topic / "silver", "bucket = -1", control="'{}'"),
    "silver-control-offset-null": lambda lake, topic: update_rows(topic / "silver", "bucket = -1", offset="NULL"),
    "silver-control-row-gone": lambda lake, topic: delete_rows(topic / "silver", "bucket = -1 AND partition = 1"),
    "silver-control-row-moved": lambda lake, topic: update_rows(
        topic / "silver", "bucket = -1 AND partition = 1", partition="7"
    ),
    "silver-of-another-topic": lambda lake, topic: update_rows(
        topic / "silver", "bucket = -1", control=f"replace(control, '{read_topic_uuid(topic / 'bronze')}', 'another')"
    ),
    "silver-plain-table": lambda lake, topic: replace_with_plain_table(topic / "silver"),
    "types-broken": lambda lake, topic: set_property(topic / "bronze", "lakelog.topic.types", "{x"),
    "types-without-key": lambda lake, topic: set_property(
        topic / "bronze", "lakelog.topic.types", '{"type":"struct","fields":[]}'
    ),
    "types-missing": lambda lake, topic: set_property(topic / "bronze", "lakelog.topic.types", None),
    "partitions-broken": lambda lake, topic: set_property(topic / "bronze", "lakelog.topic.partitions", "x"),
    "setting-broken": lambda lake, topic: set_property(topic / "bronze", "lakelog.segment.ms", "abc"),
    "strategy-unknown": lambda lake, topic: set_property(topic / "bronze", "lakelog.compaction.strategy", "nonsense"),
    "format-broken": lambda lake, topic: set_property(topic / "bronze", "lakelog.format", "abc"),
    "lake-format-broken": lambda lake, topic: set_property(_get_table_path(lake, topic), "lakelog.format", "abc"),
    "lake-setting-broken": lambda lake, topic: set_property(_get_table_path(lake, topic), "lakelog.log.roll.ms", "abc"),
}


def copy_topics(source: Path, target: Path, *topics: str) -> Path:
    """Copy a lake, keeping only the given topics."""
    target.mkdir(parents=True)
    for name in ("_lakelog", *topics):
        shutil.copytree(source / name, target / name)
    for file in list_commits(target / "_lakelog" / "runs"):
        lines = []
        for line in file.read_text().splitlines():
            action = json.loads(line)
            if "metaData" in action:
                kept = action["metaData"]["configuration"]
                action["metaData"]["configuration"] = {
                    name: text
                    for name, text in kept.items()
                    if not name.startswith("lakelog.lake.topic.") or name.split(".")[-1] in topics
                }
            lines.append(json.dumps(action, separators=(",", ":")))
        file.write_text("\n".join(lines) + "\n")
        (file.parent / f".{file.name}.crc").unlink(missing_ok=True)
    for file in (target / "_lakelog" / "runs" / "_delta_log").glob("*.crc"):
        file.unlink()
    return target


def copy_and_damage(source: Path, target: Path, topic: str, damage: str) -> Path:
    """Copy a lake with a single topic, and damage it."""
    copy_topics(source, target, topic)
    DAMAGES[damage](target, target / topic)
    return target


def create_three_versions(folder: Path) -> TableRef:
    """Create a table that was overwritten three days ago, two days ago and now, with a retention of one day."""
    import pyarrow
    from deltalake import write_deltalake

    now = time.time()
    for version in range(3):
        kept = {"delta.deletedFileRetentionDuration": "interval 86400 seconds"}
        write_deltalake(
            str(folder), pyarrow.table({"n": [version]}), mode="overwrite", configuration=kept if version == 0 else None
        )
        when = now - (3 - version) * 86_400 * (version < 2)
        os.utime(folder / f"_delta_log/{version:020}.json", (when, when))
    return TableRef(str(folder))
