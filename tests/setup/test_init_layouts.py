"""``init`` finds the tables of a directory, and the records of a JSON document."""

import gzip
import json
from pathlib import Path

import pytest

from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.sampling import reading as sampling

ORDERS = "id,qty\n1,2\n"
DEPOTS = "id,city\n1,Oslo\n"


@pytest.fixture
def init(cli, tmp_path, monkeypatch):
    """Write files, and return the result of a dry run for the topic orders."""
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()

    def run(files, options=""):
        for name, text in files.items():
            Path("in", name).parent.mkdir(parents=True, exist_ok=True)
            Path("in", name).write_text(text)
        answer = cli(f"init orders ./in --dry-run --json {options}")
        assert answer.code == 0, answer
        return json.loads(answer.out)["section"]

    return run


@pytest.mark.parametrize(
    ("own", "other", "pattern"),
    [
        ("orders_1.csv", "depots_1.csv", "orders_*"),
        ("orders_Jan2026.csv", "depots_Jan2026.csv", "orders_*"),
        ("orders_monday_9AM.csv", "depots_monday_9AM.csv", "orders_*"),
        ("orders.csv", "depots.csv", "orders.*"),
        ("orders_2026-01-02.csv", "orders_depots_2026-01-02.csv", "orders_[0-9]*"),
        ("20260102_orders.csv", "20260102_late_orders.csv", "*[0-9]_orders.*"),
    ],
)
def test_each_table_gets_a_pattern(init, own, other, pattern):
    section = init({own: ORDERS, other: DEPOTS})
    assert (section["sources"][0]["pattern"], section["value"]) == (pattern, "qty BIGINT")


def test_tables_are_not_chosen_or_joined_silently(init, cli):
    assert init({"orders_1.csv": ORDERS, "depots_1.csv": DEPOTS}, "--pattern '*'")["value"] == "city STRING, qty BIGINT"
    for command in ("init t ./in --yes", "init orders ./in"):
        answer = cli(command)
        assert answer.code == 2
        assert "--pattern 'depots_*' has id, city; --pattern 'orders_*' has id, qty" in answer.err


@pytest.mark.parametrize(
    "files",
    [
        {"north.csv": ORDERS, "south.csv": ORDERS},
        {"full.csv": ORDERS, "changes_1.csv": "id,qty,note\n1,2,x\n"},
        {"d1.csv": ORDERS, "d2.csv": DEPOTS},
        {"a3f9-07bc.csv": ORDERS, "91de-ff2a.csv": DEPOTS},
    ],
)
def test_one_table_needs_no_pattern(init, files):
    assert "pattern" not in init(files)["sources"][0]


@pytest.mark.parametrize(
    ("document", "options", "path"),
    [
        ({"count": 2, "data": [{"id": 1, "qty": 1}]}, "", "data"),
        ({"request_id": "a", "data": [{"id": 1}], "links": [{"to": "a"}, {"to": "b"}]}, "", "data"),
        ({"order_id": 1, "lines": [{"sku": "a"}]}, "", None),
        ({"order_id": 1, "lines": [{"sku": "a"}]}, "--key-columns sku", "lines"),
        ({"name": "a", "data": [{"name": "b"}]}, "--key-columns name", None),
        ([{"id": 1, "data": [{"id": 2}]}], "", None),
    ],
)
def test_the_array_of_records_is_proposed(init, document, options, path):
    assert init({"1.json": json.dumps(document)}, options)["sources"][0].get("record_path") == path


def test_one_of_several_arrays_is_not_guessed(init, cli):
    files = {"1.json": json.dumps({"result": {"few": [{"id": 1}], "all": [{"id": 1}, {"id": 2}]}})}
    assert init(files, "--record-path result.all")["sources"][0]["record_path"] == "result.all"
    assert "Add --record-path result.all to the command." in cli("init orders ./in --yes").err


def test_one_malformed_file_does_not_prevent_the_setup(init, cli):
    assert init({"1.csv": ORDERS, "2.csv": ORDERS, "3.csv": ORDERS + "1,2\n1,2,3\n"})["value"] == "qty BIGINT"
    assert "3.csv, line 4" in cli("init orders ./in --dry-run").err
    Path("in/1.csv").unlink()
    assert cli("init orders ./in --dry-run").code == 2


@pytest.mark.parametrize(
    ("name", "text"),
    [("2.csv", "<html>\n<body>502</body>\n</html>\n"), ("4.csv", "No data found\n"), ("2.json", '{"error": "busy"}')],
)
def test_an_error_page_adds_no_column(init, cli, name, text):
    section = init({"1.csv": ORDERS, name: text, "3.csv": ORDERS})
    assert (section["value"], section["settings"]["inferred.columns"]) == ("qty BIGINT", "*")
    assert f"{name} has none of the columns" in cli("init orders ./in --dry-run").err


def test_audit_columns_do_not_make_two_tables_one(init):
    files = {"orders_1.csv": "id,updated_at,qty\n1,5,2\n", "depots_1.csv": "id,updated_at,city\n1,5,Oslo\n"}
    assert init(files)["sources"][0]["pattern"] == "orders_*"


def test_keys_of_a_fixed_width_are_allowed_their_padding(init):
    assert init({"1.csv": "id,qty\nA1  ,1\nB22 ,2\n"})["settings"]["input.hazards.allowed"] == "padded_key"
    assert "input.hazards.allowed" not in init({"1.csv": "id,qty\nA1 ,1\nA1,2\n"})["settings"]


def test_only_the_start_of_a_file_that_unpacks_to_much_is_read(tmp_path, monkeypatch):
    monkeypatch.setattr(sampling, "SAMPLE_BYTES", 20_000)
    (tmp_path / "1.csv.gz").write_bytes(gzip.compress((ORDERS + "1,2\n" * 30_000).encode()))
    sample = sampling.sample_directory(pytest.fail, DirectorySource(str(tmp_path)), ["id"])
    assert (sample.schema.simpleString(), len(sample.rows)) == ("struct<id:bigint,qty:bigint>", 5000)


@pytest.mark.parametrize(
    ("name", "pattern"),
    [("{}/1.csv", "orders/*"), ("{}/2026/1.csv", "orders/*"), ("2026-01-01/{}/1.csv", "*/orders/*")],
)
def test_each_folder_with_its_own_table_gets_a_pattern(init, name, pattern):
    section = init({name.format("orders"): ORDERS, name.format("depots"): DEPOTS}, "--recursive")
    assert (section["sources"][0]["pattern"], section["value"]) == (pattern, "qty BIGINT")


def test_folders_of_one_table_need_no_pattern(init):
    assert "pattern" not in init({"north/1.csv": ORDERS, "south/1.csv": ORDERS}, "--recursive")["sources"][0]


@pytest.mark.parametrize("name", ["0.zip", "2.zip", "2.csv.zip", "2.json.zip"])
def test_a_corrupt_archive_is_not_sampled(init, cli, name):
    assert init({"1.csv": ORDERS, name: "PK cut short"})["value"] == "qty BIGINT"
    assert name in cli("init orders ./in --dry-run").err
    Path("in/1.csv").unlink()
    assert cli("init orders ./in --dry-run").code == 2


@pytest.mark.parametrize(("options", "order"), [("", None), ("--order-by none", None), ("--file-order name", "name")])
def test_only_a_given_file_order_is_stored(init, options, order):
    assert init({"2026-01-01.csv": ORDERS}, options)["sources"][0].get("file_order") == order
