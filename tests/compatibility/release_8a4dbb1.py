"""The lake that release 8a4dbb1 wrote."""

from __future__ import annotations

from pathlib import Path

from lakelog.sources.configured import parse_sources
from tests.compatibility.write_release_8a4dbb1 import SOURCES

ARCHIVE = Path(__file__).parent.parent / "data" / "release-8a4dbb1.tar.gz"
FIRST = {**dict.fromkeys(range(1, 9), "new"), 20: "raw"}


def pairs(rows, key="id", value="status"):
    return {row[key]: row[value] for row in rows.collect()}


def list_sources(folder, topic):
    return parse_sources(SOURCES[topic.name], where="sources", folder=folder)
