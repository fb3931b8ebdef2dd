"""What the command ``erase`` shares with the job of the same name."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from lakelog.errors import InvalidRequest
from lakelog.job.commands.flags import EraseFlags
from lakelog.model.key_text import parse_key_text

if TYPE_CHECKING:
    from lakelog.api.topic import Topic


def require_one_choice(texts: Sequence[str], flags: EraseFlags) -> None:
    """Raise `InvalidRequest` unless the keys are chosen in exactly one way."""
    if sum([bool(texts), flags.keys is not None, flags.where is not None]) != 1:
        raise InvalidRequest("Choose what to erase with exactly one of: keys, --keys FILE and --where CONDITION.")


def build_arguments(topic: Topic, texts: Sequence[str], flags: EraseFlags) -> dict[str, Any]:
    """Return the arguments of `Topic.erase` that choose the keys."""
    listed = [parse_key_text(text, topic.types.key, topic.name) for text in texts]
    return {"keys": listed or flags.keys, "where": flags.where}
