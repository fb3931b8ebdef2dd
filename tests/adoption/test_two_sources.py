"""Adopt a table that two folders feed, and whose key has a part that may be NULL."""

from pathlib import Path

import pytest

from tests.ingest.transforms.shop import write
from tests.sources.databases.replicas import run

pytestmark = [pytest.mark.long, pytest.mark.classic("The CLI starts its own session")]
ADOPT = "adopt stock ./stock --key-columns sku,bin --order-by rev --delete-when \"op = 'D'\""


def deliver(name, *lines):
    write(name, "sku,bin,qty,rev,op\n" + "".join(f"{line}\n" for line in lines))


def test_advice_for_two_sources_works_with_null_in_a_part_of_the_key(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    table = f"delta.`{tmp_path}/stock`"
    deliver("north/1.csv", "1,,10,1,I", "1,7,11,1,I")
    deliver("south/1.csv", "2,,20,1,I", "3,,30,1,I", ",4,40,1,I")
    rows = "(1, NULL, 10, 1), (1, 7, 11, 1), (2, NULL, 20, 1), (3, NULL, 30, 1), (NULL, 4, 40, 1)"
    bad = "(2, NULL, 0, 0), (NULL, NULL, 0, 0)"
    spark.sql(f"CREATE TABLE {table} USING delta AS FROM VALUES {rows}, {bad} AS t(sku, bin, qty, rev)")
    rejected = run(cli, "adopt stock ./stock --key-columns sku,bin --root ./lake --dry-run", 2).err
    assert '{"sku":2,"bin":null} in 2 rows, and 1 row with NULL in every column of the key' in rejected
    spark.sql(f"DELETE FROM {table} WHERE rev = 0")

    advice = run(cli, f"{ADOPT} --from north --from south --trial", 2).err
    Path("lakelog.toml").write_text(f"[topics.stock]\n{advice.split('`')[1]}\n")
    run(cli, f"{ADOPT} --from south --trial")

    # The old job applies the first file. The second is pending at the switch.
    deliver("north/2.csv", "1,,15,2,U", "5,,50,2,I")
    spark.sql(f"""
        MERGE INTO {table} t
        USING (FROM VALUES (1, int(NULL), 15, 2, 'U'), (5, NULL, 50, 2, 'I') AS v(sku, bin, qty, rev, op)) s
        ON t.sku <=> s.sku AND t.bin <=> s.bin
        WHEN MATCHED AND s.op = 'D' THEN DELETE
        WHEN MATCHED THEN UPDATE SET *
        WHEN NOT MATCHED THEN INSERT *""")
    deliver("south/2.csv", "2,,,2,D", ",4,44,2,U")
    switched = run(cli, f"{ADOPT} --from south").out
    assert "corrected 0 keys, kept 0 as the table had them, and applied the pending changes of 2" in switched
    assert "will not apply" not in switched

    deliver("north/3.csv", "3,,33,3,U", "5,,,3,D")
    run(cli, "run --all")
    expected = [(1, None, 15, 2), (1, 7, 11, 1), (3, None, 33, 3), (None, 4, 44, 2)]
    assert sorted(map(tuple, spark.table(table).collect()), key=str) == sorted(expected, key=str)
