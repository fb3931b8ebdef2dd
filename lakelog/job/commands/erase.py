"""What the command ``erase`` shares with the job of the same name."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest
from lakelog.job.commands.flags import EraseFlags
from lakelog.model.key_text import parse_key_text
from lakelog.run.reporting.backlog import describe_backlog, measure_backlog
from lakelog.sources.checkouts import keep_identities

if TYPE_CHECKING:
    from lakelog.api.topic import Topic
    from lakelog.model.results import Erased
    from lakelog.sources.protocol import Source


def require_one_choice(texts: Sequence[str], flags: EraseFlags) -> None:
    """Raise `InvalidRequest` unless the keys are chosen in exactly one way."""
    if sum([bool(texts), flags.keys is not None, flags.where is not None]) != 1:
        raise InvalidRequest("Choose what to erase with exactly one of: keys, --keys FILE and --where CONDITION.")


def build_arguments(topic: Topic, texts: Sequence[str], flags: EraseFlags) -> dict[str, Any]:
    """Return the arguments of `Topic.erase` that choose the keys."""
    listed = [parse_key_text(text, topic.types.key, topic.name) for text in texts]
    return {"keys": listed or flags.keys, "where": flags.where}


def measure_unread_input(result: Erased, topic: Topic, sources: Sequence[Source]) -> Erased:
    """Give a receipt the backlog of the configured sources, which a topic does not know by itself."""
    unread = []
    for source in keep_identities(topic._context, sources):
        backlog = measure_backlog(topic, [source.watch()])
        if backlog and backlog[0]["count"]:
            unread.append(f"{describe_backlog(backlog)} in {source}")
        elif not backlog or backlog[0].get("waiting"):
            unread.append(f"anything new in {source}")
    return replace(result, unread_input=unread) if sources else result
