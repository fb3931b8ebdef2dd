"""Options shared by all commands, the context a command runs in, and the decorator that registers it."""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Annotated, Any

import typer
from typer.core import TyperCommand

from lakelog.cli.console import output
from lakelog.cli.console.help import format_argument, list_other_groups, write_parameters
from lakelog.cli.console.input import require_choice
from lakelog.cli.console.repeated import list_given
from lakelog.errors import NOTHING_WRITTEN, UNSUPPORTED_FEATURE, InvalidRequest, LakelogError, NotReady
from lakelog.job.commands.flags import INPUT_FLAGS, Flags
from lakelog.job.commands.repeated import warn_of_repeated
from lakelog.model.options import Option
from lakelog.model.text import hints_for_topic
from lakelog.project.invocation import address_advice
from lakelog.project.source_options import parse_inputs
from lakelog.run.interrupt import Signals
from lakelog.storage.errors import translate_error

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.model.results import Result
    from lakelog.project.settings import Settings
    from lakelog.sources.configured import Source

Root = Annotated[
    str | None, typer.Option("--root", help="Lake root: a path containing a /, or a catalog schema. [env LAKELOG_ROOT]")
]
Config = Annotated[
    str | None,
    typer.Option(
        "--config",
        metavar="FILE",
        help="Configuration file. Default: the nearest lakelog.toml in this directory or above. [env LAKELOG_CONFIG]",
    ),
]
Json = Annotated[bool, typer.Option("--json", help="Print the result as one JSON object on stdout.")]
Yes = Annotated[
    bool,
    typer.Option(
        "--yes",
        "-y",
        help="Skip the confirmation of destructive operations and of inferred types. In init and adopt, also accept "
        "each proposal that has no rival: the key, the ordering, the delete condition, the formats of dates and "
        "numbers, --sync, --parts-by-date, --pattern, --record-path, --select, --null, --quote and --escapes. "
        "In adopt, also accept --soft-delete and --correct.",
    ),
]
Debug = Annotated[
    bool, typer.Option("--debug", help="Show the log, with the plans and fallbacks taken, and tracebacks.")
]
Engine = Annotated[
    str,
    typer.Option(metavar="auto|native|spark", help="Read engine. native needs no Java; auto uses it when possible."),
]
TopicArgument = Annotated[str, typer.Argument(metavar="TOPIC", help="Topic name.")]
OptionalTopic = Annotated[str | None, typer.Argument(metavar="TOPIC", help="Topic name.")]
TopicsOrAll = Annotated[list[str] | None, typer.Argument(metavar="TOPIC", help="Topic names. Default: all topics.")]
Limit = Annotated[int | None, typer.Option("--limit", "-n", min=0, help="Maximum number of rows.")]
FormatOption = Annotated[
    str,
    typer.Option(
        "--format",
        metavar="table|json|csv|excel-csv",
        help="Output format. json prints one object per line; excel-csv is for spreadsheets.",
        callback=lambda form: require_choice("--format", form, output.FORMATS),
    ),
]
# The input options that the user gave, as keywords of `Topic.append`.
Inputs = dict[str, Any]
COMMON_OPTIONS: dict[str, Any] = {"root": Root, "config": Config, "json": Json, "yes": Yes, "debug": Debug}
# The entry of a context's ``meta`` that tells -h from --help, which are one option to the parser.
SHORT_HELP = "lakelog.short_help"
# Matches a leading SQL comment, but not an option (--name or --name=value) or a bare --.
LEADING_SQL_COMMENT = re.compile(r"--(?![A-Za-z][\w-]*(?:=|\Z)|\Z)")


def _build_flag_parameter(option: Option) -> inspect.Parameter:
    """Build the Typer parameter of an option that the command shares with its job."""
    spelling = f"{option.flag}/--no-{option.flag[2:]}" if option.negatable else option.flag
    metavar = "|".join(option.choices) or option.metavar
    declaration = typer.Option(spelling, metavar=metavar, help=option.help, min=option.minimum)
    kind: Any = list[str] if option.kind is list else option.kind
    kind = kind | None if option.default is None else kind
    return inspect.Parameter(
        option.name, inspect.Parameter.KEYWORD_ONLY, default=option.default, annotation=Annotated[kind, declaration]
    )


@dataclass(frozen=True)
class CommandContext:
    """The context of one command: its common options, given before or after its name, and its signal state."""

    root: str | None = None
    config: str | None = None
    json: bool = False
    yes: bool = False
    debug: bool = False
    signals: Signals = field(default_factory=Signals)

    def settings(self) -> Settings:
        """Load the settings. The command line overrides the environment, which overrides lakelog.toml."""
        from lakelog.project.settings import load

        settings = load(root=self.root, config=self.config)
        # The shell's first command starts the session in which all later ones read their sources.
        return settings if self.signals.ends_session else settings.with_sources(settings.list_all_sources())

    def lake(
        self,
        topics: Sequence[str] = (),
        *,
        creating: bool = False,
        writing: bool = False,
        sources: Sequence[Source] = (),
        files: Sequence[str] = (),
        brief: bool = False,
    ) -> BaseLake:
        """Open the lake on a Spark session. Checks that need no Spark run first, so that mistakes fail fast.

        The session can read ``sources`` and ``files``. ``brief`` means that the command gives Spark little data.
        """
        from lakelog.cli.console import root

        settings = self.settings().with_sources(sources).with_locations(files)
        settings = replace(settings, brief=brief and self.signals.ends_session)
        root.validate_lake(settings, topics, creating=creating, writing=writing)
        return self.start_spark(settings)

    def start_spark(self, settings: Settings) -> BaseLake:
        """Open the lake on a Spark session."""
        with output.show_spinner("starting Spark"):
            lake = settings.open_lake()
        self.signals.register_session(lake.spark)
        return lake

    def open_for_reading(self, topics: Sequence[str] = (), engine: str = "auto") -> BaseLake:
        """Open the lake for reading, without Spark if ``engine`` and the root allow it."""
        from lakelog.cli.console import root

        settings = self.settings()
        if root.choose_engine(settings, engine) != "native":
            return self.lake(topics)
        root.validate_lake(settings, topics, spark=False)
        return settings.open_native()

    def print_result(self, result: Result, text: Callable[[Any], None]) -> None:
        """Print a result as JSON if ``--json`` was given, otherwise with the ``text`` printer."""
        if self.json:
            output.print_line(result.to_json())
        else:
            text(result)

    def require_stdin_available(self, files: Sequence[str]) -> None:
        """Raise `InvalidRequest` if a command inside the shell names stdin, which the shell itself is reading."""
        if "-" in files and not self.signals.ends_session:
            raise InvalidRequest("Commands in the shell cannot read standard input (-). Specify a file.")

    @property
    def will_prompt(self) -> bool:
        """Whether `confirm` will prompt the user, who should see a preview first."""
        return not self.yes and sys.stdin.isatty()

    def confirm(self, action: str) -> None:
        """Ask the user to confirm a destructive operation."""
        if self.yes:
            return
        if not sys.stdin.isatty():
            raise InvalidRequest(
                f"{action}: cannot ask for confirmation without a terminal.",
                effect=NOTHING_WRITTEN,
                fix="Pass --yes to confirm.",
            )
        if not typer.confirm(f"{action}?", err=True):
            raise InvalidRequest(f"{action}: cancelled.", effect=NOTHING_WRITTEN)


def _translate_spark_error(error: Exception, topic: object) -> LakelogError | None:
    """Translate a Spark error raised outside the API, such as while printing rows. Return None for other errors."""
    if not type(error).__module__.startswith(("pyspark", "py4j")):
        return None
    name = topic if isinstance(topic, str) else None
    return translate_error(error, name or "The lake")


class Command(TyperCommand):
    """A command with grouped help, of which ``-h`` shows the first group."""

    def format_help(self, ctx: Any, formatter: Any) -> None:
        """Write the whole help, or for ``-h`` the summary, the example and the main options."""
        parameters = self.get_params(ctx)
        others = list_other_groups(parameters)
        if not (others and ctx.meta.get(SHORT_HELP)):
            return super().format_help(ctx, formatter)
        self.format_usage(ctx, formatter)
        formatter.write_paragraph()
        with formatter.indentation():
            formatter.write_text((self.help or "").partition("\n\n")[0])
        self.format_epilog(ctx, formatter)
        write_parameters(parameters, formatter, main_only=True)
        formatter.write_paragraph()
        formatter.write_text(f"--help has the full description and the other options: {'; '.join(others)}.")

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        """List the parts of the usage line."""
        arguments = [parameter for parameter in self.params if parameter.param_type_name == "argument"]
        return ["[OPTIONS]", *map(format_argument, arguments)]

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the arguments and the options."""
        write_parameters(self.get_params(ctx), formatter)

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Warn of repeated options, and parse as usual."""
        ctx.meta[SHORT_HELP] = "-h" in args and "--help" not in args
        warn_of_repeated(list_given(self.params, args))
        return super().parse_args(ctx, args)


class SqlCommand(Command):
    """A command that takes SQL text, which may start with a ``--`` comment."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Move SQL that looks like an option behind a ``--`` separator, then parse as usual."""
        position = next(
            (index for index, argument in enumerate(args) if argument == "--" or LEADING_SQL_COMMENT.match(argument)),
            len(args),
        )
        if args[position:] and args[position] != "--":
            args = [*args[:position], *args[position + 1 :], "--", args[position]]
        return super().parse_args(ctx, args)


def register_command(
    app: typer.Typer, name: str | None = None, *, example: str, kind: type[Command] = Command
) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Register the decorated function as a command of ``app``.

    The function takes a `CommandContext`, followed by the command's own parameters. The common options are added for
    it. A parameter ``flags`` stands for the options of its `Flags` class, and ``inputs: Annotated[Inputs, NAMES]`` for
    those of `INPUT_OPTIONS` that it names.

    ``example`` appears in the help. A test runs it against the topic ``orders`` and the file ``orders.ndjson``.
    """

    def register(function: Callable[..., None]) -> Callable[..., None]:
        own = list(inspect.signature(function, eval_str=True).parameters.values())[1:]
        keyword = inspect.Parameter.KEYWORD_ONLY
        parameters: list[inspect.Parameter] = []
        inputs: Sequence[str] = ()
        flags: type[Flags] | None = None
        for parameter in own:
            if parameter.name == "inputs":
                (inputs,) = parameter.annotation.__metadata__
                parameters += [_build_flag_parameter(INPUT_FLAGS[name]) for name in inputs]
            elif parameter.name == "flags":
                flags = parameter.annotation
                parameters += map(_build_flag_parameter, parameter.annotation.declare())
            else:
                parameters.append(parameter.replace(kind=keyword))
        parameters += [
            inspect.Parameter(option, keyword, default=getattr(CommandContext, option), annotation=kind)
            for option, kind in COMMON_OPTIONS.items()
        ]
        parameters.append(inspect.Parameter("context", keyword, annotation=typer.Context))

        def command(*, context: typer.Context, **arguments: Any) -> None:
            topic = arguments.get("topic")
            context.with_resource(hints_for_topic(topic if isinstance(topic, str) else None))
            before: CommandContext = context.find_root().obj or CommandContext()
            if before.signals.ends_session:
                both = [(name, value) for name in ("root", "config") for value in (vars(before)[name], arguments[name])]
                warn_of_repeated((f"--{name}", value) for name, value in both if value is not None)
            options = {option: arguments.pop(option) or getattr(before, option) for option in COMMON_OPTIONS}
            call = CommandContext(**options, signals=before.signals)
            # A command inside the shell keeps the options with which the user started the shell.
            if call.signals.ends_session:
                address_advice(config=call.config, root=call.root)
            try:
                if inputs:
                    arguments["inputs"] = parse_inputs({option: arguments.pop(option) for option in inputs})
                if flags is not None:
                    arguments["flags"] = flags.of({flag.name: arguments.pop(flag.name) for flag in flags.declare()})
                try:
                    function(call, **arguments)
                except NotReady as error:
                    # Fall back to Spark for table features that delta-rs does not support.
                    if error.name != UNSUPPORTED_FEATURE or arguments.get("engine") != "auto":
                        raise
                    function(call, **{**arguments, "engine": "spark"})
            except Exception as error:
                translation = _translate_spark_error(error, topic)
                if translation is None:
                    raise
                raise translation from error

        command.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
        command.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}
        command.__name__ = function.__name__
        command.__doc__ = function.__doc__
        app.command(name, cls=kind, epilog=f"\b\nExample:\n  {example}")(command)
        return function

    return register
