"""The CLI entry point. Data goes to stdout, messages go to stderr, and the exit code identifies the type of error.

Spark is imported only when a command needs it, so that ``lakelog --help`` is fast.
"""

from __future__ import annotations

import contextlib
import os
import sys
import traceback
import warnings
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated

import typer

from lakelog.api.binding.warning_log import print_warnings
from lakelog.cli import (
    adoption,
    apply,
    backfill,
    cleaning,
    consumers,
    databases,
    init,
    loads,
    monitoring,
    pausing,
    publishing,
    quarantine,
    queries,
    records,
    running,
    snapshots,
    versions,
)
from lakelog.cli.console import output
from lakelog.cli.console.context import CommandContext, Config, Debug, Json, Root, Yes, register_command
from lakelog.cli.console.failure import convert_failure
from lakelog.cli.console.help import CommandGroup
from lakelog.cli.console.input import open_stdin
from lakelog.cli.topics import lakes, topics
from lakelog.errors import InvalidRequest, LakelogWarning
from lakelog.model.text import command_line_hints
from lakelog.run.interrupt import Signals
from lakelog.storage.local_spark.crashes import translate_crashes

app = typer.Typer(
    name="lakelog",
    cls=CommandGroup,
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)
app.add_typer(topics, name="topic", cls=CommandGroup)
app.add_typer(lakes, name="lake", cls=CommandGroup)


def _print_version(requested: bool) -> None:
    if requested:
        from lakelog import __version__

        output.print_line(f"lakelog {__version__}")
        raise typer.Exit


@app.callback()
def lakelog(
    context: typer.Context,
    root: Root = None,
    config: Config = None,
    json: Json = False,
    yes: Yes = False,
    debug: Debug = False,
    version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Show the version.")
    ] = False,
) -> None:
    """Keep a Delta table current from changes that arrive late, twice or out of order.

    Set a table up with init, replicate or adopt, and then schedule `lakelog run --all`. If a load was bad, revert it.
    """
    context.obj = CommandContext(root, config, json, yes, debug, context.obj or Signals())


# ---- commands ----

for section in (
    init,
    apply,
    backfill,
    databases,
    records,
    publishing,
    adoption,
    running,
    pausing,
    queries,
    consumers,
    monitoring,
    versions,
    loads,
    snapshots,
    cleaning,
):
    app.add_typer(section.commands)
app.add_typer(quarantine.quarantine, name="quarantine", cls=CommandGroup)
app.add_typer(snapshots.snapshots, name="snapshot", cls=CommandGroup)


@register_command(app, example="lakelog doctor")
def doctor(
    call: CommandContext,
    spark: Annotated[
        bool, typer.Option("--spark", help="Also start Spark, and write and read a small Delta table.")
    ] = False,
    self_test: Annotated[
        bool, typer.Option("--self-test", help="Also test each capability on a scratch topic in the lake.")
    ] = False,
    files_dir: Annotated[
        str | None,
        typer.Option(metavar="DIR", help="Where the self-test puts sample files. Needed only on a cluster."),
    ] = None,
) -> None:
    """Check the installation and the lake, and suggest fixes."""
    from lakelog.cli import doctor as doctor_module

    if files_dir and not self_test:
        raise InvalidRequest("--files-dir requires --self-test.")
    setup = doctor_module.run_checks(call.settings, spark=spark)
    checks = doctor_module.add_self_test(setup, call, files_dir) if self_test else setup
    results = doctor_module.print_checks(checks, as_json=call.json)
    if any(check.state == "fail" for check in results):
        raise typer.Exit(2)


@register_command(app, example="lakelog shell")
def shell(
    call: CommandContext,
    engine: Annotated[
        str | None,
        typer.Option(metavar="duckdb|spark", help="SQL engine. Default: DuckDB if the lake can be read without Java."),
    ] = None,
) -> None:
    """Run commands and SQL in an interactive session.

    Spark starts at most once per session. If stdin is not a terminal, it is run as a script.
    """
    from lakelog.cli import shell as shell_module
    from lakelog.cli.console import root as lake_root

    if engine not in (None, *shell_module.ENGINES):
        raise InvalidRequest(f"--engine {engine}: must be one of {', '.join(shell_module.ENGINES)}.")
    settings = call.settings()
    native = not lake_root.explain_spark_required(settings)
    options = ["--root", settings.lake_root(), *(["--config", call.config] if call.config else [])]
    options += [f"--{flag}" for flag in ("json", "yes", "debug") if getattr(call, flag)]
    commands = {
        name: [*getattr(command, "commands", ())] for name, command in typer.main.get_group(app).commands.items()
    }
    session = shell_module.Shell(
        main, options, commands, settings.open_native if native else None, engine or ("duckdb" if native else "spark")
    )
    code = shell_module.run_interactive(session) if sys.stdin.isatty() else session.run_script(open_stdin())
    if code:
        raise typer.Exit(code)


@register_command(app, example="lakelog demo --into ./demo")
def demo(
    call: CommandContext,
    into: Annotated[
        Path | None, typer.Option(help="A new or empty directory. Default: a temporary one, kept afterwards.")
    ] = None,
) -> None:
    """Run a guided tour: late changes, a bad file and a revert."""
    from lakelog.cli import demo as demo_module

    demo_module.run(main, folder=into)


# ---- entry point ----


@command_line_hints()
def main(argv: Sequence[str] | None = None, signals: Signals | None = None) -> int:
    """Run one command and return its exit code.

    The code is 0 on success, the error's own (see `lakelog.errors`), 1 for an unexpected error, or 130 after Ctrl-C.
    """
    _open_streams()
    arguments = list(sys.argv[1:] if argv is None else argv)
    if arguments[:1] == ["help"]:
        arguments = [*arguments[1:], "--help"]
    flags = arguments[: arguments.index("--")] if "--" in arguments else arguments
    signals = signals or Signals()
    caught: BaseException | None = None
    code = 0
    try:
        with _ignore_broken_pipe(), _show_warnings("--debug" in flags), signals.handle_signals(), translate_crashes():
            command = typer.main.get_command(app)
            code = int(command.main(args=arguments, prog_name="lakelog", standalone_mode=False, obj=signals) or 0)
    except (KeyboardInterrupt, Exception) as error:
        caught = error
    # `lakelog run` reports its own failure or interruption.
    if caught is None and (code or signals.received is None):
        return code
    if type(caught).__name__ == "NoArgsIsHelpError":
        output.print_message(str(caught))
        return 2
    failed = convert_failure(caught, signals.received)
    if "--debug" in flags and caught is not None:
        traceback.print_exception(caught)
    with _ignore_broken_pipe():
        output.print_failure(failed, as_json="--json" in flags)
    return failed.exit_code


@contextlib.contextmanager
def _show_warnings(debug: bool) -> Iterator[None]:
    """Print lakelog's warnings, and hide those of its libraries. With ``debug``, print the log too."""
    with warnings.catch_warnings(), print_warnings(output.print_message, debug=debug):
        warnings.simplefilter("ignore")
        # A background thread, such as the one that renews a lease, issues Python warnings.
        warnings.simplefilter("default", LakelogWarning)
        warnings.showwarning = lambda message, *details, **more: output.print_message(f"Warning: {message}")
        yield


def _open_streams() -> None:
    """Replace any standard stream that the caller closed (``>&-``) with the null device."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode))


@contextlib.contextmanager
def _ignore_broken_pipe() -> Iterator[None]:
    """End the block quietly on a closed pipe (``lakelog read orders | head -1``) and discard later output.

    Raises:
        LakelogError: Stdout cannot be written, for example because the disk is full.
    """
    streams = sys.stdout, sys.stderr
    try:
        try:
            yield
        except SystemExit as error:
            # On a closed pipe, Typer swaps in its own streams and exits.
            sys.stdout, sys.stderr = streams
            raise error.__context__ or error from None
        output.flush()
    except BrokenPipeError:
        sys.stdout = open(os.devnull, "w")


if __name__ == "__main__":
    sys.exit(main())
