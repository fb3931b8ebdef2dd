"""Load the Git history that ships with lakelog, and the trees that it should give."""

from __future__ import annotations

import gzip
import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from lakelog import Topic

DATA = Path(__file__).parent.parent / "data" / "git-history"
TYPES = {"key": "STRING", "value": "commit STRING, blob STRING, mode STRING"}


@dataclass(frozen=True)
class History:
    """A repository's records, and (record count, file-to-blob mapping) at each selected commit."""

    records: list[dict[str, Any]]
    points: list[tuple[int, dict[str, str]]]


def load_history(repository: str) -> History:
    folder = DATA / repository
    with gzip.open(folder / "records.ndjson.gz", "rt", encoding="utf-8") as lines:
        records = [json.loads(line) for line in lines]
    points = []
    for name, count in json.loads((folder / "points.json").read_text(encoding="utf-8"))["points"].items():
        with gzip.open(folder / f"tree-{name}.tsv.gz", "rt", encoding="utf-8", newline="\n") as lines:
            points.append((count, dict(line.rstrip("\n").rsplit("\t", 1) for line in lines)))
    assert points[-1][0] == len(records)
    return History(records, points)


def append_history(topic: Topic, folder: Path, by_partition: dict[int, list[dict[str, Any]]]) -> None:
    """Append records as one NDJSON file, each to its partition."""
    path = folder / "batch.ndjson"
    with path.open("w", encoding="utf-8") as file:
        for partition, records in by_partition.items():
            file.writelines(json.dumps({**record, "partition": partition}) + "\n" for record in records)
    topic.append(str(path))


def read_trees(topic: Topic, at: int | None = None) -> dict[int, dict[str, str]]:
    """Read the live rows as a file-to-blob mapping per partition."""
    actual: dict[int, dict[str, str]] = {}
    for row in topic.latest(at).select("_partition", "key", "blob").collect():
        assert row["key"] not in actual.setdefault(row["_partition"], {}), "one live row per file"
        actual[row["_partition"]][row["key"]] = row["blob"]
    return actual
