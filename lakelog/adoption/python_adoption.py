"""`Lake.adopt` with a source, which returns the configuration that the command would write."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from lakelog.adoption.adoption import Adoption, AdoptionOptions
from lakelog.errors import NOTHING_WRITTEN, InvalidRequest
from lakelog.model.dependencies import AFTER
from lakelog.model.names import check_topic_name
from lakelog.model.results import Adopted
from lakelog.model.text import hints_for_config
from lakelog.setup.init import Choices
from lakelog.setup.keywords import check_types, join_names, parse_location, parse_source_keywords, parse_topic_settings
from lakelog.setup.python_init import TopicStore, WarningDialog
from lakelog.setup.setup_plan import apply_setup, plan_setup
from lakelog.setup.topic_setup import SetupRequest
from lakelog.sources.locations import describe_source

if TYPE_CHECKING:
    from lakelog.api.binding.lake_context import LakeContext


def adopt_with_source(
    lake: LakeContext,
    topic: str,
    source: object,
    choices: Choices,
    options: AdoptionOptions,
    *,
    keywords: Mapping[str, Any],
    settings: Mapping[str, Any] | None,
    history: bool,
    dry_run: bool,
) -> Adopted:
    """Adopt a table with its source. ``keywords`` are further keywords of `Lake.init`."""
    check_topic_name(topic)
    others = dict(keywords)
    own = {name: others.pop(name, None) for name in ("delete_when", "sync", "types", "yes", "replace", "confirm")}
    check_types(**own, dry_run=dry_run)
    after = join_names(AFTER, others.pop(AFTER, None))
    for name in ("trial", "correct", "accept_differences"):
        flag = getattr(options, name)
        if not (isinstance(flag, bool) or (name, flag) == ("correct", None)):
            raise InvalidRequest(f"{name} is {flag!r}.", effect=NOTHING_WRITTEN, fix="Give True or False.")
    request = SetupRequest(
        topic=topic,
        source_table=describe_source(parse_location(source), parse_source_keywords(others), None),
        folder=Path.cwd(),
        choices=replace(choices, delete_when=own["delete_when"], sync=own["sync"]),
        types=own["types"],
        accept=bool(own["yes"]),
        start_over=bool(own["replace"]),
        loses_history=bool(own["confirm"]),
        dry_run=dry_run,
        deletion_vectors=False,
        history=history,
        settings=parse_topic_settings(settings, Path.cwd()),
        in_catalog="/" not in lake.root,
        after=None if after is None else [after],
    )
    dialog = WarningDialog(topic)
    course = Adoption(options, TopicStore(lake), dialog)
    with hints_for_config(is_file=False):
        plan = plan_setup(request, course)
        if not dry_run:
            apply_setup(plan)
    # The topic stores everything else, so the trial's configuration stays valid after the switch.
    section = {name: plan.section[name] for name in (AFTER, "sources") if name in plan.section}
    return replace(course.result, configuration={"root": lake.root, "topics": {topic: section}})
