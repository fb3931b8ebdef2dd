"""Draw the status page's charts as self-contained inline SVG. This is the only module that imports Matplotlib."""

from __future__ import annotations

import contextlib
import datetime
import html
import io
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from lakelog.cli.html.growth import Series
from lakelog.errors import NotReady
from lakelog.model.json_values import EPOCH
from lakelog.model.text import format_size

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

# The colour-blind-safe palette of Okabe and Ito.
COLOURS = ("#0072B2", "#E69F00", "#009E73", "#CC79A7", "#56B4E9", "#D55E00")
# One for each step of a run, without the colour of a failure.
STEP_COLOURS = (*COLOURS[:5], "#332288", "#999933")
INK = "#33404f"
FAINT = "#dde2e9"
FAILED = "#D55E00"
GREY = "#9aa5b3"
STYLE = {
    "svg.fonttype": "none",
    "font.family": "sans-serif",
    "font.sans-serif": ["DejaVu Sans"],
    "font.size": 8,
    "axes.edgecolor": "#9aa5b3",
    "axes.labelcolor": INK,
    "text.color": INK,
    "xtick.color": INK,
    "ytick.color": INK,
    "axes.linewidth": 0.8,
    "text.parse_math": False,
    "axes.unicode_minus": False,
    "timezone": "UTC",
}
WIDTH = 5.6
FULL_WIDTH = 11.4
HEIGHT = 2.1
ROW_HEIGHT = 0.25
MIN_MARGIN_DAYS = 1 / (24 * 60)
# The label for the time that a run spends outside its steps.
OVERHEAD = "overhead"


def require_matplotlib() -> None:
    """Raise `NotReady` if Matplotlib is not installed."""
    try:
        import matplotlib.figure  # noqa: F401
    except ImportError as error:
        raise NotReady(
            "The status page needs matplotlib. Run `pip install '.[page]'` in a lakelog checkout."
        ) from error


def format_bytes(number: float) -> str:
    """Format an axis tick as a size: ``1.2 MB``."""
    return format_size(round(number))


def format_integer(number: float) -> str:
    """Format an axis tick as an integer: ``12,345``."""
    return f"{number:,.0f}"


def format_percent(number: float) -> str:
    """Format a fraction as a percentage: ``40%``."""
    return f"{number:.0%}"


def draw_lines(
    series: Mapping[str, Series], *, alt_text: str, formatter: Callable[[float], str], y_max: float | None = None
) -> str:
    """Draw time series as step lines.

    Args:
        alt_text: The description for screen readers.
        formatter: Formats the ticks of the y axis.
        y_max: The top of the y axis. By default it fits the values.
    """
    with _create_figure(alt_text) as (figure, axes):
        for colour, (name, points) in zip(COLOURS, series.items(), strict=False):
            times = [_to_days(at) for at, _ in points]
            values = [value for _, value in points]
            axes.step(times, values, where="post", color=colour, linewidth=1.4, label=name, clip_on=False)
            size = 2.4 if len(points) < 60 else 0
            axes.plot(times, values, linestyle="none", marker="o", markersize=size, color=colour, clip_on=False)
        highest = max((value for points in series.values() for _, value in points), default=0)
        axes.set_ylim(0, y_max or 1.12 * highest or 1)
        _format_y_axis(axes, formatter, whole_numbers=formatter is format_integer)
        # Without limits, Matplotlib spreads a single point over four years.
        days = [_to_days(at) for points in series.values() for at, _ in points]
        margin = max(0.03 * (max(days) - min(days)), MIN_MARGIN_DAYS)
        axes.set_xlim(min(days) - margin, max(days) + margin)
        _format_time_axis(axes)
        if len(series) > 1:
            _add_legend(axes, len(series))
        return _save_svg(figure, alt_text)


def draw_bars(runs: Sequence[tuple[datetime.datetime, Mapping[str, float], bool]], *, alt_text: str) -> str:
    """Draw a stacked bar of step durations for each run, with a cross above the unsuccessful runs.

    Args:
        runs: The start time, the seconds by step and whether the run succeeded, oldest first.
    """
    steps = list(dict.fromkeys(step for _, seconds, _ in runs for step in seconds))
    with _create_figure(alt_text) as (figure, axes):
        bottoms = [0.0] * len(runs)
        for position, step in enumerate(steps):
            colour = GREY if step == OVERHEAD else STEP_COLOURS[position % len(STEP_COLOURS)]
            heights = [seconds.get(step, 0.0) for _, seconds, _ in runs]
            axes.bar(range(len(runs)), heights, bottom=bottoms, width=0.75, color=colour, label=_shorten_label(step))
            bottoms = [low + height for low, height in zip(bottoms, heights, strict=True)]
        top = max(bottoms, default=0) or 1
        failed = [index for index, (_, _, succeeded) in enumerate(runs) if not succeeded]
        if failed:
            marker_heights = [bottoms[index] + 0.06 * top for index in failed]
            axes.plot(
                failed,
                marker_heights,
                linestyle="none",
                marker="x",
                markersize=5,
                markeredgewidth=1.6,
                color=FAILED,
                label="unsuccessful",
            )
        axes.set_ylim(0, 1.18 * top)
        axes.set_xlim(-0.7, max(len(runs), 8) - 0.3)
        ticks = (
            sorted({round(index * (len(runs) - 1) / 4) for index in range(5)}) if len(runs) > 5 else range(len(runs))
        )
        one_day = len({at.date() for at, _, _ in runs}) == 1
        tick_format = "%H:%M" if one_day else "%m-%d\n%H:%M"
        axes.set_xticks(list(ticks), [runs[index][0].strftime(tick_format) for index in ticks])
        _format_y_axis(axes, lambda seconds: f"{seconds:g} s")
        _add_legend(axes, len(steps) + bool(failed))
        return _save_svg(figure, alt_text)


def draw_lifetimes(
    rows: Sequence[tuple[str, datetime.datetime, datetime.datetime | None, bool]],
    now: datetime.datetime,
    *,
    alt_text: str,
) -> str:
    """Draw snapshot lifetimes on a timeline: solid if guaranteed, hatched if retention may end them earlier.

    Args:
        rows: The name, the start, the end (None for never) and whether the lifetime is guaranteed.
        now: The time to mark with a vertical line.
    """
    last = max([now, *(end for _, _, end, _ in rows if end is not None)])
    first = min([now, *(begin for _, begin, _, _ in rows)])
    # A snapshot may be kept for years. Limit the axis so that the shorter lifetimes stay visible.
    span = max(now - first, datetime.timedelta(minutes=10))
    edge = min(last, now + 3 * span) + span * 0.08
    with _create_figure(alt_text, width=FULL_WIDTH, height=0.6 + ROW_HEIGHT * max(len(rows), 2)) as (figure, axes):
        for index, (_, begin, end, kept) in enumerate(rows):
            continues = end is None or end > edge
            stop = edge if end is None or end > edge else end
            style: dict[str, Any] = (
                {"color": COLOURS[0]} if kept else {"facecolor": "#cfe3f1", "edgecolor": COLOURS[0], "hatch": "////"}
            )
            axes.barh(
                index, _to_days(stop) - _to_days(begin), left=_to_days(begin), height=0.55, linewidth=0.6, **style
            )
            if continues:
                axes.plot([_to_days(edge)], [index], marker=">", markersize=5, color=COLOURS[0], clip_on=False)
        axes.axvline(_to_days(now), color=FAILED, linewidth=1.2)
        axes.annotate("now", (_to_days(now), -0.75), color=FAILED, ha="center", va="bottom", annotation_clip=False)
        axes.set_ylim(len(rows) - 0.4, -0.7)
        axes.set_yticks(range(len(rows)), [_shorten_label(name) for name, _, _, _ in rows])
        axes.set_xlim(_to_days(first - span * 0.03), _to_days(edge))
        axes.tick_params(axis="y", length=0)
        axes.grid(axis="x", color=FAINT, linewidth=0.7)
        axes.spines["left"].set_visible(False)
        _format_time_axis(axes)
        return _save_svg(figure, alt_text)


@contextlib.contextmanager
def _create_figure(alt_text: str, *, width: float = WIDTH, height: float = HEIGHT) -> Iterator[tuple[Figure, Axes]]:
    import matplotlib
    from matplotlib.figure import Figure

    # Salt the element ids with the description, so that they are reproducible and unique within the page.
    with matplotlib.rc_context({**STYLE, "svg.hashsalt": alt_text}):
        figure = Figure(figsize=(width, height), layout="constrained")
        axes = figure.add_subplot()
        axes.set_axisbelow(True)
        for side in ("top", "right"):
            axes.spines[side].set_visible(False)
        yield figure, axes


def _shorten_label(label: str) -> str:
    return label if len(label) < 28 else f"{label[:26]}…"


def _to_days(at: datetime.datetime) -> float:
    """Convert a time to Matplotlib's unit, days since the epoch."""
    return (at - EPOCH) / datetime.timedelta(days=1)


def _format_y_axis(axes: Axes, formatter: Callable[[float], str], *, whole_numbers: bool = False) -> None:
    from matplotlib.ticker import FuncFormatter, MaxNLocator

    axes.yaxis.set_major_locator(MaxNLocator(nbins=4, integer=whole_numbers))
    axes.yaxis.set_major_formatter(FuncFormatter(lambda value, _: formatter(value)))
    axes.grid(axis="y", color=FAINT, linewidth=0.7)


def _format_time_axis(axes: Axes) -> None:
    from matplotlib.dates import AutoDateLocator, ConciseDateFormatter

    locator = AutoDateLocator(minticks=3, maxticks=6)
    axes.xaxis.set_major_locator(locator)
    axes.xaxis.set_major_formatter(ConciseDateFormatter(locator))


def _add_legend(axes: Axes, entries: int) -> None:
    axes.legend(
        loc="lower left",
        bbox_to_anchor=(0, 1.0),
        ncols=min(entries, 4),
        frameon=False,
        borderaxespad=0,
        handlelength=1.2,
        columnspacing=1.2,
    )


def _save_svg(figure: Figure, alt_text: str) -> str:
    """Return a figure as an inline SVG element with an ARIA label, and without a prolog or unreferenced ids."""
    out = io.StringIO()
    figure.savefig(out, format="svg", transparent=True, metadata=dict.fromkeys(("Creator", "Date", "Format", "Type")))
    text = out.getvalue()
    text = text[text.index("<svg") :]
    text = re.sub(r"<style.*?</style>|<metadata>.*?</metadata>|<!--.*?-->", "", text, flags=re.DOTALL)
    referenced = set(re.findall(r'(?:href="|url\()#([^")]+)', text))
    text = re.sub(r' id="([^"]*)"', lambda match: match[0] if match[1] in referenced else "", text)
    label = html.escape(alt_text, quote=True)
    text = re.sub(r'(<svg[^>]*?) width="[^"]*" height="[^"]*"|(<svg[^>]*?) height="[^"]*"', r"\1\2", text, count=1)
    text = re.sub(r"<svg", f'<svg role="img" aria-label="{label}"', text, count=1)
    return re.sub(r"\n\s*", "\n", text)
