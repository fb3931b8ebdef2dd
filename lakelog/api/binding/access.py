"""The one way from a public `Lake` or `Topic` to the context that the operations take."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol, overload

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.api.binding.lake_context import LakeContext


class _Facade[Context](Protocol):
    _context: Context


@overload
def get_context(owner: _Facade[TopicContext] | TopicContext) -> TopicContext: ...


@overload
def get_context(owner: _Facade[LakeContext] | LakeContext) -> LakeContext: ...


def get_context(owner: Any) -> Any:
    """Return the context behind a lake or a topic. A context is returned as it is.

    Only the front ends and the public classes need this. Everything below them is given the context.
    """
    return getattr(owner, "_context", owner)
