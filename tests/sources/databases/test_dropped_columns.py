"""A column that a database no longer lists may only be hidden, so its values stay until the user decides."""

import pytest

from tests.printed import run_printed
from tests.sources.databases.replicas import read_rows, run

pytestmark = pytest.mark.long


@pytest.mark.classic("creates the database through the JVM")
def test_a_column_that_may_be_hidden_stops_until_it_is_accepted(spark, cli, here):
    url = f"jdbc:derby:{here}/derby"
    driver = "org.apache.derby.iapi.jdbc.AutoloadedDriver"

    def write(columns):
        spark.sql(f"SELECT {columns}").write.jdbc(f"{url};create=true", "ORDERS", "overwrite", {"driver": driver})

    write("1 AS ID, 2 AS QTY, 3 AS PRICE")
    (here / "lakelog.toml").write_text(
        f"""
        root = "./lake"
        [databases.app]
        jdbc = "{url}"
        driver = "{driver}"
        include = ["ORDERS"]
        key_columns = ["ID"]
        """
    )
    run(cli, "run --all")
    write("1 AS ID, 2 AS QTY")
    stopped = run(cli, "run --all", 2)
    assert "A column that the user may no longer read looks the same" in stopped.out + stopped.err
    assert read_rows("orders") == [(1, 2, 3)]
    run_printed(cli, stopped.out + stopped.err, "--accept")
    run(cli, "run --all")
    assert read_rows("orders") == [(1, 2, None)]
