"""Compare published tables with a database, through delta-rs and the database's own client."""

import datetime
import json
import struct
from collections import Counter
from decimal import Decimal
from pathlib import Path

import pyarrow
import pyarrow.parquet
from deltalake import DeltaTable

from tests.sources.databases.servers import USER

LOGIN = f"--user {USER} --password env:DB_PASSWORD"


def run(cli, command, code=0):
    """Run a command, check its exit code, and return its result."""
    result = cli(command)
    assert result.code == code, result.out + result.err
    return result


def run_json(cli, command, code=0):
    return json.loads(run(cli, f"{command} --json", code).out)


def list_appended(summary):
    """Return the number of records that each topic of `run --all` appended, if any."""
    return {item["topic"]: item["counts"]["appended"] for item in summary["runs"] if "appended" in item["counts"]}


def read_published(topic):
    table = DeltaTable(f"lake/{topic}/published")
    return table.to_pyarrow_table(engine="datafusion").cast(pyarrow.schema(table.schema().to_arrow()))


def read_rows(topic):
    """Return a published table's rows as sorted tuples."""
    return sorted(tuple(row.values()) for row in read_published(topic).to_pylist())


def damage_published(topic, key, **values):
    """Change a row in the file of a published table. The file keeps its size, and the table's history shows nothing."""
    files = map(Path, DeltaTable(f"lake/{topic}/published").file_uris())
    (file,) = (file for file in files if key in pyarrow.parquet.read_table(file)["id"].to_pylist())
    stored, size = pyarrow.parquet.read_table(file), file.stat().st_size
    rows = [row | values if row["id"] == key else row for row in stored.to_pylist()]
    damaged = pyarrow.Table.from_pylist(rows, stored.schema)
    pyarrow.parquet.write_table(damaged, file, compression="zstd", use_dictionary=False, store_schema=False)
    # Readers skip what lies between the rows and the footer.
    content = file.read_bytes()
    footer = len(content) - 8 - int.from_bytes(content[-8:-4], "little")
    file.write_bytes(content[:footer] + bytes(size - len(content)) + content[footer:])
    file.with_name(f".{file.name}.crc").unlink(missing_ok=True)


def parse(text, kind):
    """Convert a database's text to the value of an Arrow type."""
    types = pyarrow.types
    if text is None or types.is_string(kind):
        return text
    if types.is_list(kind):
        return [parse(item, kind.value_type) for item in text]
    if types.is_timestamp(kind):
        time = datetime.datetime.fromisoformat(text)
        return time.replace(tzinfo=datetime.UTC if kind.tz else None)
    converters = {
        types.is_integer: int,
        types.is_decimal: Decimal,
        types.is_float32: lambda text: struct.unpack("f", struct.pack("f", float(text)))[0],
        types.is_float64: float,
        types.is_boolean: {"t": True, "true": True, "f": False, "false": False}.get,
        types.is_date: datetime.date.fromisoformat,
        types.is_binary: lambda text: bytes.fromhex(text.removeprefix("\\x")),
    }
    return next(convert for applies, convert in converters.items() if applies(kind))(text)


def freeze(value):
    if isinstance(value, list):
        return tuple(map(freeze, value))
    return "NaN" if value != value else value


def assert_equal(server, table, topic, names=None):
    """Check a published table against its source. `names` has the source's name for the columns that were renamed."""
    published = read_published(topic)
    columns = [((names or {}).get(field.name, field.name), field.type) for field in published.schema]
    expected = [
        [parse(text, kind) for text, (_, kind) in zip(row, columns, strict=True)]
        for row in server.read_texts(table, columns)
    ]
    actual = [list(row.values()) for row in published.to_pylist()]
    expected, actual = Counter(map(freeze, expected)), Counter(map(freeze, actual))
    assert actual == expected, (topic, list(actual - expected)[:3], list(expected - actual)[:3])
    return published
