"""Notice that a source's transform was edited during a trial, whose earlier rows then say nothing of the new code."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import TYPE_CHECKING

from lakelog.ingest.transforms.code_digest import digest_code
from lakelog.model.hints import spell_option
from lakelog.model.retry import retry_on_conflict
from lakelog.model.topic_properties import TRIAL_CODE
from lakelog.publishing.target import SETTING
from lakelog.sources.protocol import Source
from lakelog.storage import table_properties

if TYPE_CHECKING:
    from lakelog.api.binding.context import TopicContext


def describe_code(sources: Sequence[Source]) -> dict[str, str]:
    """Return the property that a new trial stores, if its sources have transforms."""
    digests = _digest_sources(sources)
    return {TRIAL_CODE: json.dumps({name: [digest] for name, digest in digests.items()})} if digests else {}


def record_code(topic: TopicContext, sources: Sequence[Source]) -> None:
    """Add the code with which a trial is about to load, so that an edit shows even if it is taken back later."""
    stored = _read_digests(topic)
    current = _digest_sources(sources) if stored else {}
    if added := {
        name: [*stored[name], current[name]] for name in stored if current.get(name) not in (None, *stored[name])
    }:
        changes: dict[str, str] = {TRIAL_CODE: json.dumps(stored | added)}
        retry_on_conflict(topic.bronze, lambda: table_properties.change(topic.spark, topic.bronze, changes))
        topic.refresh()


def warn_of_changed_code(topic: TopicContext, sources: Sequence[Source]) -> list[str]:
    """Return a warning for each transform that has had other code or arguments during the trial."""
    stored = _read_digests(topic)
    current = _digest_sources(sources) if stored else {}
    return [
        f"The code or an argument of {source.transform} has changed during the trial, so earlier rows came from the old"
        f" code. To try the new code alone, start the trial again with {spell_option('replace')}."
        for source in sources
        if source.identity in stored and len({*stored[source.identity], current.get(source.identity)} - {None}) > 1
    ]


def _read_digests(topic: TopicContext) -> dict[str, list[str]]:
    """Return the stored digests by the sources' ledger keys. After the switch, a change needs no mention."""
    digests = TRIAL_CODE.read(topic.properties, topic.name)
    return digests if digests and topic.config.text(SETTING) == "true" else {}


def _digest_sources(sources: Sequence[Source]) -> dict[str, str]:
    digests = {source.identity: digest_code(source.transform) for source in sources if source.transform is not None}
    return {name: digest for name, digest in digests.items() if digest is not None}
