"""What ``init`` and ``adopt --from`` share: the options of a source, and the session in which it is sampled."""

from __future__ import annotations

import functools
import importlib.util
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Any

import typer

from lakelog.api.binding.access import get_context
from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, Inputs
from lakelog.cli.console.input import parse_settings
from lakelog.ingest.options import FILE_OPTIONS
from lakelog.job.commands.flags import Flags, flag
from lakelog.model.names import to_local_path
from lakelog.model.options import Option, select_fields
from lakelog.model.toml_tables import NonEmpty
from lakelog.sources.files.options import FOLDER_OPTIONS

if TYPE_CHECKING:
    from lakelog.project.draft import ConfigDraft
    from lakelog.setup.setup_plan import Course, SetupPlan, Store
    from lakelog.setup.topic_setup import Dialog, SetupRequest

DeleteWhen = Annotated[
    str | None, typer.Option(metavar="SQL", help="The condition that marks a row as deleted, or none.")
]
SourceInputs = Annotated[
    Inputs, ("decode", "select", "where", "preset", "partial", "ignore_nulls", "mirror", *FILE_OPTIONS)
]


@dataclass(frozen=True)
class SourceFlags(Flags):
    """The options that say how to read a source, besides its `SourceInputs`. ``folder`` has the `FOLDER_OPTIONS`."""

    folder: Mapping[str, Any]
    transform: str | None = flag(
        None,
        "Pass the rows through this PySpark function. Its module is beside lakelog.toml, or installed.",
        metavar="MODULE:FUNCTION",
    )
    after: list[str] | None = flag(
        None,
        "The topics to load first, separated by commas, or none. Default: those whose tables the transform reads.",
        metavar="TOPICS",
    )
    types: str | None = flag(
        None, "Types to use in place of inferred ones: 'zip STRING, price DECIMAL(18,4)'.", metavar="DDL"
    )
    source_option: list[str] | None = flag(
        None,
        "Any other option of the source, such as options.kafka.security.protocol=SSL. Repeatable.",
        metavar="NAME=VALUE",
    )

    @classmethod
    def declare(cls) -> list[Option]:
        """List the options, including those of a folder."""
        return [*super().declare(), *(option.without_default() for option in FOLDER_OPTIONS.values())]

    @classmethod
    def of(cls, parsed: Mapping[str, Any]) -> SourceFlags:
        """Pick the values out of what a parser returned. Empty text counts only where it has a meaning."""
        folder = {
            name: parsed[name]
            for name, option in FOLDER_OPTIONS.items()
            if parsed[name] or not (option.kind is list or option.setting_type is NonEmpty)
        }
        return cls(folder, **select_fields(cls, parsed))

    @property
    def sync(self) -> bool | None:
        """The one option of a folder that is among the `Choices` of a setup."""
        return self.folder.get("sync")


def parse_source_options(flags: SourceFlags, inputs: Inputs, *assignments: str, **own: object) -> dict[str, Any]:
    """Return the settings of a source. A command can add ``NAME=VALUE`` assignments, and its ``own`` options."""
    from lakelog.project.settings import to_toml_types
    from lakelog.setup import keywords

    assigned = parse_settings([*(flags.source_option or ()), *assignments], "--source-option")
    folder = {name: value for name, value in flags.folder.items() if name in keywords.SOURCE_KEYWORDS}
    given = {**folder, "transform": flags.transform, **own, **keywords.parse_source_assignments(assigned)}
    return {**keywords.parse_source_keywords(given), **to_toml_types(inputs)}


def set_up(
    call: CommandContext,
    draft: ConfigDraft,
    request: SetupRequest,
    create_course: Callable[[Store, Dialog], Course],
    *,
    tables: Sequence[str] = (),
) -> SetupPlan:
    """Plan a setup, and apply it unless it is a dry run. Spark starts once it is needed, and can read ``tables``."""
    from lakelog.cli.console import root
    from lakelog.cli.init_dialog import TerminalDialog
    from lakelog.setup.file_store import FileStore
    from lakelog.setup.setup_plan import apply_setup, plan_setup
    from lakelog.storage.offered_session import offer_session
    from lakelog.storage.session import has_launcher

    source = request.source
    settings = draft.settings.with_sources([source, *draft.settings.sources.get(request.topic, ())])
    settings = settings.with_locations(tables)
    open_lake = functools.cache(lambda: get_context(call.start_spark(settings)))
    sampler = source.create_sampler(request.topic, lambda: open_lake().spark)
    # Spark resolves a path against its default file system.
    has_file_system = has_launcher() or "spark.hadoop.fs.defaultFS" in settings.spark
    is_ambiguous = has_file_system and to_local_path(str(source)) is not None
    if not (is_ambiguous or request.start_over or tables):
        sampler.check_locally()
    root.validate_lake(settings, creating=True)
    if request.types or sampler.NEEDS_SPARK or importlib.util.find_spec("pyspark") is None:
        open_lake()
    course = create_course(FileStore(draft, request.topic, open_lake), TerminalDialog(call))
    with offer_session(open_lake().spark if is_ambiguous else None, lambda: open_lake().spark):
        plan = plan_setup(request, course)
        if not request.dry_run:
            apply_setup(plan)
    return plan


def print_section(draft: ConfigDraft, topic: str, *, dry_run: bool) -> None:
    """Print what was added to lakelog.toml."""
    if draft.addition and topic in draft.content.get("topics", {}):
        output.print_line(f"{draft.file} {'would have' if dry_run else 'now has'}:\n\n{draft.addition}")
    elif draft.addition:
        output.print_line(f"{'Would add' if dry_run else 'Added'} to {draft.file}:\n\n{draft.addition}")
    else:
        output.print_line(f"{draft.file} has [topics.{topic}] already.")
