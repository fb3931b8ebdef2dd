"""Refuse, or warn of, the settings and truncations that would remove records from a log whose history is kept.

The history is computed from the log. While a topic has a history table, the log must therefore keep every record: the
next publish would remove the periods of a missing one from that table too.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from lakelog.errors import InvalidConfig, Refused
from lakelog.ingest.files.name_dates import split_date
from lakelog.latest.change_times import find_time_bounds
from lakelog.log.loads import Appends
from lakelog.metadata.published_table import is_enabled, locate_history
from lakelog.metadata.tail import read_log_end
from lakelog.model.config import HISTORY_TABLE, TopicConfig, parse
from lakelog.model.derived import records_times
from lakelog.model.hints import cli_hint, command_hint
from lakelog.model.history_settings import KEEP, TIME
from lakelog.model.text import choose_hint, format_count
from lakelog.model.topic_log import TopicLog
from lakelog.model.warning import warn

HELD = "LOG_HELD"


def require_no_table(log: TopicLog) -> None:
    """Raise `Refused` before a truncation, if the topic has a history table."""
    if (table := locate_history(log)) is not None:
        raise Refused(
            f"{log.name}: the history table {table} is computed from the log, and would lose the periods of the removed"
            " records.",
            effect="Nothing was changed.",
            fix=_describe_detaching(log),
            name=HELD,
        )


def warn_of_truncation(log: TopicLog, records: int, *, dry_run: bool) -> None:
    """Warn if a truncation takes records from a history that is kept."""
    if records and log.config.flag(KEEP):
        outcome = "would lose" if dry_run else "has lost"
        warn(
            f"{KEEP} does not stop a truncation. The history {outcome} the earlier values and the deletes among"
            f" {format_count(records, 'record')}.",
            subject=log.name,
        )


def require_kept(log: TopicLog, after: TopicConfig, changes: Mapping[str, Any]) -> None:
    """Raise `InvalidConfig` if ``changes`` unset ``history.keep`` or turn it off, and leave a history table."""
    if KEEP not in changes or not is_enabled(after.text(HISTORY_TABLE)):
        return
    if changes[KEEP] is None or parse({KEEP: changes[KEEP]})[KEEP] == "false":
        raise InvalidConfig(
            f"{log.name}: {KEEP} must stay on while {HISTORY_TABLE}={after.text(HISTORY_TABLE)}, because the history"
            " table is computed from the log.",
            effect="Nothing was changed.",
            fix=_describe_detaching(log),
            setting=KEEP,
        )


def warn_of_settings(log: TopicLog, after: TopicConfig) -> None:
    """Warn if new settings let the cleaner remove the history, or publish a history that is incomplete or undated."""
    had_table = is_enabled(log.config.text(HISTORY_TABLE))
    if had_table and not after.flag(KEEP):
        keep = command_hint(f'configure({{"{KEEP}": True}})', "topic configure", log.name, f"{KEEP}=true")
        warn(
            "Without a history table, the cleaner may remove earlier values and deleted keys from the log for good. To"
            f" keep them, run {keep} before the next run.",
            subject=log.name,
        )
    gets_table = is_enabled(after.text(HISTORY_TABLE)) and not had_table
    if gets_table and not all(state.is_complete for state in read_log_end(log).states().values()):
        warn(
            "The log was compacted, truncated or erased, so the history table may lack earlier periods, and those that"
            " it has may start or end too late. The periods from now on will be complete.",
            subject=log.name,
        )
    _warn_of_undated_files(log, after)


def _warn_of_undated_files(log: TopicLog, after: TopicConfig) -> None:
    """Warn if new settings turn on a history that lacks the dates of the files which the topic has loaded so far."""
    if records_times(log.config) or not (after.flag(TIME) or is_enabled(after.text(HISTORY_TABLE))):
        return
    if (bounds := find_time_bounds(log)) and bounds.ordering:
        return
    files = {entry.name for entry in Appends(log).entries if entry.is_file and not entry.is_skipped}
    if dated := sum(bool(split_date(name).days) for name in files):
        repeat = choose_hint(
            "call init() again with history=True and replace=True",
            f"repeat the topic's {cli_hint('init')} with --history and --replace",
        )
        warn(
            f"The topic has loaded {format_count(dated, 'dated file')} without a history, so those periods do not start"
            f" at the files' dates. To rebuild the history from the source's files, {repeat}, and run the topic.",
            subject=log.name,
        )


def _describe_detaching(log: TopicLog) -> str:
    detach = command_hint(
        f'configure({{"{HISTORY_TABLE}": False}})', "topic configure", log.name, f"{HISTORY_TABLE}=false"
    )
    return (
        f"First detach the table with {detach}, and remove that setting from lakelog.toml if it is there. The table"
        " then keeps its rows, and gets no more."
    )
