"""Compare lakelog with plain Spark and Delta code: ``python -m benchmarks [NAME]``."""

from __future__ import annotations

import argparse
import multiprocessing
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from benchmarks import (
    append,
    catalog,
    clean,
    continuous,
    debezium,
    first,
    gate,
    many_tables,
    merge,
    publish,
    reads,
    replicate,
    revert,
    s3,
    scale,
    scheduled,
    snapshots,
    year,
)
from benchmarks.table import print_heading


def main() -> None:
    """Parse the arguments and run."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    parser.add_argument(
        "what",
        nargs="?",
        default="all",
        choices=[
            "scheduled",
            "continuous",
            "year",
            "replicate",
            "tables",
            "scale",
            "first",
            "merge",
            "append",
            "snapshot",
            "revert",
            "publish",
            "gate",
            "clean",
            "read",
            "debezium",
            "all",
        ],
    )
    parser.add_argument("--contenders", help="for scheduled and merge: names, separated by commas (default: all)")
    parser.add_argument("--work", type=Path, help="for scheduled and merge: keep inputs, lakes and results here")
    parser.add_argument(
        "--repeats",
        type=int,
        help="for scheduled and year (default 1), replicate, tables and debezium (3): runs of each kind",
    )
    runs = parser.add_argument_group("scheduled")
    runs.add_argument("--rows", type=int, default=1_000_000, help="keys of the large topic (default 1000000)")
    runs.add_argument("--cases", default=",".join([*scheduled.CASES, "s3", "catalog"]), help="default %(default)s")
    parser.add_argument_group("year").add_argument("--days", type=int, default=365, help="the age (default 365)")
    parser.add_argument_group("replicate").add_argument(
        "--parts", default="first,streams", help="of first, streams, slot and net (default %(default)s)"
    )
    many = parser.add_argument_group("tables (not part of all)")
    many.add_argument("--counts", default="20,100", help="numbers of tables (default %(default)s)")
    many.add_argument("--places", default=",".join(many_tables.PLACES), help="default %(default)s")
    many.add_argument("--first-loads", type=int, default=1, help="first loads of each case (default 1)")
    many.add_argument("--warm-up", type=int, default=4, help="tables that warm up the session (default 4)")
    many.add_argument("--parallel", type=int, help="topics that lakelog runs at a time (default: its own)")
    many.add_argument("--no-slot", action="store_true", help="query the tables instead of following PostgreSQL's log")
    many.add_argument("--no-script", action="store_true", help="measure only lakelog")
    loops = parser.add_argument_group("continuous (not part of all; also takes --rows and --work)")
    loops.add_argument("--measures", default=",".join(continuous.PARTS), help="default %(default)s")
    loops.add_argument("--seconds", type=int, default=120, help="of warm-up, and then of traffic (default 120)")
    loops.add_argument("--cycles", type=int, default=2000, help="small cycles of the measure age (default 2000)")
    sizes = parser.add_argument_group("scale (not part of all)")
    sizes.add_argument("--million", type=float, default=100, help="million keys (default 100)")
    loads = parser.add_argument_group("first")
    loads.add_argument("--records", default="4", help="million records of the first load (default 4)")
    loads.add_argument("--loads", type=int, default=3, help="first loads of each kind (default 3)")
    loads.add_argument("--baseline", type=Path, help="compare with the lakelog code in this checkout")
    merges = parser.add_argument_group("merge")
    merges.add_argument("--keys", default="1,4,10", help="million keys (default 1,4,10)")
    merges.add_argument("--batches", type=int, default=5, help="measured batches for each size (default 5)")
    merges.add_argument("--chart", type=Path, help="draw the results into this file (needs matplotlib)")
    appends = parser.add_argument_group("append")
    appends.add_argument("--rounds", type=int, default=9, help="appends of each kind (default 9)")
    appends.add_argument("--commits", type=int, default=10_000, help="commits of the long log (default 10000)")
    restores = parser.add_argument_group("snapshot")
    restores.add_argument("--tables", default="0.1,10", help="million keys of the tables compared (default 0.1,10)")
    restores.add_argument("--restores", type=int, default=3, help="restores of each kind (default 3)")
    reverts = parser.add_argument_group("revert")
    reverts.add_argument("--size", type=float, default=4.0, help="million keys (default 4)")
    reverts.add_argument("--reverts", type=int, default=3, help="reverts that are measured (default 3)")
    cleans = parser.add_argument_group("clean")
    cleans.add_argument("--scale", type=float, default=1.0, help="multiple of five million records (default 1)")
    cleans.add_argument("--cleans", type=int, default=2, help="cleans that are measured (default 2)")
    asks = parser.add_argument_group("read")
    asks.add_argument("--asks", type=int, default=5, help="repetitions of each read (default 5)")
    changes = parser.add_argument_group("debezium")
    changes.add_argument("--messages", type=int, default=1_000_000, help="messages to decode (default 1000000)")
    publishes = parser.add_argument_group("publish")
    publishes.add_argument("--published-keys", type=float, default=4, help="million keys of the table (default 4)")
    publishes.add_argument("--publishes", type=int, default=3, help="measured batches (default 3)")
    options = parser.parse_args()
    if not set(options.places.split(",")) <= set(many_tables.PLACES):
        parser.error(f"--places {options.places}: choose from {', '.join(many_tables.PLACES)}")
    contenders = (options.contenders or "").replace(",", " ").split()
    print_heading()
    if options.what in ("scheduled", "all"):
        chosen = contenders or list(scheduled.CONTENDERS)
        cases = options.cases.split(",")
        scheduled.main(
            options.rows,
            options.repeats or 1,
            [name for name in cases if name not in ("s3", "catalog")],
            chosen,
            options.work,
        )
        if "s3" in cases:
            s3.main(options.repeats or 1)
        if "catalog" in cases:
            # It starts a session of its own.
            with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
                pool.submit(catalog.main, options.repeats or 1).result()
    if options.what in ("year", "all"):
        # It starts and stops a session of its own.
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(year.main, options.days, options.repeats or 1).result()
    if options.what in ("replicate", "all"):
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(replicate.main, options.rows, options.repeats or 3, options.parts.split(",")).result()
    if options.what == "tables":
        plan = many_tables.Plan(
            counts=[int(count) for count in options.counts.split(",")],
            places=options.places.split(","),
            loads=options.first_loads,
            repeats=options.repeats or 3,
            warm_up_tables=options.warm_up,
            has_slot=not options.no_slot,
            has_script=not options.no_script,
            parallel=options.parallel,
        )
        many_tables.main(plan)
    if options.what == "continuous":
        measures = options.measures.split(",")
        continuous.main(continuous.Plan(options.rows, options.seconds, options.cycles, measures, options.work))
    if options.what == "scale":
        scale.main(int(options.million * 1_000_000), options.work)
    if options.what in ("debezium", "all"):
        # The driver's memory is fixed when its JVM starts, so this benchmark gets its own process.
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(debezium.main, options.messages, options.repeats or 3).result()
    if options.what in ("first", "all"):
        first.main(int(float(options.records) * 1_000_000), options.loads, options.baseline)
    if options.what in ("merge", "all"):
        sizes = [int(float(keys) * 1_000_000) for keys in options.keys.split(",")]
        merge.main(sizes, options.batches, contenders or list(merge.PARTS), options.work, options.chart)
    if options.what in ("publish", "all"):
        publish.main(int(options.published_keys * 1_000_000), options.publishes)
    if options.what in ("append", "all"):
        append.main(options.rounds, options.commits)
    if options.what in ("snapshot", "all"):
        snapshots.main([int(float(size) * 1_000_000) for size in options.tables.split(",")], options.restores)
    if options.what in ("revert", "all"):
        revert.main(int(options.size * 1_000_000), options.reverts)
    if options.what in ("gate", "all"):
        gate.main(options.rounds)
    if options.what in ("clean", "all"):
        clean.main(options.cleans, options.scale)
    if options.what in ("read", "all"):
        reads.main(options.asks, options.commits)


if __name__ == "__main__":
    main()
