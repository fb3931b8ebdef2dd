"""What real systems export: ``init --yes`` on the first day's file, and a run with the second."""

import datetime
import gzip
import json
import re
from decimal import Decimal
from pathlib import Path

import pyarrow
import pyarrow.parquet
import pytest

from lakelog.cli.console.context import CommandContext
from lakelog.model.change_feeds import find_feed
from lakelog.model.delete_signs import list_delete_words

DAY_1, DAY_2, DAY_3 = (f"2026-03-0{day} 10:00:00" for day in (1, 2, 3))
LSN = [f"0x0000002A0000{number:04X}0003" for number in range(9, 14)]


def airbyte(number, **data):
    envelope = {"_airbyte_ab_id": f"u{number}", "_airbyte_emitted_at": 1772359200000 + number}
    return json.dumps({**envelope, "_airbyte_data": {"_ab_cdc_deleted_at": None, **data}}) + "\n"


def stitch(number, key, value, deleted_at=None):
    added = {"_sdc_batched_at": DAY_1, "_sdc_sequence": 1772359200000 + number, "_sdc_table_version": 0}
    return json.dumps({"id": key, "v": value, **added, "_sdc_deleted_at": deleted_at}) + "\n"


def qlik(number, operation, key, value):
    return f"2026030110000000{number:019},{operation[0]},{operation},{DAY_1},{key},{value}\n"


def datastream(number, change_type, key, value):
    time = f"2026-03-01T10:00:0{number}.000Z"
    metadata = {"table": "t", "change_type": change_type, "is_deleted": change_type.endswith("DELETE")}
    event = {"uuid": f"u{number}", "read_timestamp": time, "source_timestamp": time, "source_metadata": metadata}
    return json.dumps({**event, "payload": {"id": key, "v": value}}) + "\n"


def stripe(*customers):
    return json.dumps({"object": "list", "has_more": False, "data": customers}, indent=2)


# The extension, the header, the rows of two days, the proposals, and the published id and v.
EXPORTS = {
    "null_word": (
        "csv",
        "id,v,deleted_at\n",
        ["1,a,NULL\n2,b,NULL\n", f"1,c,NULL\n2,b,{DAY_2}\n"],
        {"null": "NULL", "delete_when": "deleted_at IS NOT NULL"},
        [(1, "c")],
    ),
    "zero_time": (
        "csv",
        "id,v,deleted_at\n",
        ["1,a,0\n2,b,0\n", f"1,c,0\n2,b,{DAY_2}\n"],
        {"delete_when": "deleted_at != '0'"},
        [(1, "c")],
    ),
    "airbyte_csv": (
        "csv",
        "_airbyte_raw_id,_airbyte_extracted_at,id,v,_ab_cdc_deleted_at\n",
        [f"u1,{DAY_1},1,a,\nu2,{DAY_1},2,b,\n", f"u3,{DAY_2},1,c,\nu4,{DAY_2},2,b,{DAY_2}\n"],
        {"order_by": "_airbyte_extracted_at", "delete_when": "_ab_cdc_deleted_at IS NOT NULL"},
        [(1, "c")],
    ),
    "airbyte_json": (
        "jsonl",
        "",
        [
            airbyte(1, id=1, v="a") + airbyte(2, id=2, v="b"),
            airbyte(3, id=1, v="c") + airbyte(4, id=2, v="b", _ab_cdc_deleted_at=DAY_2),
        ],
        {
            "select": "_airbyte_data.*, _airbyte_emitted_at",
            "order_by": "_airbyte_emitted_at",
            "delete_when": "_airbyte_data._ab_cdc_deleted_at IS NOT NULL",
        },
        [(1, "c")],
    ),
    "salesforce": (
        "csv",
        "ID,V,ISDELETED,SYSTEMMODSTAMP\n",
        [f"1,a,false,{DAY_2}\n2,b,false,{DAY_2}\n", f"1,late,false,{DAY_1}\n2,b,true,{DAY_3}\n"],
        {"order_by": "SYSTEMMODSTAMP", "delete_when": "ISDELETED"},
        [(1, "a")],
    ),
    "synapse": (
        "csv",
        "Id,SinkModifiedOn,v,IsDelete\n",
        [f"1,{DAY_1},a,\n2,{DAY_1},b,\n", f"1,{DAY_2},c,\n2,{DAY_2},,True\n"],
        {"order_by": "SinkModifiedOn", "delete_when": "IsDelete"},
        [(1, "c")],
    ),
    "sql_server": (
        "csv",
        "__$start_lsn,__$seqval,__$operation,id,v\n",
        [
            f"{LSN[0]},{LSN[0]},2,1,a\n{LSN[0]},{LSN[1]},2,2,b\n",
            f"{LSN[2]},{LSN[2]},4,1,c\n{LSN[2]},{LSN[2]},3,1,a\n{LSN[3]},{LSN[3]},1,2,b\n",
        ],
        {"order_by": ["__$start_lsn", "__$seqval"], "delete_when": "`__$operation` = '1'"},
        [(1, "c")],
    ),
    "snowflake_stream": (
        "csv",
        "ID,V,METADATA$ACTION,METADATA$ISUPDATE,METADATA$ROW_ID\n",
        [
            "1,a,INSERT,false,r1\n2,b,INSERT,false,r2\n3,x,INSERT,false,r3\n",
            "1,c,INSERT,true,r1\n1,a,DELETE,true,r1\n2,b,DELETE,false,r2\n3,y,INSERT,false,r4\n3,x,DELETE,false,r3\n",
        ],
        {"delete_when": "`METADATA$ACTION` = 'DELETE'"},
        [(1, "c"), (3, "y")],
    ),
    "change_data_feed": (
        "csv",
        "id,v,_change_type,_commit_version,_commit_timestamp\n",
        [
            f"1,a,insert,1,{DAY_1}\n2,b,insert,1,{DAY_1}\n3,x,insert,1,{DAY_1}\n",
            f"2,b,delete,3,{DAY_2}\n1,c,update_postimage,2,{DAY_2}\n1,a,update_preimage,2,{DAY_2}\n"
            f"3,y,insert,4,{DAY_3}\n3,x,delete,4,{DAY_3}\n",
        ],
        {
            "select": "* EXCEPT (_commit_version, _commit_timestamp), _commit_version AS commit_version,"
            " _commit_timestamp AS commit_timestamp",
            "order_by": "commit_version",
            "delete_when": "_change_type = 'delete'",
        },
        [(1, "c"), (3, "y")],
    ),
    "bigquery_changes": (
        "csv",
        "id,v,_CHANGE_TYPE,_CHANGE_TIMESTAMP,_CHANGE_IS_FOR_UPDATE\n",
        [
            f"1,a,INSERT,{DAY_1},false\n2,b,INSERT,{DAY_1},false\n",
            f"2,b,DELETE,{DAY_3},false\n1,c,UPDATE,{DAY_2},false\n1,a,DELETE,{DAY_2},true\n",
        ],
        {"order_by": "_CHANGE_TIMESTAMP", "delete_when": "_CHANGE_TYPE = 'DELETE'"},
        [(1, "c")],
    ),
    "mysql_batch": (
        "tsv",
        "id\tv\n",
        ["1\tC:\\\\tmp\n2\tNULL\n", "3\ta\\tb\n"],
        {"escapes": "backslash", "quote": "none", "null": "NULL"},
        [(1, "C:\\tmp"), (2, None), (3, "a\tb")],
    ),
    "stray_quotes": (
        "tsv",
        "id\tv\n",
        ['1\t"as agreed\n2\tb\n3\tpipe 3"\n', '2\t"Deluxe"\n'],
        {"quote": "none"},
        [(1, '"as agreed'), (2, '"Deluxe"'), (3, 'pipe 3"')],
    ),
    "leading_quote": (
        "tsv",
        "id\tv\n",
        ['1\t"Deluxe" kit\n', "2\tb\n"],
        {"quote": "none"},
        [(1, '"Deluxe" kit'), (2, "b")],
    ),
    "postgresql": (
        "tsv",
        "id\tv\n",
        ["1\tC:\\\\tmp\n2\ttwo\\nlines\n", '3\t\\N\n4\t"x"\n'],
        {"escapes": "backslash", "quote": "none"},
        [(1, "C:\\tmp"), (2, "two\nlines"), (3, None), (4, '"x"')],
    ),
    "snowflake_unload": (
        "csv",
        "id,v\n",
        ["1,nuts\\, bolts\n2,\\\\N\n", "3,b\n"],
        {"escapes": "backslash", "null": "\\\\N"},
        [(1, "nuts, bolts"), (2, None), (3, "b")],
    ),
    "plain_backslashes": (
        "csv",
        "id,v\n",
        ["1,C:\\new\\table\n", '2,"two\nlines"\n'],
        {},
        [(1, "C:\\new\\table"), (2, "two\nlines")],
    ),
    "sqlcmd": (
        "csv",
        "id,v\n---,----\n",
        ["1,.75\n2,-.50\n\n(2 rows affected)\n", "3,1.25\n\n(1 rows affected)\n"],
        {},
        [(1, Decimal("0.75")), (2, Decimal("-0.50")), (3, Decimal("1.25"))],
    ),
    "fivetran": (
        "csv",
        "id,v,_fivetran_deleted,_fivetran_synced\n",
        [f"1,a,false,{DAY_1}\n2,b,false,{DAY_1}\n", f"1,c,false,{DAY_2}\n2,b,true,{DAY_2}\n"],
        {"order_by": "_fivetran_synced", "delete_when": "_fivetran_deleted"},
        [(1, "c")],
    ),
    "fivetran_history": (
        "csv",
        "id,v,_fivetran_start,_fivetran_active,_fivetran_synced\n",
        [f"1,a,{DAY_1},true,{DAY_1}\n", f"1,c,{DAY_2},true,{DAY_2}\n1,a,{DAY_1},false,{DAY_2}\n"],
        {"order_by": "_fivetran_start"},
        [(1, "c")],
    ),
    "stitch": (
        "jsonl",
        "",
        [stitch(1, 1, "a") + stitch(2, 2, "b"), stitch(3, 1, "c") + stitch(4, 2, "b", DAY_2)],
        {"order_by": "_sdc_sequence", "delete_when": "_sdc_deleted_at IS NOT NULL"},
        [(1, "c")],
    ),
    "bigquery_times": (
        "csv",
        "id,v,_CHANGE_TYPE,_CHANGE_TIMESTAMP\n",
        [
            f"1,a,INSERT,{DAY_1}.123456 UTC\n2,b,INSERT,{DAY_1}.123456 UTC\n",
            f"1,c,UPDATE,{DAY_2} UTC\n2,b,DELETE,{DAY_2} UTC\n",
        ],
        {"order_by": "_CHANGE_TIMESTAMP", "delete_when": "_CHANGE_TYPE = 'DELETE'"},
        [(1, "c")],
    ),
    "qlik": (
        "csv",
        "header__change_seq,header__change_oper,header__operation,header__timestamp,id,v\n",
        [
            qlik(1, "INSERT", 1, "a") + qlik(2, "INSERT", 2, "b"),
            qlik(4, "DELETE", 2, "b") + qlik(3, "UPDATE", 1, "c") + qlik(3, "BEFOREIMAGE", 1, "a"),
        ],
        {"order_by": "header__change_seq", "delete_when": "header__change_oper = 'D'"},
        [(1, "c")],
    ),
    "sqlcl": (
        "csv",
        '\n"ID","V","DELETED_FLAG","LAST_UPDATE_DATE"\n',
        [
            '1,"a","N",01-MAR-26\n2,"b","N",01-MAR-26\n\n2 rows selected. \n\n',
            '1,"c","N",02-MAR-26\n2,"b","Y",02-MAR-26\n\n2 rows selected. \n\n',
        ],
        {"order_by": "LAST_UPDATE_DATE", "delete_when": "DELETED_FLAG", "date_format": "d-MMM-yy"},
        [(1, "c")],
    ),
    "nested_flag": (
        "jsonl",
        "",
        [
            '{"id": 1, "v": "a", "_meta": {"deleted": false}}\n{"id": 2, "v": "b", "_meta": {"deleted": false}}\n',
            '{"id": 2, "v": "b", "_meta": {"deleted": true}}\n',
        ],
        {"delete_when": "_meta.deleted"},
        [(1, "a")],
    ),
}
ICEBERG = "id,v,_change_type,_change_ordinal,_commit_snapshot_id\n"
HUBSPOT = '"Record ID","V","Company ID","Last Modified Date"\n'
# The extension, the files, each stop of init with the options that answer it, the stop of the run with the source's
# option that answers it, and the published key and v.
ADVISED_EXPORTS = {
    "datastream": (
        "jsonl",
        [
            datastream(1, "INSERT", 1, "a") + datastream(2, "INSERT", 2, "b"),
            datastream(4, "UPDATE-INSERT", 1, "c")
            + datastream(3, "UPDATE-INSERT", 1, "late")
            + datastream(5, "DELETE", 2, "b"),
        ],
        [
            "--select 'payload.*, source_timestamp'",
            "--delete-when \"source_metadata.change_type = 'DELETE' OR source_metadata.is_deleted\"",
        ],
        None,
        [(1, "c")],
    ),
    "iceberg": (
        "csv",
        [
            f"{ICEBERG}1,a,INSERT,0,71\n2,b,INSERT,1,72\n",
            f"{ICEBERG}3,x,INSERT,0,73\n1,c,INSERT,1,74\n1,a,DELETE,1,74\n",
            f"{ICEBERG}2,b,DELETE,0,75\n3,x,DELETE,0,75\n",
        ],
        ["--order-by none"],
        None,
        [(1, "c")],
    ),
    "redshift_unload": (
        "csv",
        ["id|v|is_deleted\n1|a|f\n2|b|f\n", "id|v|is_deleted\n1|c\\|d|f\n2|b|t\n"],
        [],
        ("--escapes backslash", 'escapes = "backslash"'),
        [(1, "c|d")],
    ),
    "mysql_outfile": (
        "tsv",
        [
            f"1\ta\t{DAY_1}\t\\N\n2\tb\t{DAY_1}\t\\N\n3\tx\t{DAY_1}\t\\N\n",
            f"1\tc\\\nd\t{DAY_2}\t\\N\n2\tb\t{DAY_2}\t{DAY_2}\n",
        ],
        ["--columns id,v,updated_at,deleted_at"],
        ("--escapes backslash", 'escapes = "backslash"'),
        [(1, "c\nd"), (3, "x")],
    ),
    "hubspot": (
        "csv",
        [
            f'{HUBSPOT}"1","a","71","2026-03-01 10:00"\n"2","b","72","2026-03-01 10:01"\n',
            f'{HUBSPOT}"1","c","72","2026-03-02 10:00"\n',
        ],
        ["--key-columns record_id"],
        None,
        [(1, "c"), (2, "b")],
    ),
    "stripe": (
        "json",
        [
            stripe({"id": "cus_1", "v": "a"}, {"id": "cus_2", "v": "b"}),
            stripe({"id": "cus_1", "v": "c"}, {"id": "cus_2", "deleted": True}),
        ],
        [],
        ("set a condition on deleted", 'delete_when = "deleted"'),
        [("cus_1", "c")],
    ),
}
NEED_SPARK = ("airbyte_json", "change_data_feed")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()


def succeed(cli, command):
    answer = cli(command)
    assert answer.code == 0, answer.err
    return answer


def deliver(name, day):
    extension, header, days, *_ = EXPORTS[name]
    Path(f"in/2026-03-0{day}.{extension}").write_text(header + days[day - 1])


def list_choices(answer):
    section = json.loads(answer.out)["section"]
    assert section["key"].lower().replace("`", "") == "id bigint"
    choices = {"order_by": section.get("order_by"), **section["sources"][0], "directory": None}
    return {name: value for name, value in choices.items() if value is not None}


def read_published(spark):
    return sorted(
        map(
            tuple, spark.read.format("delta").load(str(Path("lake/t/published").absolute())).select("id", "v").collect()
        )
    )


@pytest.mark.parametrize("name", [name for name in EXPORTS if name not in NEED_SPARK])
def test_proposals(cli, name):
    deliver(name, 1)
    assert list_choices(succeed(cli, "init t ./in --dry-run --json")) == EXPORTS[name][3]


@pytest.mark.long
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.required] * (name == "change_data_feed")) for name in EXPORTS]
)
def test_published_rows(spark, cli, name):
    deliver(name, 1)
    assert list_choices(succeed(cli, "init t ./in --yes --json")) == EXPORTS[name][3]
    deliver(name, 2)
    succeed(cli, "run --all")
    assert read_published(spark) == EXPORTS[name][4]


@pytest.mark.long
@pytest.mark.parametrize("name", ADVISED_EXPORTS)
def test_published_rows_after_the_advice(spark, cli, name):
    extension, files, answers, later_stop, rows = ADVISED_EXPORTS[name]
    Path(f"in/2026-03-01.{extension}").write_text(files[0])
    command = "init t ./in --yes"
    for answer in answers:
        stop = cli(command)
        assert stop.code == 2
        assert ("--columns" if answer.startswith("--columns") else answer) in stop.err
        command += f" {answer}"
    succeed(cli, command)
    succeed(cli, "run --all")
    for day, text in enumerate(files[1:], 2):
        Path(f"in/2026-03-0{day}.{extension}").write_text(text)
    if later_stop is not None:
        advice, option = later_stop
        stop = cli("run --all")
        assert stop.code == 2
        assert advice in stop.err
        config = Path("lakelog.toml")
        config.write_text(config.read_text().replace('directory = "./in"', f'directory = "./in", {option}'))
    succeed(cli, "run --all")
    published = spark.read.format("delta").load(str(Path("lake/t/published").absolute()))
    assert sorted(map(tuple, published.select(published.columns[0], "v").collect())) == rows


def test_a_feed_is_found_by_the_column_that_the_condition_reads():
    names = ["header__change_seq", "header__change_oper", "header__operation", "id"]
    assert find_feed(names, among=["HEADER__OPERATION"]).old_row == "beforeimage"
    assert find_feed(names, among=["id"]) is None


def test_minus_one_is_a_missed_delete_only_for_a_flag():
    assert "-1" in list_delete_words("deleted", "deleted = 1")
    assert "-1" not in list_delete_words("deleted", "deleted != '-1'")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("Name,Id,Lineitem sku\n#1,7,a\n#1,,b\n#2,8,a\n", "Name the columns that identify a row.*Id is empty in 1 row"),
        (
            "order_id,line_no,qty\n" + "".join(f"{order},{line},1\n" for order in range(20) for line in range(3)),
            "different rows for order_id=0.*Add --key-columns order_id,line_no or --key-columns order_id to",
        ),
        (f"id,item,updated_at,op\n1,a,{DAY_1},I\n1,b,{DAY_1},I\n", "--key-columns id,item or --key-columns id"),
        ("customer_id,invoice_no\n1,7\n2,8\n", "--key-columns invoice_no or --key-columns customer_id"),
        ("id,photo_deleted\n1,true\n2,false\n", "--delete-when photo_deleted or --delete-when none"),
        ("id,op,is_deleted\n1,I,false\n", "Any of op, is_deleted may mark deletes"),
        (
            f"id,price_changed,stock_changed\n1,{DAY_1},{DAY_2}\n",
            "--order-by price_changed or --order-by stock_changed",
        ),
        ("id\tv\n1\ttwo\\nlines\n", "Add --escapes backslash to the command. If .* add --escapes none"),
        ("id,v,note\n1,NULL,\n2,Smith,a\n", "Add --null NULL to the command. If that is text, add --null ''"),
        ('id,v\n1,"a\n2,b"\n', "line 2: .*--quote none.*--quote double"),
        (f"1,{DAY_1},{DAY_1}\n", "name its columns with --columns"),
        (f"{ICEBERG}1,a,INSERT,0,71\n", "_change_ordinal starts at 0 in each export.*Add --order-by none or"),
        ("id,v\n", "has a header but no rows"),
        ("", "1.csv is empty"),
    ],
)
def test_yes_does_not_gamble(cli, text, message):
    Path("in/1.csv").write_text(text)
    answer = cli("init orders ./in --yes")
    assert answer.code == 2
    assert re.search(message, answer.err), answer.err
    assert [path.name for path in Path().iterdir()] == ["in"]


@pytest.mark.parametrize("rows", ["1,a,I\n1,b,U\n1,c,U\n", "1,a,I\n1,a,I\n"])
def test_a_key_may_repeat_as_changes_or_with_equal_values(cli, rows):
    Path("in/1.csv").write_text(f"id,v,op\n{rows}")
    assert list_choices(succeed(cli, "init t ./in --dry-run --json")) == {"delete_when": "op = 'D'"}


def test_a_doubt_has_no_default_in_a_terminal(cli, monkeypatch):
    monkeypatch.setattr(CommandContext, "will_prompt", True)
    Path("in/1.csv").write_text("id,line_no,v\n1,1,a\\\\b\n1,2,c\n")
    answer = cli("init t ./in --dry-run", "n\n\nid,line_no\n\n\n")
    assert "Candidates: id,line_no" in answer.err
    assert 'key = "id BIGINT, line_no BIGINT"' in answer.out
    assert 'escapes = "none"' in answer.out


def test_the_outcome_of_the_sample_is_shown(cli):
    Path("in/1.csv").write_text("id,version,op\n1,10,U\n1,9,D\n2,1,I\n2,2,D\n3,1,I\n")
    assert (
        "Of 5 sampled rows: 2 kept, 2 replaced by a newer row of their key, 1 deleted."
        in cli("init t ./in --dry-run").err
    )


def test_gzip_under_another_name(cli):
    Path("in/1.jsonl").write_bytes(gzip.compress(b'{"id": 1}\n'))
    assert "it is gzip data, but its name does not say so. Add .gz to the name" in cli("init t ./in --yes").err
    Path("in/1.jsonl").rename("in/1.jsonl.gz")
    succeed(cli, "init t ./in --dry-run")


def test_a_decimal_key_gets_room(cli):
    pyarrow.parquet.write_table(pyarrow.table({"id": [Decimal(99)], "v": ["a"]}), "in/1.parquet")
    assert 'key = "id DECIMAL(38,0)"' in succeed(cli, "init t ./in --dry-run").out


def test_a_name_that_delta_reserves_is_refused(cli):
    Path("in/1.csv").write_text("id,_change_type\n1,insert\n")
    assert "_change_type AS change_type" in cli("init t ./in --dry-run --delete-when none").err


@pytest.mark.long
@pytest.mark.parametrize(
    ("first", "second", "message", "option", "rows"),
    [
        ("id,v\n1,a\n", "id,v\n1,\\N\n", "v has \\N", "null = '\\N'", [(1, None)]),
        ("id\tv\n1\ta\n", "id\tv\n1\tC:\\\\tmp\n", "look like escapes", 'escapes = "backslash"', [(1, "C:\\tmp")]),
        ("id\tv\n1\ta\n", 'id\tv\n1\t"a\n2\tb"\n', "--quote none", 'quote = "none"', [(1, '"a'), (2, 'b"')]),
        (
            "id;v\n1;950\n",
            "id;v\n1;1.250\n",
            "only integers",
            'decimal_comma = true, thousands_separator = "."',
            [(1, 1250)],
        ),
        (
            "id,v,op\n1,a,new\n2,b,new\n",
            "id,v,op\n1,a,D\n",
            "op is 'D' look like",
            "delete_when = \"op = 'D'\"",
            [(2, "b")],
        ),
    ],
)
def test_a_sign_on_a_later_day_stops_the_load(spark, cli, first, second, message, option, rows):
    Path("in/1.csv").write_text(first)
    succeed(cli, "init t ./in --yes")
    Path("in/2.csv").write_text(second)
    stop = cli("run --all")
    assert stop.code != 0
    assert message in stop.err
    assert [row[1] for row in read_published(spark)] in (["a"], ["a", "b"], [950])
    config = Path("lakelog.toml")
    config.write_text(config.read_text().replace('directory = "./in"', f'directory = "./in", {option}'))
    succeed(cli, "run --all")
    assert read_published(spark) == rows


@pytest.mark.long
def test_a_placeholder_and_a_changed_key_stop_the_load(lake):
    from lakelog import InvalidRequest

    topic = lake.create_topic("t", key="id BIGINT", value="v STRING")
    for name, text in (("1.json", '{"id": 1, "v": "a", "deleted_at": 0}'), ("1.csv", "id,v,deleted_at\n1,a,NULL\n")):
        Path(name).write_text(text)
        with pytest.raises(InvalidRequest, match="look live, but are deleted.*add AND deleted_at != '(0|NULL)'"):
            topic.append(name, delete_when="deleted_at IS NOT NULL")
    topic.append({"id": 1, "v": "a"})
    Path("2.csv").write_text("id,v,_change_type\n1,a,update_preimage\n2,a,update_postimage\n")
    with pytest.raises(InvalidRequest, match="the update changed the key") as stop:
        topic.append("2.csv", delete_when="_change_type = 'delete'")
    topic.resume(accept=stop.value.details["accept"])
    topic.append("2.csv", delete_when="_change_type = 'delete'")
    assert [row["id"] for row in topic.latest(fresh=True).collect()] == [2]


@pytest.mark.long
def test_parquet_with_a_wider_key_and_declined_deletes(spark, cli):
    def write(day, key):
        table = pyarrow.table({"id": [Decimal(key)], "v": ["a"], "is_deleted": [True]})
        pyarrow.parquet.write_table(table, f"in/{day}.parquet")

    write(1, 99)
    succeed(cli, "init t ./in --yes --delete-when none")
    write(2, 1000)
    succeed(cli, "run --all")
    assert read_published(spark) == [(99, "a"), (1000, "a")]


@pytest.mark.long
def test_the_types_of_change_messages_can_be_declared(spark, cli):
    source = {"connector": "postgresql", "lsn": 1, "table": "t"}
    event = {"op": "c", "before": None, "after": {"id": 1, "v": 20513}, "source": source}
    Path("in/1.json").write_text(json.dumps(event) + "\n")
    command = "init t ./in --decode debezium --key-columns id"
    assert "in init with --types" in succeed(cli, f"{command} --dry-run").err
    succeed(cli, f"{command} --types 'v DATE'")
    succeed(cli, "run --all")
    assert read_published(spark) == [(1, datetime.date(2026, 3, 1))]
