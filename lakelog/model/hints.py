"""How error messages spell the recovery commands, in Python and on the command line."""

from __future__ import annotations

from lakelog.model.text import choose_hint


def verify_hint(topic: str = "TOPIC") -> str:
    """Return the call or command that verifies a topic."""
    return choose_hint("verify()", f"`lakelog verify {topic}`")


def repair_hint(topic: str = "TOPIC") -> str:
    """Return the call or command that repairs a topic."""
    return choose_hint("repair()", f"`lakelog verify {topic} --repair`")


def rebuild_hint(topic: str = "TOPIC") -> str:
    """Return the call or command that rebuilds a topic's latest table."""
    return choose_hint("merge(rebuild=True)", f"`lakelog merge {topic} --rebuild`")
