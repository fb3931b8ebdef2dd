"""Load suites from the ``quality.suites`` directory and from lakelog's built-in defaults."""

from __future__ import annotations

import os
from importlib import resources
from pathlib import Path

from lakelog.errors import InvalidConfig
from lakelog.ingest.columns import list_known_names
from lakelog.model.names import resolve_folder
from lakelog.model.topic_log import TopicLog
from lakelog.quality import deletes
from lakelog.quality.suites import DEFAULT, STAGES, Suite, parse_suite
from lakelog.storage.input_access import read_text_files


def read_builtin_suite(stage: str) -> tuple[str, str]:
    """Return the path and text of the built-in suite for a validation stage.

    The suites are next to this module in a wheel or spark-submit zip, and under ``expectations/`` in a checkout.
    """
    package = resources.files(__package__ or "")
    for folder in (package.joinpath(DEFAULT), Path(str(package)).parent.parent / "expectations" / DEFAULT):
        path = folder.joinpath(f"{stage}.json")
        if path.is_file():
            return str(path), path.read_text(encoding="utf-8")
    raise InvalidConfig(f"The built-in suite {stage}.json is missing. Reinstall lakelog.")


def load_gate_suite(log: TopicLog, stage: str) -> Suite | None:
    """Load a topic's suite for the append or merge stage. Return None if the topic has none.

    Raises:
        InvalidConfig: The directory is unreadable or a file is invalid. This never silently disables a gate.

    Cost: reads the files on every call. Starts no Spark job.
    """
    # Only a gate can quarantine the records that this setting rejects.
    return _load_suite(log, stage, always=stage == "append" and log.config.text("adopt.late.keys") == "reject")


def load_append_suite(log: TopicLog) -> Suite | None:
    """Load the append suite. A topic that quarantines invalid records gets the default suite if it has none."""
    if log.config.text("quality.on.failure") == "quarantine":
        return _load_suite(log, "append", always=True)
    return load_gate_suite(log, "append")


def load_audit_suite(log: TopicLog) -> Suite:
    """Load the table suite: the default (or built-in) suite, plus the topic's own if it has one."""
    loaded = _load_suite(log, "table", always=True)
    assert loaded is not None
    return loaded


def _load_suite(log: TopicLog, stage: str, *, always: bool) -> Suite | None:
    folder = log.config.text("quality.suites").strip().rstrip("/")
    topic_file = f"{log.live_name}/{stage}.json"
    default_file = f"{DEFAULT}/{stage}.json"
    texts = read_text_files(folder, [default_file, topic_file]) if folder else {}
    if texts is None:
        message = (
            f"quality.suites={folder}: there is no such folder. Set it to the folder with the suites of {log.name}."
        )
        raise InvalidConfig(message, setting="quality.suites")
    if topic_file not in texts:
        _check_relative_folder(log, folder)
    if topic_file not in texts and not always:
        return None
    files = [(f"{folder}/{default_file}", texts[default_file]) if default_file in texts else read_builtin_suite(stage)]
    # For a topic named "default", both paths are the same file.
    if topic_file in texts and topic_file != default_file:
        files.append((f"{folder}/{topic_file}", texts[topic_file]))
    suite = parse_suite(log.name, stage, files, list_known_names(log.types, flat=True))
    return deletes.exempt_deletes(suite, log.types) if deletes.are_exempt(log) else suite


def _check_relative_folder(log: TopicLog, folder: str) -> None:
    """Reject a relative ``quality.suites`` path that has no suites for the topic under the working directory.

    Older versions stored relative paths, so the suites are probably elsewhere. A lake-wide default is exempt,
    because it does not imply that every topic has suites.
    """
    setting = next(entry for entry in log.config.effective() if entry.name == "quality.suites")
    resolved = resolve_folder(folder)
    if not folder or setting.origin != "topic" or os.path.isabs(folder) or resolved == folder:
        return
    if not read_text_files(folder, [f"{log.live_name}/{stage}.json" for stage in STAGES]):
        raise InvalidConfig(
            f"quality.suites={folder} is relative, and {resolved} contains no suites for {log.name}."
            " Set it again from the correct working directory, which stores it as an absolute path.",
            setting="quality.suites",
        )
