"""Run seeds of the stateful model test, continuing after a failure. Lakes and traces of failures are kept."""

from __future__ import annotations

import argparse
import math
import shutil
import sys
import tempfile
import time
import traceback
from pathlib import Path

from lakelog import local_session
from tests.conftest import QUICK_SPARK
from tests.properties.stateful.checks import CHECKS
from tests.properties.stateful.operations import OPERATIONS
from tests.properties.stateful.runner import CALLS, SECONDS, run_episode


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.properties.stateful", description=__doc__)
    parser.add_argument("seeds", type=int, nargs="+", help="seeds 0 to 7 cover every rule and deletion vectors")
    parser.add_argument("--steps", type=int, default=60, help="the number of steps of each seed")
    parser.add_argument("--keys", type=int, default=12, help="the number of keys")
    parser.add_argument("--cheap", type=int, default=1, help="make steps without Spark this many times as likely")
    parser.add_argument("--runs", type=int, default=0, help="run two topics at a time once in so many steps")
    parser.add_argument("--only", nargs="+", default=(), choices=OPERATIONS, help="use only these operations")
    parser.add_argument(
        "--skip", nargs="+", default=(), choices=[run.__name__ for run, _ in CHECKS], help="omit these checks"
    )
    parser.add_argument("--worst", action="store_true", help="give the session the most harmful settings")
    parser.add_argument("--history", action="store_true", help="publish a history table after every step")
    parser.add_argument("--minutes", type=float, default=math.inf, help="finish after this time")
    arguments = parser.parse_args()
    options = {name: getattr(arguments, name) for name in ("keys", "cheap", "runs", "only", "skip", "worst", "history")}
    options["deadline"] = time.monotonic() + 60 * arguments.minutes
    config = {**QUICK_SPARK, "spark.databricks.delta.snapshotPartitions": "1"}
    spark, failures = local_session("lakelog-stateful", master="local[2]", config=config), 0
    for seed in arguments.seeds:
        if time.monotonic() > options["deadline"]:
            break
        directory = Path(tempfile.mkdtemp(prefix=f"lakelog-seed{seed}-"))
        try:
            steps = run_episode(spark, directory, seed, arguments.steps, **options)
        except AssertionError as error:
            failures += 1
            (directory / "trace.txt").write_text(traceback.format_exc())
            summary = str(error)[str(error).find(f"seed {seed} failed") :]
            sys.stdout.write(f"{summary}\nThe lake and trace.txt are in {directory}\n")
        except KeyboardInterrupt:
            sys.stdout.write(f"seed {seed} was interrupted\n")
            failures += 1
            break
        else:
            shutil.rmtree(directory)
            sys.stdout.write(f"seed {seed} passed {steps} steps\n")
        sys.stdout.flush()
    totals = (f"{name} {CALLS[name]} in {seconds:.0f} s" for name, seconds in SECONDS.most_common())
    sys.stdout.write(f"Calls: {', '.join(totals)}\n")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
