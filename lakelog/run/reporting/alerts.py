"""Post to a webhook when a topic's run starts to fail, finds it paused or has an alert, and when it succeeds again.

The URL is a secret, so no message contains it. A webhook that fails only causes a warning, and what it has missed is
stored for the topic's next run to post.
"""

from __future__ import annotations

import html
import json
import logging
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from lakelog.errors import InvalidConfig
from lakelog.ingest.messages.credentials import resolve_references
from lakelog.metadata.pause import TOPIC_PAUSED
from lakelog.model.acceptance import get_kind
from lakelog.model.hazards import accept_hint
from lakelog.model.hints import cli_hint, shorten_message
from lakelog.model.results import WAITING, Run
from lakelog.model.text import drop_subject, join_lines
from lakelog.run.interrupt import Interrupted
from lakelog.run.leases import lease, runs_table
from lakelog.run.reporting.freshness import read_last_runs
from lakelog.storage.reader import open_table
from lakelog.storage.session_state import get_user_session

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

TIMEOUT_SECONDS = 10.0
# After a failed delivery, a continuous run waits this long before it sends what has changed by then.
RETRY_SECONDS = 60.0
MAX_LINES = 20
MAX_MESSAGE_LENGTH = 500
# These errors say nothing about the health of a topic.
IGNORED_ERRORS = (lease.RUN_IN_PROGRESS, Interrupted.name, runs_table.WAITED)


class Alerts:
    """Remembers which topics are known to be failing, so that each change is announced once."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        # The result of `_identify` by topic. The key None stands for a failure that belongs to no topic.
        self._failing: dict[str | None, str] | None = None
        self._retry_at = 0.0
        self._spark: SparkSession | None = None
        # A continuous run passes a topic's last report again in each cycle.
        self._last_runs: dict[str, str] = {}
        self._unsent: list[tuple[str, str]] = []
        # The alerts that an earlier process could not post, by topic. They wait for a run of that topic.
        self._inherited: dict[str, list[str]] = {}
        # The last run of each topic beside which the unsent alerts are stored.
        self._stored_runs: dict[str, str] = {}

    def recall(self, webhook: str | None, root: str, spark: SparkSession | None) -> None:
        """Find the topics whose last run failed, unless they are known. Call this before a run is recorded."""
        self._spark = spark and get_user_session(spark)
        if webhook is None or self._failing is not None:
            return
        self._failing = {}
        try:
            last_runs = read_last_runs(open_table(spark, runs_table.get_runs_table(root)), IGNORED_ERRORS)
        except Exception as error:
            logging.getLogger("lakelog").debug("cannot read the earlier runs of %s: %s", root, error)
            return
        self._failing = {
            name: _identify(last.report["error"]) for name, last in last_runs.items() if last.report["error"]
        }
        self._failing |= {name: TOPIC_PAUSED for name, last in last_runs.items() if last.report.get("pause")}
        for name, last in last_runs.items():
            if last.unsent is not None:
                self._inherited[name] = last.unsent["alerts"]
                self._failing.pop(name, None)
                if last.unsent["told"] is not None:
                    self._failing[name] = last.unsent["told"]

    def send(self, webhook: str | None, root: str, reports: Sequence[Run], error: Mapping[str, Any] | None) -> None:
        """Post one message with the topics that changed. ``error`` is that of the whole run. Never raises."""
        if webhook is None:
            return
        for report in reports:
            if _is_remembered(report):
                self._unsent += [(report.topic, text) for text in self._inherited.pop(report.topic, ())]
            if self._last_runs.get(report.topic) != report.run:
                self._last_runs[report.topic] = report.run
                self._unsent += [(report.topic, text) for text in report.alerts]
        failing = self._failing or {}
        # A topic that waits has neither failed nor recovered. The topic that it waits for is announced.
        reports = [report for report in reports if report.outcome != WAITING]
        errors: dict[str | None, Mapping[str, Any] | None] = {report.topic: report.error for report in reports}
        errors[None] = None if any(errors.values()) else error
        for report in reports:
            if report.pause is not None:
                errors[report.topic] = {"error": TOPIC_PAUSED, "message": report.pause.describe()}
        names = {topic: None if found is None else _identify(found) for topic, found in errors.items()}
        changed = [topic for topic, name in names.items() if name != failing.get(topic) and name not in IGNORED_ERRORS]
        if not changed and not self._unsent:
            return
        if not self._try_post(webhook, build_body(root, {topic: errors[topic] for topic in changed}, self._unsent)):
            missed = {*changed, *(topic for topic, _ in self._unsent)}
            self._store_unsent(root, [report for report in reports if report.topic in missed])
            return
        self._unsent = []
        known = {**failing, **{topic: names[topic] for topic in changed}}
        self._failing = {topic: name for topic, name in known.items() if name is not None}

    def _try_post(self, webhook: str, body: Mapping[str, Any]) -> bool:
        if time.monotonic() < self._retry_at:
            return False
        try:
            _post(webhook, body)
        except Exception as failure:
            self._retry_at = time.monotonic() + RETRY_SECONDS
            self._warn(f"the alert was not sent: {_describe_failure(failure)}")
            return False
        return True

    def _store_unsent(self, root: str, reports: Sequence[Run]) -> None:
        """Store each topic's alerts, and the state that the webhook was last ``told``, which its report contradicts."""
        unsent = []
        for report in reports:
            if _is_remembered(report) and self._stored_runs.get(report.topic) != report.run:
                self._stored_runs[report.topic] = report.run
                alerts = [text for topic, text in self._unsent if topic == report.topic]
                unsent.append((report, {"told": (self._failing or {}).get(report.topic), "alerts": alerts}))
        try:
            if unsent:
                runs_table.record_unsent(root, unsent, self._spark)
        except Exception as error:
            self._warn(f"the alert was not stored either, so no later run sends it: {error}")


def _is_remembered(report: Run) -> bool:
    """Return whether the next process finds this report as its topic's last."""
    is_ignored = report.outcome == WAITING or (report.error or {}).get("error") in IGNORED_ERRORS
    return report.recorded is True and not is_ignored


def _identify(error: Mapping[str, Any]) -> str:
    """Return what tells one failure from the next: its name, and for a stop also its hazards and file.

    The ids of the hazards would not do, because that of a stream changes with each message that arrives.
    """
    if "accept" not in error:
        return str(error["error"])
    kinds = sorted({get_kind(text) for text in error["accept"]})
    return " ".join([error["error"], *kinds, str(error.get("file", ""))])


def build_body(
    root: str, errors: Mapping[str | None, Mapping[str, Any] | None], alerts: Sequence[tuple[str, str]] = ()
) -> dict[str, Any]:
    """Build a message from each topic's new error, or None for a recovery, and alerts. Slack shows its ``text``."""
    events: list[dict[str, Any]] = []
    lines = []
    for topic, error in errors.items():
        subject = topic or "The run"
        if error is None:
            events.append({"topic": topic, "event": "recovered", "error": None, "message": None})
            lines.append(f"{subject} recovered.")
            continue
        message = shorten_message(join_lines(drop_subject(error["message"], topic)), MAX_MESSAGE_LENGTH)
        if error["error"] == TOPIC_PAUSED:
            events.append({"topic": topic, "event": "paused", "error": None, "message": message})
            lines.append(f"{subject} is {message}")
            continue
        event = {"topic": topic, "event": "failed", "error": error["error"], "message": message}
        line = f"{subject} failed with {error['error']}: {message}"
        if "accept" in error:
            event["accept"] = error["accept"]
            if (hint := accept_hint(subject, error["accept"])) not in message:
                line += f"… To accept only this load, run {hint}."
        events.append(event)
        lines.append(line)
    for topic, message in alerts:
        events.append({"topic": topic, "event": "attention", "error": None, "message": message})
        lines.append(f"{topic} needs attention: {message}")
    if len(lines) > MAX_LINES:
        lines[MAX_LINES:] = [f"And {len(lines) - MAX_LINES} more. See {cli_hint('status')}."]
    host = socket.gethostname()
    # Slack would turn <...> into links and mentions, and messages can quote the data.
    text = html.escape("\n".join([f"lakelog on {host}, lake {root}", *lines]), quote=False)
    return {"text": text, "lakelog": {"root": root, "host": host, "events": events}}


def _post(webhook: str, body: Mapping[str, Any]) -> None:
    import urllib.request

    url = resolve_references({"webhook": webhook}, "alerts")["webhook"].strip()
    if urlsplit(url).scheme not in ("http", "https"):
        raise InvalidConfig(f"alerts: {webhook} must hold a URL that starts with https:// or http://.")
    # The default opener would follow a redirect with a GET, and so lose the message without an error.
    opener = urllib.request.OpenerDirector()
    for handler in (urllib.request.ProxyHandler, urllib.request.HTTPHandler, urllib.request.HTTPSHandler):
        opener.add_handler(handler())
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    with opener.open(request, timeout=TIMEOUT_SECONDS) as response:
        if not 200 <= response.status < 300:
            raise InvalidConfig(
                f"the webhook answered with HTTP status {response.status}.", fix=f"Check the URL in {webhook}."
            )


def _describe_failure(failure: Exception) -> str:
    """Describe a failed delivery. Only lakelog's messages and the operating system's are known not to have the URL."""
    if isinstance(failure, InvalidConfig):
        return str(failure)
    cause = getattr(failure, "reason", failure)
    return f"the webhook could not be reached ({getattr(cause, 'strerror', None) or type(cause).__name__})."
