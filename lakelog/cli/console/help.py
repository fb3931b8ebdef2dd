"""The layout of ``--help``: commands grouped by task, and long lists of options grouped by subject."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from typer.core import TyperGroup

from lakelog.cli.console.repeated import list_given
from lakelog.ingest.options import FILE_OPTIONS, KAFKA_OPTIONS
from lakelog.job.commands.repeated import warn_of_repeated
from lakelog.model.mapping import MAPPING_OPTIONS
from lakelog.sources.files.options import FOLDER_OPTIONS

SECTIONS: Mapping[str, Sequence[str]] = {
    "Everyday commands": ("init", "replicate", "adopt", "run", "status", "sql", "revert"),
    "Get started": ("demo", "doctor"),
    "Manage topics": ("topic", "apply", "backfill", "lake"),
    "Load data": ("append", "sync", "merge", "publish", "pause", "resume"),
    "Query": ("latest", "get", "history", "shell", "explain", "what-if"),
    "Consume the log": ("read", "changes", "commit", "lag"),
    "Validate": ("check", "quarantine", "verify", "repair", "compare"),
    "Snapshot and restore": ("versions", "loads", "snapshot", "restore"),
    "Compact and remove data": ("clean", "maintain", "truncate", "erase"),
}
MAIN_OPTIONS = "Options"
# The parameters of each group, by name. The first match applies, and the rest are a command's main options.
OPTION_GROUPS: Mapping[str, Collection[str]] = {
    MAIN_OPTIONS: ("delete_when", "sync", "soft_delete"),
    "Rows and columns": (*MAPPING_OPTIONS, "types", "insert_only", "change_only"),
    "The topic": ("setting", "topic_settings", "partitions", "deletion_vectors", "history", "after"),
    "Starting over": ("start_over", "loses_history"),
    "Files and folders": FOLDER_OPTIONS,
    "File formats": FILE_OPTIONS,
    "Kafka and other sources": (*KAFKA_OPTIONS, "decode", "starting_offsets", "starting_version", "source_option"),
    "Global options": ("root", "config", "json", "yes", "debug", "help"),
}
# A command with at most this many options has them in one list.
MAX_UNGROUPED = 20


def group_options(options: Sequence[Any]) -> dict[str, list[Any]]:
    """Return a command's options under the titles of their groups."""
    if len(options) <= MAX_UNGROUPED:
        return {MAIN_OPTIONS: list(options)}
    groups: dict[str, list[Any]] = {title: [] for title in OPTION_GROUPS}
    for option in options:
        title = next((title for title, names in OPTION_GROUPS.items() if option.name in names), MAIN_OPTIONS)
        groups[title].append(option)
    return groups


def name_value(parameter: Any) -> str:
    """Return the placeholder for the value of an argument or an option."""
    return str(parameter.metavar or parameter.opts[0].lstrip("-").replace("-", "_").upper())


def format_argument(argument: Any) -> str:
    """Format an argument for the usage line. Typer would repeat its brackets and dots, as in ``[[KEY]...]...``."""
    name = name_value(argument).strip("[].")
    syntax = name if argument.required else f"[{name}]"
    return f"{syntax}..." if argument.nargs == -1 else syntax


def write_parameters(parameters: Sequence[Any], formatter: Any, *, main_only: bool = False) -> None:
    """Write the lists of a command's arguments and options, or only the arguments and the main options."""
    shown = [parameter for parameter in parameters if not getattr(parameter, "hidden", False)]
    arguments = [parameter for parameter in shown if parameter.param_type_name == "argument"]
    options = [parameter for parameter in shown if parameter.param_type_name == "option"]
    groups = group_options(options)
    if main_only:
        groups = {MAIN_OPTIONS: groups[MAIN_OPTIONS]}
    for title, members in {"Arguments": arguments, **groups}.items():
        if members:
            with formatter.section(title):
                formatter.write_dl([_describe(parameter) for parameter in members])


def list_other_groups(parameters: Sequence[Any]) -> list[str]:
    """Return the titles of the groups of options that follow a command's main options."""
    options = [parameter for parameter in parameters if parameter.param_type_name == "option" and not parameter.hidden]
    return [title for title, members in group_options(options).items() if members and title != MAIN_OPTIONS]


def _describe(parameter: Any) -> tuple[str, str]:
    """Return a parameter's syntax and description. Typer's own would show Python types, such as ``<int range>``."""
    text = parameter.help or ""
    if (
        parameter.default not in (None, "")
        and not isinstance(parameter.default, bool)
        and "default" not in text.lower()
    ):
        text += f" Default: {parameter.default}."
    if parameter.param_type_name == "argument":
        return name_value(parameter), text
    syntax = ", ".join([*sorted(parameter.opts, key=len), *parameter.secondary_opts])
    if not parameter.is_flag:
        syntax += f" {name_value(parameter)}"
    return syntax, f"{text} Required." if parameter.required else text


class CommandGroup(TyperGroup):
    """A group that lists its commands with their complete summaries; at the top level, under `SECTIONS`."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Warn of repeated options before the command's name, and parse as usual."""
        warn_of_repeated(list_given(self.params, args, is_group=True))
        return super().parse_args(ctx, args)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the options, and then the commands."""
        write_parameters(self.get_params(ctx), formatter)
        self.format_commands(ctx, formatter)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Write the command list, with the summaries aligned across sections."""
        names = self.list_commands(ctx)
        width = max(map(len, names))
        sections = SECTIONS if ctx.parent is None else {"Commands": names}
        for title, members in sections.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), self._get_summary(name)) for name in members])

    def _get_summary(self, name: str) -> str:
        first_paragraph = (self.commands[name].help or "").partition("\n\n")[0]
        return " ".join(first_paragraph.split())
