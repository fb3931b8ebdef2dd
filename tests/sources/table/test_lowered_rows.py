"""A table of current rows goes back to lower ordering values. The topic cannot follow, so the run says what to do."""

import pytest

from lakelog import InvalidRequest, Lake
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.printed import run_printed
from tests.sources.table.bronze import FEED, Bronze, list_warnings

pytestmark = pytest.mark.long


def test_a_lowered_row_stops_unless_the_higher_one_was_reverted(spark):
    """Runs in a catalog over Spark Connect, with a mapping that skips a row without a key."""
    with create_schema(spark) as schema, connect_to(spark) as client:
        lake = Lake(client, schema)
        table = Bronze(lake, f"{schema}.raw", properties=FEED, removed_rows="delete", where="id IS NOT NULL")
        table.insert("(1, 10, 1, 'I', 1), (2, 20, 1, 'I', 1), (3, 30, 1, 'I', 1), (NULL, 0, 1, 'I', 1)")
        table.run()
        table.sql("UPDATE {} SET qty = qty + 1, rev = 9 WHERE id < 3")
        assert list_warnings(table.run()) == []

        table.sql("INSERT OVERWRITE {} VALUES (1, 12, 2, 'U', 1), (2, 22, 8, 'U', 1), (3, 32, 1, 'U', 1)")
        with pytest.raises(InvalidRequest, match="Version 3 .* lowered the ordering value of 2 keys") as stopped:
            table.run()
        assert table.read_published() == {1: 11, 2: 21, 3: 30}
        table.topic.resume(accept=stopped.value.details["accept"])
        (warning,) = (text for text in list_warnings(table.run()) if "lowered" in text)
        assert "Version 3 " in warning and "the ordering value of 2 keys" in warning
        assert table.read_published() == {1: 11, 2: 21, 3: 32}

        table.sql("UPDATE {} SET qty = 99, rev = 9 WHERE id = 3")
        table.run()
        table.topic.revert(f"delta:/{schema}.raw@v2", f"delta:/{schema}.raw@v4")
        table.sql("UPDATE {} SET qty = 33, rev = 2 WHERE id = 3")
        assert list_warnings(table.run()) == []
        assert table.read_published() == {1: 12, 2: 22, 3: 33}


@pytest.mark.parametrize("order", ["rev", "none"])
def test_repeating_init_follows_the_table(spark, cli, tmp_path, monkeypatch, order):
    def overwrite(rows):
        frame = spark.createDataFrame(rows, "id INT, qty INT, rev INT")
        frame.write.format("delta").mode("overwrite").save(str(tmp_path / "raw"))

    def run_and_read(code=0):
        result = cli("run orders")
        assert result.code == code, result
        published = spark.read.format("delta").load(str(tmp_path / "lake/orders/published"))
        return result.err, dict(published.select("id", "qty").collect())

    monkeypatch.chdir(tmp_path)
    options = "--source-option removed_rows=delete --source-option reload_without_feed=true"
    init = f"lakelog init orders ./raw --key-columns id {options}"
    overwrite([(1, 11, 2), (2, 21, 2)])
    run_printed(cli, f"{init} --order-by rev")
    run_and_read()
    overwrite([(1, 10, 1), (2, 22, 3)])
    error, rows = run_and_read(code=2)
    assert "ordering value of 1 key" in error and "init with --replace" in error and "--order-by none" in error
    assert rows == {1: 11, 2: 21}
    run_printed(cli, f"{init} --order-by {order} --replace")
    assert run_and_read()[1] == {1: 10, 2: 22}
