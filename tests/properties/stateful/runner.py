"""Run the steps of a seed."""

from __future__ import annotations

import math
import time
import traceback
import warnings
from collections import Counter
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any

import pytest

from tests.properties.stateful import administration, cleaning  # noqa: F401 - they register their steps
from tests.properties.stateful.checks import CHECKS
from tests.properties.stateful.episode import STEP_MS, Episode
from tests.properties.stateful.operations import OPERATIONS, attach_history, follow_with_history
from tests.table_sizes import EXCEEDED, set_table_size
from tests.worst_settings import SKIPPING_WARNING, create_worst_session

# Checks at longer intervals use Spark.
MAX_NATIVE_INTERVAL = 4
# The tables count as tiny, small and large in turn, so that each plan continues what another has written.
SIZES = list(EXCEEDED)
STEPS_OF_ONE_SIZE = 4
HERE = Path(__file__).parent
# The number of calls to each operation and check in this process, and the seconds that they took.
CALLS: Counter[str] = Counter()
SECONDS: Counter[str] = Counter()


def run_episode(
    spark: Any,
    directory: Path,
    seed: int,
    steps: int,
    *,
    keys: int = 12,
    cheap: int = 1,
    runs: int = 0,
    only: Collection[str] = (),
    skip: Collection[str] = (),
    worst: bool = False,
    history: bool = False,
    deadline: float = math.inf,
) -> int:
    """Run a seed's first steps, and return how many ran. A shorter run is a prefix of a longer one.

    Args:
        keys: The number of keys. More keys test more cases in each step, and fewer make a trace easier to read.
        cheap: Make the steps without Spark this many times as likely, and the checks through Spark as much rarer.
        runs: Make the first of every so many steps a run of two topics at a time.
        only: Use only these operations.
        skip: Leave out these checks, to get past a known failure.
        worst: Run in a session with all settings at their worst.
        history: Give the topic a history table, and publish after every step.
        deadline: The `time.monotonic` after which the next step is the last.

    Raises:
        AssertionError: The topic differs from the model. The message lists the steps and how to repeat them.
    """
    if worst:
        spark = create_worst_session(spark)
        warnings.filterwarnings("ignore", SKIPPING_WARNING)
    episode = Episode(spark, directory, seed, keys)
    if history:
        attach_history(episode)
    trace = [f"seed {seed}: {episode.model.partitions} partitions, {episode.config}"]
    for episode.step in range(1, steps + 1):
        episode.clock.tick(STEP_MS)
        episode.notes.clear()
        possible = {
            name: item for name, item in OPERATIONS.items() if name in (only or OPERATIONS) and item.when(episode)
        }
        if runs and (episode.step - 1) % runs == 0:
            possible = {"run_concurrently": OPERATIONS["run_concurrently"]}
        weights = [item.weight * (cheap if item.cheap else 1) for item in possible.values()]
        (name,) = episode.random.choices(list(possible), weights)
        try:
            with pytest.MonkeyPatch.context() as patch:
                set_table_size(patch, SIZES[episode.step // STEPS_OF_ONE_SIZE % len(SIZES)])
                _run_timed(name, possible[name].run, episode)
                follow_with_history(episode)
            state, is_last = episode.random.getstate(), episode.step == steps or time.monotonic() > deadline
            for check, every in CHECKS:
                interval = every * cheap if every > MAX_NATIVE_INTERVAL else every
                if (is_last or episode.step % interval == 0) and check.__name__ not in skip:
                    _run_timed(f"check {check.__name__}", check, episode)
                    # Checks may draw, but must not change the later steps.
                    episode.random.setstate(state)
        except Exception as error:
            command = f"python -m tests.properties.stateful {seed} --steps {episode.step} --keys {keys}"
            command += f" --cheap {cheap} --runs {runs}{' --worst' if worst else ''}{' --history' if history else ''}"
            command += "".join(
                f" --{flag} {' '.join(names)}" for flag, names in (("only", only), ("skip", skip)) if names
            )
            trace += [
                f"{episode.step:3} {name} {'; '.join(episode.notes)}",
                f"seed {seed} failed at step {episode.step} ({name}), in {_locate(error)}: {error!s}",
                f"Repeat with: {command}",
            ]
            raise AssertionError("\n".join(trace)) from error
        trace.append(f"{episode.step:3} {name} {'; '.join(episode.notes)} -> version {max(episode.model.versions)}")
        if is_last:
            break
    return episode.step


def _run_timed(name: str, run: Callable[[Episode], None], episode: Episode) -> None:
    started = time.monotonic()
    run(episode)
    CALLS[name] += 1
    SECONDS[name] += time.monotonic() - started


def _locate(error: Exception) -> str:
    """Name the last line of this package that an error passed through."""
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if Path(frame.filename).parent == HERE]
    return f"{Path(frames[-1].filename).name}:{frames[-1].lineno}: {type(error).__name__}"
