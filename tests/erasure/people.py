"""A topic from ``init`` with a folder of changes, and a search of all of a lake's files."""

import os
from pathlib import Path

import pyarrow.parquet

from tests.snapshots.topics import DAY, copy_backdated

HEADER = "id,email,rev,op"


def deliver(folder, name, *lines):
    Path(folder).mkdir(exist_ok=True)
    Path(folder, name).write_text("\n".join([HEADER, *lines, ""]))


def init_people(lake, folder, **options):
    return lake.init("people", folder, key_columns="id", delete_when="op = 'D'", **{"order_by": "rev", **options})


def read_published(lake):
    name = f"delta.`{lake.root}/people/published`" if "/" in lake.root else f"{lake.root}.people_published"
    return {int(row["id"]): row["email"] for row in lake.spark.table(name).collect()}


def find_files_with(root, marker):
    """Return the files of a lake that have a text, including Delta's logs and checkpoints."""
    files = [file for file in Path(root).rglob("*") if file.is_file()]
    return sorted(str(file.relative_to(root)) for file in files if marker in _read_text(file))


def _read_text(file):
    if file.suffix == ".parquet":
        return str(pyarrow.parquet.ParquetFile(file).read().to_pylist())
    return file.read_text(errors="replace")


def let_days_pass(lake, clock, days):
    """Return a copy of the lake that is older by Delta's clock too, including the removals in its checkpoints."""
    later = copy_backdated(lake, clock, days, checkpoints=True)
    for file in Path(later.root).rglob("*.checkpoint.parquet"):
        modified = file.stat().st_mtime
        table = pyarrow.parquet.ParquetFile(file).read()
        removals = [
            removal and {**removal, "deletionTimestamp": removal["deletionTimestamp"] - days * DAY}
            for removal in table["remove"].to_pylist()
        ]
        column = pyarrow.array(removals, table["remove"].type)
        pyarrow.parquet.write_table(table.set_column(table.column_names.index("remove"), "remove", column), file)
        file.with_name(f".{file.name}.crc").unlink(missing_ok=True)
        os.utime(file, (modified, modified))
    return later
