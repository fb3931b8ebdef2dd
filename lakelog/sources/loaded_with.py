"""Remember the read options, the mapping and the transform with which each source's rows were loaded.

An edit applies from the next load, so earlier rows keep the old result until a backfill. A definition is recorded
before it is used, together with where the source stood. It counts only once the source has moved on, so a mistake that
never loaded a row leaves no trace.

The record also marks the definitions that a backfill or its undo has replaced, and the one from before a new hash. An
outdated checkout could otherwise load new input with them, and publish clear values again.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, TypedDict

from lakelog.errors import NOTHING_WRITTEN, InvalidConfig
from lakelog.ingest.transforms.code_digest import digest_code
from lakelog.log import ledger
from lakelog.metadata.tail import read_log_end
from lakelog.model.acceptance import Binding
from lakelog.model.hazards import Hazard, accept_hint, is_accepted
from lakelog.model.input_settings import ALLOWED_HAZARDS, REPLACED_MAPPING
from lakelog.model.mapping import MAPPING_OPTIONS
from lakelog.model.sql_tokens import STRING, Edit, apply_edits, tokenize
from lakelog.model.toml_text import format_value
from lakelog.model.topic_properties import LOADED_WITH
from lakelog.model.transform import TRANSFORM

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.sources.protocol import Source

# Stands for the digest of a transform's code and arguments among a source's options.
CODE = "code"
# The part of the record that has, by source, the options that load again only once the user has accepted that.
REPLACED = "replaced"
# The part that has the sources which an undo has taken back, each with any flags that only the backfill gave it.
UNDONE = "undone"
# Further definitions of a source would not change any verdict. The oldest is always kept.
MAX_DEFINITIONS = 5
PATTERN_OPTIONS = ("date_format", "timestamp_format")
# A text in the call of such a function may be a salt or a key.
HIDING_FUNCTION = re.compile(r"(?i)\b(sha\d?|md5|crc32|\w*hash\w*|\w*crypt\w*|hmac\w*)\s*\(")


class _Definition(TypedDict):
    """A source's options, and its last ledger entry and the log's size before their first use."""

    options: dict[str, Any]
    position: str
    size: int


class LoadChange(NamedTuple):
    """An option with which rows were loaded, and its value now. None means that it is not set."""

    source: str
    option: str
    before: Any
    after: Any

    @property
    def is_of_reading(self) -> bool:
        """Whether the option is one of `Source.describe_reading`."""
        return self.option not in (*MAPPING_OPTIONS, TRANSFORM, CODE)

    def describe(self) -> str:
        """Say what has changed."""
        if self.option == CODE:
            return f"the code or the arguments of the {TRANSFORM} of {self.source} have changed"
        before = "not set" if self.before is None else format_value(self.before)
        after = "not set" if self.after is None else format_value(self.after)
        return f"{self.option} of {self.source} was {before}, and is {after}"


def describe_options(source: Source) -> dict[str, Any]:
    """Return the read options, the mapping and the transform of a source, without anything that may be a secret."""
    options = source.mapping.arguments()
    for name, value in options.items():
        if isinstance(value, tuple):
            options[name] = [_hide_secrets(item) for item in value]
        elif isinstance(value, str):
            options[name] = _hide_secrets(value)
    options |= source.describe_reading()
    if source.transform is not None:
        options[TRANSFORM] = str(source.transform)
        options[CODE] = digest_code(source.transform)
    return options


def read_decode(context: TopicContext, source: Source) -> dict[str, str]:
    """Return the last ``decode`` setting of a source, without schema files and the registry's options."""
    recorded = list_recorded(context, source)
    options = recorded[-1] if recorded else {}
    return {name.removeprefix("decode."): value for name, value in options.items() if name.startswith("decode.")}


def start_record(sources: Sequence[Source]) -> dict[str, str]:
    """Return the property for a new topic. In a complete record, a source without an entry had no options."""
    definitions = {}
    for source in sources:
        if options := describe_options(source):
            definitions[source.identity] = [_Definition(options=options, position="", size=0)]
    return {LOADED_WITH: json.dumps({"is_complete": True, "sources": definitions})}


def extend_record(context: TopicContext, sources: Sequence[Source]) -> dict[str, str]:
    """Return the property to store before these sources load. It is empty, and costs nothing, if none has changed.

    Raises:
        InvalidConfig: A source has a definition that a backfill, its undo or a new hash has replaced.
    """
    record = LOADED_WITH.read(context.properties, context.name)
    definitions: dict[str, list[_Definition]] = record.get("sources", {})
    changed = {}
    undone = [source for source in sources if _is_undone(record, source)]
    for source in undone:
        require_current(context, source)
        del record[UNDONE][source.identity]
    for source in sources:
        options = describe_options(source)
        known = definitions.get(source.identity)
        last = known[-1]["options"] if known else {}
        if differences := _compare(str(source), last, options):
            require_current(context, source)
        # An added pattern changes no earlier row, but its later removal does.
        if differences or _compare(str(source), options, last):
            changed[source.identity] = (source, options)
    if not changed:
        return {LOADED_WITH: json.dumps(record)} if undone else {}
    size = _measure_log(context)
    is_complete = record.get("is_complete", size == 0)
    for identity, (source, options) in changed.items():
        position = _read_position(context, *source.identities)
        used = _select_used(definitions.get(identity, []), position, size)
        if identity not in definitions and position and is_complete:
            used = [_Definition(options={}, position="", size=0)]
        del used[1 : -(MAX_DEFINITIONS - 2)]
        definitions[identity] = [*used, _Definition(options=options, position=position, size=size)]
        if used and _count_hiding(options) > _count_hiding(used[-1]["options"]):
            earlier = record.setdefault(REPLACED, {}).setdefault(identity, [])
            if not _is_among(used[-1]["options"], earlier):
                earlier.append(used[-1]["options"])
    return {LOADED_WITH: json.dumps({**record, "is_complete": is_complete, "sources": definitions})}


def record_replaced(outgoing: Mapping[str, str], incoming: Mapping[str, str], *, is_undo: bool) -> dict[str, str]:
    """Return the property for a topic that takes another's place, given the properties of both."""
    old = LOADED_WITH.read(outgoing)
    record = LOADED_WITH.read(incoming)
    # What the undone topic had replaced is right again.
    inherited = (record if is_undo else old).get(REPLACED, {})
    replaced = {}
    for identity in sorted({*old.get("sources", ()), *record.get("sources", ()), *inherited}):
        own = _list_options(record, identity)
        earlier: list[dict[str, Any]] = []
        for options in (*inherited.get(identity, ()), *_list_options(old, identity)):
            if not _is_among(options, [own[-1], *earlier]):
                earlier.append(options)
        if earlier and (identity in record.get("sources", ()) or record.get("is_complete")):
            del earlier[1 : -(MAX_DEFINITIONS - 1)]
            replaced[identity] = earlier
    return {LOADED_WITH: json.dumps({**record, REPLACED: replaced})} if replaced else {}


def record_undone(properties: Mapping[str, str], undone: Mapping[str, Mapping[str, bool]]) -> dict[str, str]:
    """Return the property for a topic that an undo brings back, and in which some sources must not load as they do."""
    record = LOADED_WITH.read(properties)
    return {LOADED_WITH: json.dumps({**record, UNDONE: undone})} if undone else {}


def _is_undone(record: Mapping[str, Any], source: Source) -> bool:
    flags = record.get(UNDONE, {}).get(source.identity)
    return flags is not None and all(bool(getattr(source, name)) == value for name, value in flags.items())


def require_current(context: TopicContext, source: Source) -> None:
    """Raise `InvalidConfig` if a source has a definition that a backfill, its undo or a new hash has replaced.

    ``apply`` cannot end this stop, because an outdated checkout may run it before each load.
    """
    record = LOADED_WITH.read(context.properties, context.name)
    if _is_undone(record, source):
        flags = record[UNDONE][source.identity]
        words = [f"{name} = {format_value(value)} on" for name, value in flags.items()] or ["the source"]
        problem = f"{' '.join(words)} {source} came with a backfill that was undone"
        _require_accepted(context, problem, [source.identity, flags])
    replaced = record.get(REPLACED, {}).get(source.identity)
    if not replaced:
        return
    options = describe_options(source)
    known = record.get("sources", {}).get(source.identity, [])
    differences = _compare(str(source), known[-1]["options"] if known else {}, options)
    if not differences or not _is_among(options, replaced):
        return
    # An acceptance covers only this step back, and none after a later backfill or edit.
    problem = "; ".join(item.describe() for item in differences)
    _require_accepted(context, problem, [source.identity, known[-1:], options])


def _require_accepted(context: TopicContext, problem: str, step: Sequence[Any]) -> None:
    binding = Binding(json.dumps([context.uuid, *step], sort_keys=True))
    hazard = Hazard(problem, kind=REPLACED_MAPPING, binding=binding)
    if hazard.kind in context.config.names(ALLOWED_HAZARDS) or is_accepted(context, hazard):
        return
    ids = [hazard.build_id()]
    raise InvalidConfig(
        f"{context.name} would load with a mapping or a transform that a backfill, its undo or a hash has replaced:"
        f" {hazard}.",
        effect=NOTHING_WRITTEN,
        fix="Deploy the section that the topic has now. To load new input this way regardless, run"
        f" {accept_hint(context.name, ids)}.",
        setting=f"topics.{context.name}.sources",
        accept=ids,
    )


def _count_hiding(options: Mapping[str, Any]) -> int:
    """Count the columns that ``select`` hashes or encrypts."""
    return sum(bool(HIDING_FUNCTION.search(item)) for item in options.get("select", ()))


def list_recorded(context: TopicContext, source: Source) -> list[dict[str, Any]]:
    """List the options with which a source has been loaded, oldest first."""
    return _list_options(LOADED_WITH.read(context.properties, context.name), source.identity)


def _list_options(record: Mapping[str, Any], identity: str) -> list[dict[str, Any]]:
    return [definition["options"] for definition in record.get("sources", {}).get(identity, ())] or [{}]


def _is_among(options: Mapping[str, Any], others: Iterable[Mapping[str, Any]]) -> bool:
    return any(not _compare("", other, options) for other in others)


def is_recorded(properties: Mapping[str, str]) -> bool:
    """Return whether the record covers all of a topic's loads. It does not for an upgraded or a repaired topic."""
    return bool(LOADED_WITH.read(properties).get("is_complete"))


def list_changes(
    context: TopicContext, sources: Sequence[Source], *, undone: Mapping[str, str] | None = None
) -> list[LoadChange]:
    """List the options of these sources that differ from those of earlier loads, as far as they are recorded.

    ``undone`` are the properties of the topic that an undo replaces with this one. Each source is then compared with
    its last load alone. If that had the backfill's definition already, the one before it is as good.
    """
    definitions = LOADED_WITH.read(context.properties, context.name).get("sources", {})
    unmapped = [_Definition(options={}, position="", size=0)] if is_recorded(context.properties) else []
    changes: list[LoadChange] = []
    for source in sources:
        options = describe_options(source)
        known = definitions.get(source.identity, unmapped)
        if not any(_compare(source.identity, definition["options"], options) for definition in known):
            continue
        used = _select_used(known, _read_position(context, *source.identities), _measure_log(context))
        if undone is not None:
            built_with = _list_options(LOADED_WITH.read(undone), source.identity)[:1]
            is_early = len(used) > 1 and _is_among(used[-1]["options"], built_with)
            used = [] if is_early and _is_among(options, [used[-2]["options"]]) else used[-1:]
        for definition in used:
            changes += [item for item in _compare(str(source), definition["options"], options) if item not in changes]
    return changes


def list_changes_of_removed(context: TopicContext, sources: Sequence[Source]) -> list[LoadChange]:
    """Compare the sources that have loaded rows, and are not among ``sources``, with the most similar of those."""
    definitions = LOADED_WITH.read(context.properties, context.name).get("sources", {})
    unmapped = [_Definition(options={}, position="", size=0)] if is_recorded(context.properties) else []
    declared = {identity for source in sources for identity in source.identities}
    changes: list[LoadChange] = []
    for identity in ledger.list_sources(context.log):
        if identity not in declared:
            for definition in definitions.get(identity, unmapped):
                differences = [_compare_removed(identity, definition["options"], source) for source in sources]
                if differences:
                    changes.extend(sorted(differences, key=len)[0])
    return changes


def _compare_removed(identity: str, before: Mapping[str, Any], source: Source) -> list[LoadChange]:
    """Compare a removed source with another. A folder's delimiter says nothing about the rows of a Kafka topic."""
    changes = _compare(identity, before, describe_options(source))
    if identity.startswith(f"{source.KIND} "):
        return changes
    return [change for change in changes if not change.is_of_reading]


def _select_used(known: Sequence[_Definition], position: str, size: int) -> list[_Definition]:
    """Leave out the last definition if nothing was loaded since it was recorded."""
    if known and (known[-1]["position"] == position or known[-1]["size"] == size):
        return list(known[:-1])
    return list(known)


def _compare(source: str, before: Mapping[str, Any], after: Mapping[str, Any]) -> list[LoadChange]:
    names = [name for name in {**before, **after} if not _is_same(name, before.get(name), after.get(name))]
    if before.get(CODE) and after.get(CODE):
        # The digest decides, because a function has another name in a script than when it is imported.
        names = [name for name in names if name != TRANSFORM or CODE in names]
    if TRANSFORM in names or None in (before.get(CODE), after.get(CODE)):
        names = [name for name in names if name != CODE]
    return [LoadChange(source, name, before.get(name), after.get(name)) for name in names]


def _is_same(option: str, before: Any, after: Any) -> bool:
    """Return whether rows that were loaded with one value of an option would be the same with another."""
    if option in MAPPING_OPTIONS:
        return bool(_normalize(before) == _normalize(after))
    if option in PATTERN_OPTIONS and before and after:
        # Patterns that fit one value have to agree, so a further one only admits more values.
        earlier = [before] if isinstance(before, str) else before
        later = [after] if isinstance(after, str) else after
        return set(earlier) <= set(later)
    return bool(before == after)


def _normalize(value: Any) -> Any:
    """Drop the layout and the comments of SQL."""
    if isinstance(value, list):
        return [_normalize(item) for item in value]
    return [token.text for token in tokenize(value)] if isinstance(value, str) else value


def _hide_secrets(sql: str) -> str:
    if not HIDING_FUNCTION.search(sql):
        return sql
    edits = []
    for token in tokenize(sql):
        if token.kind == STRING:
            digest = hashlib.sha256(token.text.encode()).hexdigest()[:8]
            edits.append(Edit(token.start, token.end, f"'<hidden {digest}>'"))
    return apply_edits(sql, edits)


def _read_position(context: TopicContext, *identities: str) -> str:
    """Return text that changes with each load of a source, and is empty before the first."""
    entries = ledger.read_entries(context.log, *identities).values()
    if not entries:
        return ""
    return hashlib.sha256(repr(sorted((entry.name, entry.taken_ms) for entry in entries)).encode()).hexdigest()[:16]


def _measure_log(context: TopicContext) -> int:
    return sum(read_log_end(context.log).ends().values())
