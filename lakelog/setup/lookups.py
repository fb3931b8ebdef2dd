"""Propose ``after`` for a topic whose transform reads the tables of other topics."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import LakelogError
from lakelog.ingest.inputs.plans import explain_frame
from lakelog.ingest.transforms.applying import TransformedInput
from lakelog.metadata import published_table
from lakelog.model.dependencies import AFTER, Dependencies, find_path
from lakelog.model.hints import name_invocation, spell_option
from lakelog.model.names import TableRef
from lakelog.model.topic_properties import ADOPTED_TABLE
from lakelog.setup.init import NONE, split_names
from lakelog.storage.statement import override_conf

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.api.binding.lake_context import LakeContext
    from lakelog.setup.topic_setup import Dialog
    from lakelog.sources.sample import Sample

# A logical plan names a catalog table, also below a view or a cache. Only the physical plan has the path of any other.
RELATION = re.compile(r"\bRelation ((?:`[^`\n]+`|[^\s\[`])+)\[")
LOCATION = re.compile(r"\bLocation: \w+\(1 paths\)\[(.+?)\], ")
WHOLE_PATHS = {"spark.sql.maxMetadataStringLength": "4096"}


class ReadTables(NamedTuple):
    """The tables that a query reads: the lowercase parts of their names, and their paths."""

    names: frozenset[tuple[str, ...]]
    paths: frozenset[str]

    @classmethod
    def parse(cls, plan: str) -> ReadTables:
        """Find them in the output of ``EXPLAIN EXTENDED``."""
        names = (tuple(name.replace("`", "").lower().split(".")) for name in RELATION.findall(plan))
        return cls(frozenset(names), frozenset(map(published_table.normalize, LOCATION.findall(plan))))

    def includes(self, table: TableRef) -> bool:
        """Return whether a table is among them. Its name may leave out the catalog."""
        if table.path is not None:
            return published_table.normalize(table.path) in self.paths
        wanted = tuple(map(str.lower, table.name))
        return any(name[-len(wanted) :] == wanted for name in self.names)


def find_lookups(lake: LakeContext, topic: str, sample: Sample) -> list[str]:
    """List the other topics whose tables the function has read for a transformed sample.

    Only the query that it returns tells that, so rows which it collects itself go unnoticed.
    """
    others = [name for name in lake.list_topics() if name != topic] if lake.is_lake() else []
    results = [open_result() for open_result in sample.inputs.values()] if others else []
    plans = []
    for query in (result.call_again() for result in results if isinstance(result, TransformedInput)):
        with override_conf(query.sparkSession, WHOLE_PATHS):
            plans.append(explain_frame(query))
    read = ReadTables.parse("\n".join(plans))
    if not (read.names or read.paths):
        return []
    found = []
    for name in others:
        # A damaged topic must not stop the setup of another.
        with contextlib.suppress(LakelogError):
            if any(map(read.includes, _list_tables(lake.open_registered(name)))):
                found.append(name)
    return found


def _list_tables(topic: TopicContext) -> list[TableRef]:
    """List the tables that have a topic's rows. The table of a trial will have them after the switch."""
    log = topic.log
    adopted = published_table.resolve(log.spark, log.root, log.name, topic.properties.get(ADOPTED_TABLE, ""))
    published = [table for _, table in published_table.list_published(log)]
    return [log.table, log.silver, *published, *([adopted] if adopted else [])]


def parse_names(given: Sequence[str] | None) -> list[str] | None:
    """Return the topics that the option names. It is None if the option is left out, and empty for `NONE`."""
    if given is None:
        return None
    return list(dict.fromkeys(name for text in given for name in split_names(text)))


def settle_after(
    topic: str,
    found: Sequence[str],
    dialog: Dialog,
    *,
    earlier: Sequence[str] | None,
    declared: Dependencies,
    is_repeated: bool,
) -> list[str] | None:
    """Return ``after`` for a setup that does not state it, or None if the topic's section is to have no such key.

    Like a type, a proposal needs no acceptance. An existing topic gets only a warning.

    Args:
        found: The result of `find_lookups`.
        earlier: What the last setup or the user has chosen. An empty list declines every proposal.
        declared: The lookups of all topics.
    """
    kept = None if earlier is None else list(earlier)
    new = [name for name in found if name not in (kept or ())]
    if kept == [] or not new:
        return kept
    for name in new.copy():
        if path := find_path(declared, name, topic):
            new.remove(name)
            dialog.warn(f"The transform reads {name}, which cannot be loaded first: {' runs after '.join(path)}.")
    if not new:
        return kept
    names = [*(kept or ()), *new]
    reason = f"The transform reads {', '.join(new)}, and a row that is joined before its match has arrived stays wrong."
    option = spell_option(AFTER, ",".join(names))
    if is_repeated:
        dialog.warn(f"{reason} To load the lookups first, add {option} to {name_invocation()}.")
        return kept
    answer = dialog.offer(f"{reason} Use {option}, which loads the lookups first?")
    if answer is None:
        dialog.inform(f"{reason} Using {option}. To do without, add {spell_option(AFTER, NONE)}.")
    return (kept or []) if answer is False else names


def add_after(section: Mapping[str, Any], names: Sequence[str] | None) -> dict[str, Any]:
    """Return a topic's section with ``after``. A new key goes before the sources."""
    if names is None or section.get(AFTER) == list(names):
        return dict(section)
    sources = {name: value for name, value in section.items() if name == "sources"}
    return {name: value for name, value in section.items() if name != "sources"} | {AFTER: list(names)} | sources
