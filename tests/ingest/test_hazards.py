"""Warnings and errors for input that lacks columns."""

import json

import pyarrow
import pytest
from pyarrow import parquet

from lakelog import InvalidRequest, Lake
from lakelog.ingest.files.partitions import FileInDirectory
from lakelog.ingest.request import list_warning_columns

KEY, VALUE = "id BIGINT", "item STRING, qty INT, rev BIGINT"
BY_REVISION = {"compaction.strategy": "column", "compaction.strategy.column": "rev"}
NO_ITEM = "has no column item, so NULL replaces the current values."
CODE_HAS_ZEROS = "code has leading zeros, which BIGINT drops. If they matter, the column must be STRING."
NO_REVISION = "has no ordering column rev, so its updates lose to rows that have one."


@pytest.mark.long
def test_column_missing_from_a_whole_file_is_reported(lake, write_file):
    topic = lake.create_topic("t", key=KEY, value=VALUE, settings=BY_REVISION)
    files = {
        "complete": [{"id": 1, "item": None, "rev": 1}, {"id": 2, "qty": 1}],
        "deletes": [{"id": 1, "_tombstone": True}, {"key": {"id": 2}, "value": None}],
        "keys": [{"key": {"id": 4}}],
        "sparse": [{"key": {"id": 3}, "value": {"qty": 10, "rev": 2}}, {"id": 3, "rev": 3}],
    }
    paths = [write_file(f"{name}.jsonl", *map(json.dumps, records)) for name, records in files.items()]
    assert topic.append(paths).warnings == {
        f"{paths[2]} has keys but no values, which deletes those keys. If you mean to, set the tombstone flag.": 1,
        f"{paths[3]} {NO_ITEM}": 2,
    }
    # No row loses anything by these files.
    path = write_file("in.csv", "id,qty", "5,70")
    assert topic.append(path).warnings == {f"{path} {NO_REVISION}": 1, f"{path} {NO_ITEM}": 1}


@pytest.mark.long
def test_fail_rejects_a_parquet_file_with_only_keys(lake, tmp_path):
    topic = lake.create_topic("t", key="STRING", value="INT", settings={"input.hazards": "fail"})
    full, keys = tmp_path / "full.parquet", tmp_path / "only keys.parquet"
    parquet.write_table(pyarrow.table({"key": ["a", "b"], "value": [1, None]}), full)
    parquet.write_table(pyarrow.table({"key": ["a"]}), keys)
    message = "only keys.parquet has keys but no values.*key=a.*hazards.allowed.*only_keys"
    with pytest.raises(InvalidRequest, match=message):
        topic.append([full, keys])
    assert topic.ends() == {0: 0}
    topic.append(full)
    with pytest.raises(InvalidRequest, match=message):
        topic.append(keys)
    assert topic.append(pyarrow.table({"key": ["a"], "tombstone": [True]})).warnings == {}
    topic.configure({"input.hazards": "warn"})
    assert list(topic.load(str(keys), identity="keys").warnings.values()) == [1]


@pytest.mark.long
def test_cli_warns_on_stderr_and_in_the_run_report(lake, cli, tmp_path, monkeypatch):
    lake.create_topic("t", key=KEY, value=VALUE)
    line, append = '{"id": 1, "qty": 6, "rev": 2}\n', ["--root", lake.root, "append", "t", "-"]
    assert f"standard input {NO_ITEM}" in cli(append, line).err
    confirmed = cli([*append, "--select", "*, NULL AS item"], line)
    assert (confirmed.code, confirmed.err) == (0, "")
    (tmp_path / "in").mkdir()
    (tmp_path / "in" / "a.jsonl").write_text(line)
    config = tmp_path / "lakelog.toml"
    config.write_text(f'root = "{lake.root}"\n[topics.t]\nsources = ["./in"]\n')
    monkeypatch.chdir(tmp_path)
    report = cli("run t --json")
    assert (report.code, f"a.jsonl {NO_ITEM}" in report.out) == (0, True), report


@pytest.mark.long
def test_missing_column_of_a_wide_topic_is_named(lake):
    names = [f"c{index}" for index in range(70)]
    value = ", ".join(f"{name} BIGINT" for name in names)
    topic = lake.create_topic("t", key=KEY, value=value, settings={"input.hazards": "fail"})
    topic.append({"id": 1, "c69": 1})
    with pytest.raises(InvalidRequest, match="The input has no column c61, c62, c69,"):
        topic.append(pyarrow.table({name: [1] for name in ("id", *names[:61], *names[63:69])}))


@pytest.mark.long
def test_absent_fields_follow_a_mapping_and_partial_keys_are_no_deletes(parse_rows, spark):
    records = [{"id": 1, "name": "a"}, {"id": 2, "name": None, "qty": 1}, {"key": {"id": 3}}]
    rows = parse_rows(records, KEY, VALUE, mapping={"select": "id, name AS item, qty"}, partial=True).collect()
    assert [(row.absent, row.value) for row in rows] == [
        (["qty", "rev"], ("a", None, None)),
        (["rev"], (None, 1, None)),
        (["item", "qty", "rev"], (None, None, None)),
    ]
    (row,) = parse_rows(spark.sql("SELECT named_struct('id', 3) AS key"), KEY, VALUE, partial=True).collect()
    assert (row.absent, row.value) == (["item", "qty", "rev"], (None, None, None))


def list_warnings(rows):
    return [" ".join(filter(None, row)) for row in rows.select(list_warning_columns(rows)).collect()]


@pytest.mark.long
@pytest.mark.parametrize(
    ("column", "condition", "texts", "doubtful"),
    [
        ("op", "op = 'D'", ["D", "U", "", "d", "D ", "DELETE"], ["d", "D ", "DELETE"]),
        ("op", "upper(op) = 'D'", ["D", "d", "u"], []),
        ("op", "op = 'D' AND id > 1", ["D", "d"], []),
        ("is_deleted", "is_deleted = 'Y'", ["Y", "N", "y", "true"], ["y", "true"]),
        ("status", "status = 'deleted'", ["deleted", "Deleted", "D"], ["Deleted"]),
        ("gone_at", "gone_at IS NOT NULL", ["2026-05-06", "", '""'], ['""']),
        ("gone_at", "gone_at != ''", ["2026-05-06", "", '""'], []),
    ],
)
def test_doubtful_deletes_are_marked(parse_rows, write_file, column, condition, texts, doubtful):
    path = write_file("in.csv", f"id,item,{column}", *[f"1,pen,{text}" for text in texts])
    warnings = list_warnings(parse_rows(path, KEY, "item STRING", mapping={"delete_when": condition}))
    assert [text for text, warning in zip(texts, warnings, strict=True) if warning] == doubtful


def test_leading_zeros_of_numbers_are_marked(parse_rows, tmp_path):
    folder = tmp_path / "in" / "month=01"
    folder.mkdir(parents=True)
    (folder / "1.csv").write_text("Code,price,zip\n0,0.5,01067\n10,0,0\n007,1,1\n1,01.10,1\n")
    source = [FileInDirectory(str(folder / "1.csv"), str(folder.parent))]
    warnings = list_warnings(parse_rows(source, "code BIGINT", "price DECIMAL(9,2), zip STRING, month INT"))
    assert [warning.partition(".")[0] for warning in warnings] == [
        "",
        "",
        "Code has leading zeros, which BIGINT drops",
        "price has leading zeros, which DECIMAL(9,2) drops",
    ]


@pytest.mark.long
def test_leading_zeros_are_marked_in_every_format(spark, parse_rows, write_file, tmp_path):
    rows = [{"code": "7", "zip": "01067"}, {"code": "007", "zip": "1"}]
    parquet.write_table(pyarrow.Table.from_pylist(rows), tmp_path / "in.parquet")
    lines = write_file("in.json", *map(json.dumps, rows))
    messages = spark.sql("""SELECT binary(col1) AS key, binary('{"zip": "01"}') AS value FROM VALUES ('7'), ('007')""")
    sources = [
        (lines, {}),
        (lines, {"mapping": {"where": "zip != ''"}}),
        (str(tmp_path / "in.parquet"), {}),
        (messages, {"decode": {"value": "json"}}),
    ]
    for source, options in sources:
        warnings = list_warnings(parse_rows(source, "code BIGINT", "zip STRING", **options))
        assert warnings == ["", CODE_HAS_ZEROS], options


@pytest.mark.long
def test_leading_zeros_are_reported_by_the_decoder_and_without_spark(lake, write_file):
    topic = lake.create_topic("t", key="code BIGINT", value="zip STRING")
    rows = [{"code": "7", "zip": "01067"}, {"code": "007", "zip": "1"}]
    assert topic.append(write_file("in.json", *map(json.dumps, rows)), decode="json").warnings == {CODE_HAS_ZEROS: 1}
    for source in (rows, pyarrow.Table.from_pylist(rows)):
        assert Lake(lake.root).topic("t").append(source).warnings == {CODE_HAS_ZEROS: 1}


@pytest.mark.long
def test_policy_decides_about_doubtful_rows(lake, write_file):
    topic = lake.create_topic("t", key=KEY, value="item STRING", settings={"input.hazards": "fail"})
    path = write_file("in.csv", "number,item,op", "007,pen,I", "1,ink,d", "2,ink,d")
    select = "number AS id, item"
    with pytest.raises(InvalidRequest, match="Rows whose op is 'd' look like deletes.*Nothing was written"):
        topic.append(path, select=select, delete_when="op = 'D'")
    corrected = topic.append(path, select=select, delete_when="upper(op) = 'D'")
    assert corrected.warnings == {
        "number has leading zeros, which BIGINT drops. If they matter, the column must be STRING.": 1
    }
    topic.configure({"input.hazards": "warn"})
    assert sorted(topic.append(path, select=select, delete_when="op = 'D'").warnings.values()) == [1, 2]
    topic.configure({"input.hazards": "ignore"})
    ignored = topic.append(path, select=select, delete_when="op = 'D'", token="again")
    assert (ignored.repeated, ignored.warnings) == (False, {})
