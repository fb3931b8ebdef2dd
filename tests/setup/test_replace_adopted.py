"""``init --replace`` on a topic that has adopted a table."""

import pytest

from lakelog import LakelogWarning, Refused

pytestmark = pytest.mark.long


@pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")
def test_replacement_advises_adopting_again(spark, lake, tmp_path):
    table = str(tmp_path / "production")
    spark.sql("SELECT 1L AS id, 'edited' AS name").write.format("delta").save(table)
    folder = tmp_path / "in"
    folder.mkdir()
    (folder / "day1.csv").write_text("id,name\n1,sent\n")
    choices = {"key_columns": "id", "order_by": "none"}
    lake.adopt("orders", table, key_columns="id")

    with pytest.raises(Refused, match="changes or removes 1 row.*repeat adopt with replace=True"):
        lake.init("orders", str(folder), **choices, replace=True, lost_rows="keep")
    assert spark.read.format("delta").load(table).collect() == [(1, "edited")]

    with pytest.warns(LakelogWarning) as caught:
        lake.init("orders", str(folder), **choices, replace=True, lost_rows="keep", confirm=True)
    assert any("can lose manual edits" in str(warning.message) for warning in caught)
    assert spark.read.format("delta").load(table).collect() == [(1, "sent")]

    # An edit can outlast a backfill, so later ones stop too.
    (folder / "day2.csv").write_text("id,name\n1,later\n")
    with pytest.raises(Refused, match="changes or removes 1 row"):
        lake.init("orders", str(folder), **choices, replace=True, lost_rows="keep")
    (folder / "day2.csv").unlink()

    spark.sql(f"UPDATE delta.`{table}` SET name = 'edited'")
    with pytest.warns(LakelogWarning) as caught:
        position = {"source": str(folder), "starting_after": "day1.csv"}
        adopted = lake.adopt("orders", table, **position, **choices, replace=True, accept_differences=True)
    assert any("start again from the rows of" in str(warning.message) for warning in caught)
    lake.run(adopted.configuration)
    assert spark.read.format("delta").load(table).collect() == [(1, "edited")]
