"""Take 300,000 keys with deletion vectors through runs, a revert and a restore, and compare them with DuckDB's rows.

``python -m tests.compatibility.large_run`` does so on the installed Spark, and fails if a step falls back to a plain
plan. The self-test forces the plans on a few rows; here the sizes choose them.
"""

import argparse
import tempfile
from pathlib import Path

import duckdb

from benchmarks.autocdc_files import generate_files, write_next_file
from benchmarks.plans import build_comet_conf
from lakelog import Lake, local_session
from lakelog.job.commands.self_test import run_self_test
from lakelog.latest.plans import trace_plans

KEYS = 300_000
NEWEST_ROWS = """
    SELECT id, note, amount, version
    FROM (FROM read_parquet($files) QUALIFY row_number() OVER (PARTITION BY id ORDER BY version DESC) = 1)
    WHERE op != 'D' ORDER BY id
"""


def play(spark, folder, settings=None):
    """Check the published table after each step, and return the plans that were taken."""
    lake = Lake(spark, str(folder / "lake"))
    first, many, later = generate_files(KEYS, 190_000, 3)
    files = [write_next_file(folder / "in", first)]

    def check(step, loaded):
        expected = duckdb.sql(NEWEST_ROWS, params={"files": list(map(str, loaded))}).to_arrow_table()
        published = spark.read.format("delta").load(f"{lake.root}/orders/published")
        found = published.select(*expected.column_names).toArrow().sort_by("id")
        assert found.cast(expected.schema).equals(expected), step
        print(f"{step}: {len(found):,} rows equal DuckDB's", flush=True)

    def run(step, loaded):
        (report,) = lake.run(config)
        assert report.error is None, report.error
        check(step, loaded)

    with trace_plans() as trace:
        options = {"key_columns": "id", "order_by": "version", "delete_when": "op = 'D'", "deletion_vectors": True}
        config = lake.init("orders", folder / "in", settings=settings, **options)
        run("first load", files)
        files.append(write_next_file(folder / "in", many))
        run("190,000 changes", files)
        orders = lake.topic("orders")
        orders.snapshot("before")
        files.append(write_next_file(folder / "in", later.slice(0, 15_000)))
        run("15,000 changes", files)
        orders.revert(files[1], publish=True)
        check("revert", [files[0], files[2]])
        orders.resume(accept=orders.restore("before", publish=True).accept)
        check("restore", files[:2])
        run("the next run", files)
    assert not trace.fallbacks, trace.fallbacks
    return list(dict.fromkeys(trace.plans))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--comet", metavar="JAR", help="run the queries with DataFusion Comet")
    parser.add_argument("--self-test", action="store_true", help="also run the self-test in the same session")
    options = parser.parse_args()
    spark = local_session(config=build_comet_conf(options.comet) if options.comet else None)
    with tempfile.TemporaryDirectory() as folder:
        print("Plans:", ", ".join(plan.value for plan in play(spark, Path(folder))), flush=True)
        states = set()
        for check in run_self_test(Lake(spark, f"{folder}/scratch"), debug=True) if options.self_test else ():
            print(check.state, check.name, check.found, sep="\t", flush=True)
            states.add(check.state)
        assert states <= {"ok", "skip"}, "the self-test did not pass"


if __name__ == "__main__":
    main()
