"""The benchmark's large case gives AUTO CDC's rows on two executors and a 2 GB driver. It needs Spark 4.3."""

import argparse
import sys
import tempfile
from pathlib import Path

from pyarrow import compute

from benchmarks.autocdc import LARGE
from benchmarks.autocdc_files import generate_files, write_next_file
from benchmarks.autocdc_sides import COLUMNS, AutoCdc, Lakelog, count_differences, start_session
from tests.cluster.servers import run_standalone_cluster

# An executor with 1 GB runs out of memory when the first merge reads the log.
MEMORY = "2g"
CASES = {"numbers": {}, "skewed_texts": {"has_text_keys": True, "hot_share": 1 / 3}}


def compare(spark, folder, case):
    """AUTO CDC gets only the keys that change, which saves its first load. The other rows must stay as loaded."""
    first, changes = generate_files(LARGE.keys, LARGE.changes, 2, **CASES[case])
    is_changed = compute.is_in(first["id"], changes["id"].unique())
    ours, peer = Lakelog(spark, f"{case}_ours"), AutoCdc(spark, f"{case}_peer")
    for side, loaded in ((ours, first), (peer, first.filter(is_changed))):
        for rows in (loaded, changes):
            side.apply(write_next_file(folder / side.schema, rows))
    unchanged = write_next_file(folder / case, first.filter(compute.invert(is_changed)))
    expected = spark.read.parquet(str(unchanged)).select(*COLUMNS).union(peer.read())
    assert count_differences(ours.read(), expected) == 0
    by_keys = spark.sql(f"DESCRIBE HISTORY {ours.topic.silver.sql()}").filter("operationParameters.replaceOnCond > ''")
    assert by_keys.count() == 1
    sys.stdout.write(f"{case}: passed\n")


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.cluster.autocdc", description=__doc__)
    parser.add_argument("--only", choices=CASES)
    only = parser.parse_args().only
    with (
        tempfile.TemporaryDirectory() as temporary,
        run_standalone_cluster(Path(temporary, "cluster"), memory=MEMORY) as master,
    ):
        cluster = {"spark.master": master, "spark.driver.memory": MEMORY, "spark.executor.memory": MEMORY}
        with start_session(Path(temporary), {**LARGE.settings, **cluster}) as spark:
            for case in [only] if only else CASES:
                compare(spark, Path(temporary), case)


if __name__ == "__main__":
    main()
