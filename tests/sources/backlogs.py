"""A topic that follows a folder, for tests that deliver the same rows in several groupings and formats."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pyarrow
from pyarrow import csv, parquet

from lakelog import Lake, LakelogError
from lakelog.api.binding.access import get_context
from lakelog.model.results import Taken
from lakelog.sources.append import append_from
from lakelog.sources.configured import parse_sources
from tests.quality.folders import stock, write

COLUMNS = pyarrow.schema({"id": pyarrow.int64(), "qty": pyarrow.int64()})
UNIQUE = stock("expect_column_values_to_be_unique", column="id")
SMALL = stock("expect_column_values_to_be_between", column="qty", max_value=1000)
QUARANTINE = {"quality.on.failure": "quarantine"}


class Inbox:
    """A folder and its topic, which by default has the columns ``id`` and ``qty``."""

    def __init__(self, lake: Lake, folder: Path, suite: Any = (), config: Any = (), **types: str) -> None:
        folder.mkdir()
        self.folder = folder
        self.source: dict[str, Any] = {"directory": str(folder), "sync": False, "exclude": []}
        settings = {"publish.table": True, **dict(config)}
        if suite:
            settings["quality.suites"] = write(folder.parent / "suites", folder.name, append=list(suite))
        self.topic = lake.create_topic(
            folder.name, **{"key": "id BIGINT", "value": "qty BIGINT", **types}, settings=settings
        )

    def deliver(self, name: str, *rows: tuple[int, int]) -> None:
        """Write rows in the format that the name gives."""
        records = [dict(zip(COLUMNS.names, row, strict=True)) for row in rows]
        table = pyarrow.Table.from_pylist(records, COLUMNS)
        with pyarrow.output_stream(self.folder / name) as stream:
            if name.endswith(".parquet"):
                parquet.write_table(table, stream)
            elif ".csv" in name:
                csv.write_csv(table, stream)
            else:
                stream.write("".join(json.dumps(record) + "\n" for record in records).encode())

    def write(self, extension: str, *texts: str) -> None:
        """Write files that are numbered after those in the folder."""
        for number, text in enumerate(texts, start=len(list(self.folder.iterdir())) + 1):
            (self.folder / f"{number}.{extension}").write_text(text + "\n")

    def load(self) -> Taken:
        """Append the new files."""
        return append_from(get_context(self.topic), parse_sources([self.source], where="sources", folder=self.folder))[
            0
        ]

    def load_past_errors(self) -> list[str]:
        """Exclude each file that stops the source, as its error advises. Return all that were rejected so far."""
        while True:
            try:
                self.load()
                return self.source["exclude"]
            except LakelogError as error:
                if "exclude" not in error.fix or error.details["file"] in self.source["exclude"]:
                    raise
                self.source["exclude"].append(error.details["file"])

    def read_log(self) -> list[tuple[Any, ...]]:
        """Return the records in their order."""
        return [(*row["key"], *row["value"]) for row in self.topic.read().orderBy("offset").collect()]

    def publish(self) -> dict[int, int]:
        """Merge and publish, and return the published rows."""
        self.topic.merge()
        table = self.topic.publish().table
        return dict(self.topic.spark.table(f"delta.`{table}`" if "/" in table else table).collect())

    def list_verdicts(self) -> list[tuple[str, str, int | None]]:
        """Return the file, the outcome and the number of records of each verdict."""
        return sorted((Path(item.file).name, item.outcome, item.records) for item in self.topic.verdicts(door="append"))
