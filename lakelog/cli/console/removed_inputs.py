"""Say what becomes of the files and positions that a restore removed, and what to do about them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lakelog.model.hints import spell_command
from lakelog.model.results import RemovedInput, Restored
from lakelog.model.text import format_count

# The number of inputs that are named. JSON output has all of them.
MAX_NAMED = 10


def describe_removed(result: Restored) -> Iterator[str]:
    """Yield the lines about a restore's removed inputs. Each command has its own."""
    for source in dict.fromkeys(item.source for item in result.reloading):
        names = _join([item for item in result.reloading if item.source == source])
        fate = "runs stop before they load again" if result.accept else "the next run loads again"
        yield f"{fate}, from {source}: {names}"
    if result.lost:
        records = format_count(sum(item.records for item in result.lost), "record")
        yield f"cannot be loaded again, and only in the quarantine: {_join(result.lost)} ({records})"
    then = "then " if result.dry_run else ""
    if result.keep_out:
        yield f"if {result.suspect} is the bad one, {then}keep it out with:"
        yield from (f"  {command}" for command in result.keep_out)
    if result.accept and not result.dry_run:
        yield "to load all of it again:"
        yield f"  {spell_command('resume', result.topic, accept=result.accept)}"
    if result.bring_back:
        yield f"to {then}bring back {f'all but {result.suspect}' if result.suspect else 'those records'}:"
        yield from (f"  {command}" for command in result.bring_back)
    if result.suspect and any(item.source for item in result.lost) and len(result.lost) + len(result.reloading) > 1:
        first = "do not restore" if result.dry_run else "undo this restore"
        yield f"if another one is bad, {first}, and revert that one, which keeps the rows of all others"


def describe_lost_files(topic: str, files: Sequence[RemovedInput]) -> Iterator[str]:
    """Yield a sentence of a topic's status for each lost file."""
    for file in files[:MAX_NAMED]:
        remedy = f"run `{file.requeue}`" if file.requeue else "deliver its rows in a new one"
        yield (
            f"a restore removed the rows of {file.name}, which has left its directory. Put the file back, or {remedy}."
            f" If it was bad, run `{spell_command('revert', topic, file.name)}`."
        )
    if len(files) > MAX_NAMED:
        yield f"{len(files) - MAX_NAMED:,} more files are lost. Use --json for all of them."


def _join(inputs: Sequence[RemovedInput]) -> str:
    rest = len(inputs) - MAX_NAMED
    return ", ".join(item.name for item in inputs[:MAX_NAMED]) + (f" and {rest:,} more" if rest > 0 else "")
