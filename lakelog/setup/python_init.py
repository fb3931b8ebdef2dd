"""`Lake.init`, which has no lakelog.toml to remember its choices, and reads them from the topic when it is repeated."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from lakelog.api.binding.lake_table import LakeTable
from lakelog.api.operations.topics.declarations import apply_declarations
from lakelog.backfill.lost_input import describe_lost_input
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.ingest.columns import fold_name
from lakelog.ingest.inputs.tabular import flatten_type, flatten_types
from lakelog.ingest.messages.options import READ_LOGICAL_TYPES
from lakelog.ingest.messages.shapes import NUMBERS
from lakelog.model.declarations import TopicDeclaration
from lakelog.model.declared_types import format_declaration
from lakelog.model.dependencies import AFTER
from lakelog.model.names import check_topic_name
from lakelog.model.ordering import add_order_by
from lakelog.model.text import hints_for_config
from lakelog.model.topic_properties import SETTLED
from lakelog.model.transform import INPUT_TYPES, TRANSFORM, TRANSFORM_ARGS, Transform, digest_arguments
from lakelog.model.warning import warn
from lakelog.project.settings import Settings, parse_mapping
from lakelog.setup.existing_topic import has_topic, open_existing
from lakelog.setup.init import ADJUSTABLE, NONE, Choices, split_names
from lakelog.setup.kept_options import LOCATION
from lakelog.setup.keywords import KEYWORDS, parse_source_keywords, parse_topic_settings
from lakelog.setup.lookups import add_after
from lakelog.setup.replacement import Replacement
from lakelog.setup.setup_plan import Initialization, Section, Store, apply_setup, plan_setup, preview_plan
from lakelog.setup.topic_setup import Dialog, SetupRequest, derive_section
from lakelog.sources import loaded_with
from lakelog.sources.configured import parse_source
from lakelog.sources.locations import describe_source
from lakelog.storage import frames

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext
    from lakelog.api.binding.lake_context import LakeContext

# Its field with the last call's options, which the next call compares with its own.
LAST_OPTIONS = "options"


class WarningDialog(Dialog):
    """Issues warnings, which a notebook shows without any setup."""

    def __init__(self, topic: str) -> None:
        self._topic = topic

    def warn(self, text: str) -> None:
        """Issue a warning."""
        warn(text, subject=self._topic)

    def inform(self, text: str) -> None:
        """Issue a warning, because a notebook shows no other message."""
        self.warn(text)

    def confirm_deletion(self, text: str) -> None:
        """Issue a warning. The keyword is the confirmation."""
        self.warn(f"replace=True: {text}")


def init_topic(
    lake: LakeContext,
    topic: str,
    location: str,
    choices: Choices,
    source_keywords: Mapping[str, Any],
    *,
    types: str | None,
    settings: Mapping[str, Any] | None,
    deletion_vectors: bool,
    history: bool,
    after: str | None,
    accept: bool,
    start_over: bool,
    loses_history: bool,
    lost_rows: str | None,
    dry_run: bool,
) -> dict[str, Any]:
    """Create the topic unless it exists, and return its configuration. See `Lake.init` and `SetupRequest`."""
    check_topic_name(topic)
    request = SetupRequest(
        topic=topic,
        source_table=describe_source(location, parse_source_keywords(source_keywords), None),
        folder=Path.cwd(),
        choices=choices,
        types=types,
        accept=accept,
        start_over=start_over,
        loses_history=loses_history,
        dry_run=dry_run,
        deletion_vectors=deletion_vectors,
        history=history,
        settings=parse_topic_settings(settings, Path.cwd()),
        in_catalog="/" not in lake.root,
        after=None if after is None else [after],
    )
    dialog = WarningDialog(topic)
    with hints_for_config(is_file=False):
        store = TopicStore(lake)
        course = Replacement(store, dialog, lost_rows=lost_rows) if start_over else Initialization(store, dialog)
        plan = plan_setup(request, course)
        section = plan.section
        if preview := preview_plan(plan):
            dialog.inform("\n".join(preview.describe()))
        if not dry_run:
            apply_setup(plan)
            if isinstance(course, Replacement) and course.result is not None:
                # The call returns a configuration, and not this result.
                for sentence in describe_lost_input(course.result):
                    dialog.inform(sentence)
            section = _describe_topic(lake.open_registered(topic), section["sources"][0])
            section = add_after(section, plan.section.get(AFTER))
    return {"root": lake.root, "topics": {topic: section}}


class TopicStore(Store):
    """Remembers a setup in a property of the topic's log."""

    has_session = True

    def __init__(self, lake: LakeContext) -> None:
        self._lake = lake
        self.open_lake = lambda: lake
        self.existing = {}

    def read_defaults(self) -> Mapping[str, Any]:
        """Return the lake's defaults."""
        return LakeTable(self._lake.spark, self._lake.root).defaults()

    def recall_source(self, request: SetupRequest) -> dict[str, Any] | None:
        """Complete the source with what an earlier call settled."""
        context = self._lake.open_registered(request.topic)
        if source := _recall_source(context, request):
            _warn_of_changed_options(context, source)
        return source

    def find_repetition(self, request: SetupRequest, derive: Callable[[], Section]) -> Section | None:
        """Return the section of an existing topic. The source may be empty by now, or have a bad file."""
        if not has_topic(self._lake, request.topic):
            return None
        context = self._lake.open_registered(request.topic)
        require_same_choices(context, request)
        source = _recall_source(context, request) or _sample_source(context, request)
        parse_source(source, "init", request.folder)
        _warn_of_changed_options(context, source)
        section = _describe_topic(context, source)
        return {**section, "settings": {**section["settings"], **request.settings}}

    def recall_section(self, request: SetupRequest) -> Section:
        """Return the topic as it is stored, with the options of the last call. Secrets and code are not stored."""
        context = open_existing(self._lake, request.topic)
        if context is None:
            return {}
        section = _describe_topic(context, {})
        stored = SETTLED.read(context.properties)
        if LAST_OPTIONS not in stored:
            return {**section, "sources": []}
        _require_transform(context, request)
        options = {**stored[LAST_OPTIONS], **_read_settled(context, request)}
        options = {name: value for name, value in options.items() if name not in (TRANSFORM, TRANSFORM_ARGS)}
        if decode := loaded_with.read_decode(context, request.source):
            options["decode"] = {**decode, **options.get("decode", {})}
        location = {name: value for name, value in request.source_table.items() if name in LOCATION}
        return {**section, "sources": [{**location, **options}]}

    def remember(self, request: SetupRequest, section: Section) -> dict[str, str]:
        """Record what the choices and the sample have added to the source."""
        (source,) = section["sources"]
        return {SETTLED: _format_settled(request, source)}

    def recall_after(self, topic: str) -> Sequence[str] | None:
        """Return the ``after`` of the last call."""
        properties = self._lake.open_registered(topic).properties if has_topic(self._lake, topic) else {}
        names: list[str] | None = json.loads(properties.get(SETTLED, "{}")).get(AFTER)
        return names

    def remember_after(self, names: Sequence[str], properties: Mapping[str, str]) -> dict[str, str]:
        """Add ``after`` to what the call has settled."""
        return {SETTLED: json.dumps({**json.loads(properties[SETTLED]), AFTER: list(names)}, sort_keys=True)}

    def declare(self, request: SetupRequest, section: Section, *, is_repeated: bool) -> Settings:
        """Declare a new topic. Of an existing topic, only the given settings can change."""
        settings = parse_mapping({"topics": {request.topic: section}}, self._lake.root)
        if not is_repeated:
            return settings
        given = {name: value for name, value in request.settings.items() if name in section.get("settings", {})}
        changes = {request.topic: TopicDeclaration(settings=given)} if given else {}
        if changes and request.dry_run:
            apply_declarations(self._lake, changes, dry_run=True)
        return replace(settings, topics=changes)


def _format_settled(request: SetupRequest, source: Mapping[str, Any]) -> str:
    """Serialize what the choices and the sample added to a source. Its location and credentials are not among that."""
    added = {name: value for name, value in source.items() if name not in request.source_table}
    if "removed_rows" in source:
        # A later call that leaves this choice out must not turn trimming into deletes.
        added["removed_rows"] = source["removed_rows"]
    if INPUT_TYPES in source:
        # As pairs, because the order of the columns matters.
        added[INPUT_TYPES] = list(source[INPUT_TYPES].items())
    if "decode" in source:
        given = request.source_table.get("decode", {})
        added["decode"] = {name: value for name, value in source["decode"].items() if name not in given}
    return json.dumps({request.source.KIND: added, LAST_OPTIONS: _select_options(source)}, sort_keys=True)


def _select_options(source: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of a source that `Lake.init` has keywords for, except those that may hold secrets."""
    return {
        name: _describe_option(name, value)
        for name, value in source.items()
        if name in KEYWORDS
        and name not in ("decode", "options")
        and value is not False
        and (name, value) != ("select", "*")
    }


def _describe_option(name: str, value: Any) -> Any:
    if name == TRANSFORM_ARGS:
        # An argument may be a secret, such as the salt of a hash.
        return f"{', '.join(sorted(value))} (digest {digest_arguments(value)[:8]})"
    return str(Transform(value)) if name == TRANSFORM else value


def _warn_of_changed_options(context: TopicContext, source: Mapping[str, Any]) -> None:
    """Warn if the source is read differently from now on, whether an option was corrected or forgotten.

    Runs advise the `ADJUSTABLE` options, so only leaving one out again gets a warning.
    """
    new = _select_options(source)
    old = json.loads(context.properties.get(SETTLED, "{}")).get(LAST_OPTIONS, new)
    changes = [
        f"{name} from {old.get(name)!r} to {new.get(name)!r}"
        for name in old | new
        if old.get(name) != new.get(name) and not (name in ADJUSTABLE and name in new)
    ]
    if changes:
        warn(
            f"{context.name}: this call changes {' and '.join(changes)}. That applies to what is loaded from now on."
            " To load the source again with these options, pass replace=True once."
        )


def _recall_source(context: TopicContext, request: SetupRequest) -> dict[str, Any] | None:
    """Complete a source with what an earlier call settled, or return None if there was no such call."""
    if request.source.KIND not in SETTLED.read(context.properties):
        return None
    _require_transform(context, request)
    return request.override(_read_settled(context, request))


def _read_settled(context: TopicContext, request: SetupRequest) -> dict[str, Any]:
    settled = dict(SETTLED.read(context.properties).get(request.source.KIND, {}))
    if INPUT_TYPES in settled:
        settled[INPUT_TYPES] = dict(settled[INPUT_TYPES])
    return settled


def _require_transform(context: TopicContext, request: SetupRequest) -> None:
    earlier = SETTLED.read(context.properties).get(LAST_OPTIONS, {}).get(TRANSFORM)
    if earlier and request.source.transform is None:
        raise InvalidRequest(
            f"{context.name} was set up with the transform {earlier}, which this call leaves out.",
            effect=NOTHING_WRITTEN,
            fix=f"Pass {TRANSFORM}= in every call, because code is never loaded from the lake. To do without it, remove"
            " it from the configuration that the call returns, and pass that to lake.backfill().",
        )


def _sample_source(context: TopicContext, request: SetupRequest) -> dict[str, Any]:
    """Settle the source of a topic that was created in another way."""
    choices = replace(
        request.choices,
        key_columns=",".join(flatten_type("key", context.types.key)),
        order_by=",".join(context.rule.columns) or NONE,
    )
    request = replace(request, choices=choices, keeps_formats=True)
    section = derive_section(request, WarningDialog(context.name), lambda: context.spark, {})
    source = dict(section["sources"][0])
    detected = set(source.get("decode", ())) - set(request.source_table.get("decode", ()))
    if READ_LOGICAL_TYPES in detected and not _has_types_of(context, section):
        # The topic stores the encoded values. Decoding later ones would mix both in a column, and double its keys.
        source["decode"] = {name: text for name, text in source["decode"].items() if name != READ_LOGICAL_TYPES}
    return source


def _has_types_of(context: TopicContext, section: Section) -> bool:
    """Return whether the topic has the derived kind of type in each of its columns that is not a plain number."""
    stored = flatten_types(context.types)
    return all(
        data_type.typeName() in (*NUMBERS, stored.get(name, data_type).typeName())
        for side in ("key", "value")
        for name, data_type in flatten_type(side, frames.parse_type(context.spark, section[side], what=side)).items()
    )


def require_same_choices(context: TopicContext, request: SetupRequest) -> None:
    """Reject a key, an order or a type that the topic does not have. A choice that was left open is the topic's."""

    def reject(stored: str, given: str) -> InvalidRequest:
        return InvalidRequest(
            f"{context.name} already exists with {stored}, not {given}.",
            effect=NOTHING_WRITTEN,
            fix="Correct the call or choose another name. Or pass replace=True once, to load the source again.",
            name="TOPIC_ALREADY_EXISTS",
        )

    keys = flatten_type("key", context.types.key)
    given_keys = split_names(request.choices.key_columns)
    if given_keys and set(map(fold_name, given_keys)) != set(map(fold_name, keys)):
        raise reject(f"the key {', '.join(keys)}", ", ".join(given_keys))

    order = context.rule.columns
    given_order = split_names(request.choices.order_by)
    if request.choices.order_by is not None and list(map(fold_name, given_order)) != list(map(fold_name, order)):
        raise reject(f"ordering by {', '.join(order) or context.rule}", ", ".join(given_order) or "arrival")

    if request.types:
        columns = keys | flatten_type("value", context.types.value)
        stored_types = {fold_name(name): data_type.simpleString() for name, data_type in columns.items()}
        for name, data_type in flatten_type(
            "value", frames.parse_type(context.spark, request.types, what="types")
        ).items():
            # The column that marks deletes can have a type without being stored.
            given_type = data_type.simpleString()
            stored_type = stored_types.get(fold_name(name), given_type)
            # `init` stores every timestamp as an instant.
            if stored_type not in (given_type, given_type.replace("timestamp_ntz", "timestamp")):
                raise reject(f"{name} of type {stored_type}", given_type)


def _describe_topic(context: TopicContext, source: Mapping[str, Any]) -> dict[str, Any]:
    """Return the section that declares a topic as it is stored."""
    order = list(context.rule.columns)
    ordering = add_order_by({}, order)
    return {
        "key": format_declaration(context.types.key),
        "value": format_declaration(context.types.value),
        **({"order_by": order} if order else {}),
        "settings": {name: text for name, text in context.settings.items() if name not in ordering},
        "sources": [source],
    }
