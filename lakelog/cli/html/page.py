"""Render the status page: one self-contained HTML file, without scripts or network requests."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import jinja2

from lakelog.cli.console import erasure, output, status
from lakelog.cli.html import charts, growth
from lakelog.cli.html.overview import Overview, TopicView
from lakelog.errors import InvalidRequest
from lakelog.model.records import as_datetime
from lakelog.model.text import format_count, format_size
from lakelog.run.reporting import report_files

# The limits for the rows of a table and for the bars of the runs chart.
MAX_ROWS = 20
MAX_BARS = 40
# The style of a state's badge. All other states are shown as failures.
STATE_STYLES = {
    "ok": "done",
    "loading": "accepted",
    "paused": "due",
    "waiting": "due",
    "load due": "due",
    "publish due": "due",
    "run interrupted": "due",
}


@dataclass(frozen=True)
class Chart:
    """An inline SVG chart with its title and caption."""

    title: str
    caption: str
    svg: str


def write(path: str, overview: Overview) -> None:
    """Write the page to a local file atomically. Raises `InvalidRequest` if the file cannot be written."""
    try:
        report_files.write(path, render(overview))
    except OSError as error:
        raise InvalidRequest(f"{path} cannot be written: {error.strerror or error}.") from error


def render(overview: Overview) -> str:
    """Render a summary of all topics, followed by the charts and tables of each."""
    template = _create_environment().get_template("status.html")
    title = Path(overview.root).name if "/" in overview.root else overview.root
    return template.render(title=title, root=overview.root, now=overview.at, topics=overview.topics)


def _create_environment() -> jinja2.Environment:
    environment = jinja2.Environment(
        loader=jinja2.PackageLoader(__name__.rpartition(".")[0]),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    environment.globals.update(
        max_rows=MAX_ROWS,
        draw_charts=_draw_charts,
        draw_snapshots=_draw_snapshots,
        describe_state=status.describe_state,
        describe_retained=erasure.describe_retained,
        describe_freshness=status.describe_freshness,
        state_styles=STATE_STYLES,
    )
    environment.filters.update(
        integer="{:,}".format,
        percent=charts.format_percent,
        size=format_size,
        storage_summary=status.describe_storage,
        seconds=lambda seconds: f"{float(seconds):.1f} s",
        duration=output.format_duration,
        age=lambda then, now: output.format_duration((now - then) // datetime.timedelta(milliseconds=1)),
        time="{:%Y-%m-%d %H:%M:%S}".format,
        from_epoch_ms=as_datetime,
        start_time=growth.get_start_time,
        end_time=growth.get_end_time,
        cleaning_summary=status.describe_cleaning,
        published_summary=status.describe_published,
        last_success=status.format_last_success,
        unpublished=status.format_unpublished,
        backlog=status.format_backlog,
    )
    return environment


def _draw_charts(topic: TopicView) -> list[Chart]:
    runs = topic.runs[::-1]
    drawn = []

    def draw(
        title: str,
        caption: str,
        series: Mapping[str, growth.Series],
        formatter: Callable[[float], str] = charts.format_integer,
        y_max: float | None = None,
    ) -> None:
        # A chart that stays at zero says nothing.
        if any(value for points in series.values() for _, value in points):
            alt_text = f"{topic.name}, {title}: {caption}"
            svg = charts.draw_lines(series, alt_text=alt_text, formatter=formatter, y_max=y_max)
            drawn.append(Chart(title, caption, svg))

    draw("Merge lag", "unmerged offsets before and after each run", {"lag": growth.build_lag_series(runs)})
    draw("Log end", "sum of the log end offsets after each run", {"log end": growth.build_log_end_series(runs)})
    tables = {table: points for table, points in topic.growth.items() if points}
    draw("Table size", "data files after each commit", tables, charts.format_bytes)
    sizes = {"log": growth.build_log_size_series(runs)}
    draw("Log size", "keys, values and headers after each run", sizes, charts.format_bytes)
    ratios = {"dirty": growth.build_dirty_ratio_series(runs)}
    draw("Dirty ratio", "of the dirtiest partition before cleaning", ratios, charts.format_percent, y_max=1.0)
    recent = [
        (growth.get_start_time(run), _get_step_seconds(run), run["outcome"] in ("done", "waiting"))
        for run in runs[-MAX_BARS:]
    ]
    if recent:
        caption = f"seconds per step, last {format_count(len(recent), 'run')}"
        drawn.append(Chart("Runs", caption, charts.draw_bars(recent, alt_text=f"{topic.name}, runs: {caption}")))
    return drawn


def _get_step_seconds(run: Mapping[str, Any]) -> dict[str, float]:
    steps = {str(step["step"]): float(step["seconds"]) for step in run["steps"]}
    return {**steps, charts.OVERHEAD: max(float(run["seconds"]) - sum(steps.values()), 0.0)}


def _draw_snapshots(topic: TopicView, now: datetime.datetime) -> Chart:
    newest = topic.snapshots[-MAX_ROWS:]
    rows = [(snapshot.name, snapshot.created, snapshot.until, snapshot.kept) for snapshot in newest]
    svg = charts.draw_lifetimes(rows, now, alt_text=f"{topic.name}: timeline of snapshot lifetimes")
    return Chart("", "solid: kept by name; hatched: kept by retention; arrow: continues beyond the chart", svg)
