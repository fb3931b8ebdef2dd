"""Compare lakelog with plain Spark and Delta code: ``python -m benchmarks [NAME]``."""

from __future__ import annotations

import argparse
import multiprocessing
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from benchmarks import (
    autocdc,
    autocdc_history,
    autocdc_sides,
    backlog,
    continuous,
    erasure,
    many_tables,
    merge,
    nested,
    plans,
    remote,
    replicate,
    s3,
    scale,
    scheduled,
    shortcuts,
    transform,
    warm,
    weeks,
    wide,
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
            "remote",
            "warm",
            "weeks",
            "autocdc",
            "history",
            "shortcuts",
            "plans",
            "backlog",
            "transform",
            "wide",
            "nested",
            "erasure",
            "continuous",
            "year",
            "replicate",
            "tables",
            "scale",
            "merge",
            "all",
        ],
    )
    parser.add_argument("--contenders", help="for scheduled and merge: names, separated by commas (default: all)")
    parser.add_argument("--work", type=Path, help="for scheduled and merge: keep inputs, lakes and results here")
    parser.add_argument(
        "--repeats",
        type=int,
        help="runs of each kind (default 1 for scheduled and year, 5 for autocdc, and otherwise 3)",
    )
    runs = parser.add_argument_group("scheduled")
    runs.add_argument("--rows", type=int, default=1_000_000, help="keys of the large topic (default 1000000)")
    runs.add_argument("--cases", default=",".join([*scheduled.CASES, "s3"]), help="default %(default)s")
    parser.add_argument_group("year").add_argument("--days", type=int, help="the age (default 365)")
    parser.add_argument_group("replicate").add_argument(
        "--parts", default="first", help="of first, slot and net (default %(default)s)"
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
    peer = parser.add_argument_group("autocdc (not part of all; needs Spark 4.3; also takes --rows)")
    peer.add_argument("--changes", type=int, default=10_000, help="changes in each file (default 10000)")
    peer.add_argument("--large", action="store_true", help="500,000 changes into 10 million keys, with an 8 GB heap")
    peer.add_argument("--no-deletion-vectors", action="store_true", help="in every side's table for readers")
    peer.add_argument("--sides", help=f"of {', '.join(autocdc.SIDES)} (default: all)")
    peer.add_argument(
        "--cached-classes",
        type=int,
        default=autocdc_sides.CACHED_CLASSES,
        help="generated classes that Spark keeps (default %(default)s; Spark's own is 100)",
    )
    life = parser.add_argument_group(
        "weeks (not part of all; needs Spark 4.3; also takes --sides, --no-deletion-vectors and --days, by default 14)",
        f"Its sides are {', '.join(weeks.SIDES)}. 60 days pass the compaction lag.",
    )
    life.add_argument("--table-keys", type=int, default=weeks.Workload().keys, help="default %(default)s")
    life.add_argument("--run-changes", type=int, default=weeks.Workload().changes, help="default %(default)s")
    life.add_argument("--runs-a-day", type=int, default=1, help="default %(default)s")
    life.add_argument("--scattered", type=float, default=0, help="the share of the updates that go to any key")
    life.add_argument("--uuid-keys", action="store_true", help="random texts in place of rising integers")
    life.add_argument("--defaults", action="store_true", help="each side's own: deletion vectors only for lakelog")
    life.add_argument("--each-run", action="store_true", help="also print the costs of each run")
    periods = parser.add_argument_group(
        "history (not part of all; needs Spark 4.3; also takes --rows, --changes, --no-deletion-vectors and --sides)",
        f"Its sides are {', '.join(autocdc_history.SIDES)}.",
    )
    periods.add_argument("--loads", type=int, default=0, help="measure again after this many more loads (default 0)")
    paths = parser.add_argument_group("shortcuts (not part of all)")
    paths.add_argument("--workloads", default=",".join(shortcuts.WORKLOADS), help="default %(default)s")
    statements = parser.add_argument_group("plans (not part of all)")
    statements.add_argument("--deliveries", default=",".join(plans.CASES), help="default %(default)s")
    statements.add_argument("--comet", metavar="JAR", help="compare Spark with DataFusion Comet, not auto with plain")
    functions = parser.add_argument_group("transform")
    functions.add_argument("--comparisons", default=",".join(transform.COMPARISONS), help="default %(default)s")
    sizes = parser.add_argument_group("scale (not part of all)")
    sizes.add_argument("--million", type=float, default=100, help="million keys (default 100)")
    setups = parser.add_argument_group("warm")
    setups.add_argument("--setups", default=",".join(warm.CASES), help="default %(default)s")
    setups.add_argument("--scale", type=float, default=1.0, help="multiplies the keys and the changes (default 1)")
    setups.add_argument("--age", type=int, default=30, help="runs before the last ones of newest (default 30)")
    waiting = parser.add_argument_group("backlog")
    waiting.add_argument(
        "--kinds", default=",".join([*backlog.CASES, *backlog.DELTA_CASES]), help="default %(default)s"
    )
    waiting.add_argument("--files", default="200,2000", help="numbers of files or commits (default %(default)s)")
    merges = parser.add_argument_group("merge")
    merges.add_argument("--keys", default="1,4,10", help="million keys (default 1,4,10)")
    merges.add_argument("--batches", type=int, default=5, help="measured batches for each size (default 5)")
    options = parser.parse_args()
    if not set(options.places.split(",")) <= set(many_tables.PLACES):
        parser.error(f"--places {options.places}: choose from {', '.join(many_tables.PLACES)}")
    contenders = (options.contenders or "").replace(",", " ").split()
    has_vectors = not options.no_deletion_vectors
    print_heading()
    if options.what in ("scheduled", "all"):
        chosen = contenders or list(scheduled.CONTENDERS)
        cases = options.cases.split(",")
        scheduled.main(
            options.rows,
            options.repeats or 1,
            [name for name in cases if name != "s3"],
            chosen,
            options.work,
        )
        if "s3" in cases:
            s3.main(options.repeats or 1)
    if options.what in ("year", "all"):
        # It starts and stops a session of its own.
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(year.main, options.days or 365, options.repeats or 1).result()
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
    if options.what == "autocdc":
        case = autocdc.LARGE if options.large else autocdc.Case(options.rows, options.changes)
        case = case._replace(settings={**case.settings, autocdc_sides.CLASS_CACHE: str(options.cached_classes)})
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            sides = options.sides.split(",") if options.sides else list(autocdc.SIDES)
            pool.submit(autocdc.main, case, sides, options.repeats or 5, has_vectors=has_vectors).result()
    if options.what == "weeks":
        workload = weeks.Workload(
            keys=options.table_keys,
            changes=options.run_changes,
            days=options.days or weeks.Workload().days,
            runs_a_day=options.runs_a_day,
            scattered=options.scattered,
            has_uuid_keys=options.uuid_keys,
        )
        sides = options.sides.split(",") if options.sides else weeks.USUAL_SIDES
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(
                weeks.main,
                workload,
                sides,
                options.repeats or 3,
                has_vectors=None if options.defaults else has_vectors,
                is_verbose=options.each_run,
            ).result()
    if options.what == "history":
        plan = autocdc_history.Plan(
            keys=options.rows,
            changes=options.changes,
            sides=options.sides.split(",") if options.sides else list(autocdc_history.SIDES),
            repeats=options.repeats or 3,
            loads=options.loads,
            has_vectors=has_vectors,
        )
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(autocdc_history.main, plan).result()
    if options.what == "shortcuts":
        shortcuts.main(options.workloads.split(","), options.repeats or 3)
    if options.what == "plans":
        plans.main(options.deliveries.split(","), options.repeats or 3, comet_jar=options.comet)
    if options.what == "scale":
        scale.main(int(options.million * 1_000_000), options.work)
    if options.what in ("remote", "all"):
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(remote.main, options.repeats or 3).result()
    if options.what in ("warm", "all"):
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(warm.main, options.setups.split(","), options.scale, options.repeats or 3, options.age).result()
    if options.what in ("backlog", "all"):
        counts = [int(count) for count in options.files.split(",")]
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(backlog.main, options.kinds.split(","), counts, options.repeats or 3).result()
    if options.what in ("transform", "all"):
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(transform.main, options.comparisons.split(","), options.repeats or 3).result()
    if options.what in ("wide", "all"):
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(wide.main, options.repeats or 3).result()
    if options.what in ("nested", "all"):
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(nested.main, options.repeats or 3).result()
    if options.what in ("erasure", "all"):
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
            pool.submit(erasure.main, options.rows, options.repeats or 3).result()
    if options.what in ("merge", "all"):
        sizes = [int(float(keys) * 1_000_000) for keys in options.keys.split(",")]
        merge.main(sizes, options.batches, contenders or list(merge.PARTS), options.work)


if __name__ == "__main__":
    main()
