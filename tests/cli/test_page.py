"""The status page is self-contained and escapes all user text. Its series come from run reports and commits."""

from __future__ import annotations

import datetime
import html.parser
import re
from pathlib import Path
from typing import Any

import pytest

from lakelog import Lake
from lakelog.cli.html import charts, growth, page
from lakelog.cli.html.overview import ConsumerGroup, Overview, SnapshotLifetime, TopicView
from lakelog.errors import Damaged, InvalidRequest
from lakelog.model.results import CleaningStatus, Finding, PartitionStatus, TopicStatus, Verdict
from lakelog.quality import pages

UTC = datetime.UTC
NOON = datetime.datetime(2026, 5, 6, 12, tzinfo=UTC)
HOSTILE = "</title><script src=//evil>alert('1')</script><img src=x onerror=alert(2)>\"'&${x}"


def day(number: int) -> datetime.datetime:
    return NOON + datetime.timedelta(days=number)


def report(number: int, outcome: str = "done", **kwargs: Any) -> dict[str, Any]:
    """Build a run report as it is read from the runs table."""
    clean = {
        "step": "clean",
        "outcome": outcome,
        "seconds": 2.5,
        "report": {"partitions": [{"dirty_ratio": 0.25}, {"dirty_ratio": 0.5}]},
    }
    return {
        "started_at": day(number).isoformat(),
        "ended_at": (day(number) + datetime.timedelta(seconds=9)).isoformat(),
        "seconds": 9.0,
        "outcome": outcome,
        "exit_code": 0 if outcome == "done" else 4,
        "counts": {"files": 1, "appended": 10},
        "octets": {"log": 1000 * number},
        "before": {"ends": {"0": 10 * number, "1": 5}, "merged": {"0": 10 * number, "1": 5}},
        "after": {"ends": {"0": 10 * number + 10, "1": 5}, "merged": {"0": 10 * number, "1": 5}},
        "steps": [clean],
        "error": None,
        **kwargs,
    }


def shown(**changes: Any) -> Overview:
    """Build an overview with a damaged topic and a complete one that has markup in every user-supplied string."""
    status = TopicStatus(
        "orders",
        HOSTILE,
        20,
        12,
        10,
        2,
        3,
        90_000,
        7,
        4,
        0,
        [PartitionStatus(0, 0, 20, 17, 0, 4096)],
        {},
        HOSTILE,
        {"outcome": HOSTILE},
        3,
        CleaningStatus(123_456, 0.4, 60_000, 2, 3_600_000, 2_000_000, 1_000),
    )
    error = {"error": HOSTILE, "message": HOSTILE}
    runs = [report(3, HOSTILE, error=error, exit_code=HOSTILE), report(2), report(1)]
    runs[1]["steps"][0]["step"] = HOSTILE
    orders = TopicView(
        "orders",
        status,
        None,
        runs,
        [
            SnapshotLifetime(HOSTILE, "0@1", 1, day(0), None, True, "version", False, HOSTILE),
            SnapshotLifetime("0@20", "0@20", 2, day(1), day(12), False, "version", True, ""),
        ],
        [
            {
                "ms": 1_770_000_000_000,
                "door": HOSTILE,
                "outcome": HOSTILE,
                "version": None,
                "run": HOSTILE,
                "passed": 1,
                "critical": 0,
                "warnings": 2,
            }
        ],
        [ConsumerGroup(HOSTILE, 5, day(1), False)],
        {"bronze": [(day(1), 10.0), (day(2), 2e6)], "silver": []},
        [HOSTILE],
    )
    return Overview(
        f"/data/{HOSTILE}", day(4), [orders, TopicView("broken", error=Damaged(HOSTILE)), *changes.get("more", [])]
    )


class Looked(html.parser.HTMLParser):
    """Collects a page's elements and text, and checks that tags are balanced."""

    def __init__(self) -> None:
        super().__init__()
        self.open: list[str] = []
        self.found: list[tuple[str, dict[str, str | None]]] = []
        self.words: list[str] = []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.found.append((tag, dict(attrs)))
        if tag not in ("meta", "br", "wbr"):
            self.open.append(tag)

    def handle_startendtag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.found.append((tag, dict(attrs)))

    def handle_endtag(self, tag: str) -> None:
        assert self.open.pop() == tag

    def handle_data(self, data: str) -> None:
        self.words.append(data)


def looked_at(text: str) -> Looked:
    """Parse a page and check that it has no scripts, external resources, unclosed tags or duplicate ids."""
    looked = Looked()
    looked.feed(text)
    assert looked.open == []
    tags = {tag for tag, _ in looked.found}
    assert not tags & {"script", "img", "link", "iframe", "object", "foreignobject", "image"}
    for tag, attributes in looked.found:
        for name, value in attributes.items():
            assert not name.startswith("on"), (tag, name)
            if name in ("href", "xlink:href", "src"):
                assert (value or "").startswith("#"), (tag, value)
    assert {"http-equiv": "Content-Security-Policy", "content": "default-src 'none'; style-src 'unsafe-inline'"} in [
        attributes for _, attributes in looked.found
    ]
    ids = [attributes["id"] for _, attributes in looked.found if "id" in attributes]
    assert len(ids) == len(set(ids))
    return looked


def test_status_page_is_self_contained_and_escaped() -> None:
    text = page.render(shown())
    looked = looked_at(text)
    page_text = " ".join(looked.words)
    assert page_text.count("<script src=//evil>") > 10
    for words in (
        "overdue for 60 s",
        "2 tombstones due",
        "2 MB → 1 kB",
        "never",
        "by retention",
        "no (expired)",
        "DAMAGED",
        "90 s",
    ):
        assert words in page_text, words
    for table in re.findall(r"<table>.*?</table>", text, re.DOTALL):
        assert {row.count("<td") + row.count("<th ") for row in table.split("<tr>")[1:]} == {table.count("<th ")}, table
    drawings = [attributes for tag, attributes in looked.found if tag == "svg"]
    assert len(drawings) == 7 and all(
        drawing["role"] == "img" and (drawing["aria-label"] or "").startswith("orders") for drawing in drawings
    )
    assert page.render(shown()) == text, "the same lake gives the same page"
    assert len(text) < 250_000


def test_verdict_page_is_self_contained_and_escaped() -> None:
    """Markup in rule names, keys and reasons is escaped."""
    findings = [
        Finding(HOSTILE, HOSTILE, HOSTILE, HOSTILE, HOSTILE, HOSTILE, 9, 5, [HOSTILE, "k"]),
        Finding("fine", "expect_rows_to_satisfy", "critical", "passed", "it holds", "", 9, 0),
    ]
    verdicts = [
        Verdict(
            f"{HOSTILE}{index}",
            HOSTILE,
            HOSTILE,
            HOSTILE,
            findings,
            HOSTILE,
            day(index),
            3,
            9,
            reason=HOSTILE,
            accepts=HOSTILE,
        )
        for index in range(2)
    ]
    text = pages.render_page(HOSTILE, verdicts)
    looked = looked_at(text)
    page_text = " ".join(looked.words)
    # Each run shows it 13 times: twice in its summary row, four times in its heading and seven times in its rule.
    # The title adds two.
    assert page_text.count("<script src=//evil>") == 2 * 13 + 2
    assert [
        value for tag, attributes in looked.found for name, value in attributes.items() if tag == "a" and name == "href"
    ] == [f"#{verdict.run}" for verdict in verdicts]
    for table in re.findall(r"<table>.*?</table>", text, re.DOTALL):
        assert {row.count("<td") + row.count("<th>") for row in table.split("<tr>")[1:]} == {table.count("<th>")}, table
    assert "There are no verdicts yet." in looked_at(pages.render_page("orders", [])).words


def test_empty_lake_and_topic(tmp_path: Path) -> None:
    assert "There are no topics" in page.render(Overview("main.sales", NOON, []))
    page.write(str(tmp_path / "s.html"), Overview("main.sales", NOON, [TopicView("new")]))
    assert "No runs yet" in (tmp_path / "s.html").read_text()
    with pytest.raises(InvalidRequest, match="cannot be written"):
        page.write(str(tmp_path / "nowhere" / "s.html"), Overview("main.sales", NOON, []))


def test_run_series() -> None:
    runs = [report(1), report(2), {**report(3), "after": {}, "octets": {}, "steps": []}]
    nine = datetime.timedelta(seconds=9)
    assert growth.build_lag_series(runs) == [
        (day(1), 0),
        (day(1) + nine, 10),
        (day(2), 0),
        (day(2) + nine, 10),
        (day(3), 0),
    ]
    assert growth.build_log_end_series(runs) == [(day(1) + nine, 25.0), (day(2) + nine, 35.0)]
    assert growth.build_log_size_series(runs) == [(day(1) + nine, 1000.0), (day(2) + nine, 2000.0)]
    assert growth.build_dirty_ratio_series(runs) == [(day(1), 0.5), (day(2), 0.5)]


def test_sizes_are_computed_backwards() -> None:
    def commit(version: int, operation: str, **metrics: int) -> dict[str, Any]:
        return {
            "timestamp": datetime.datetime.fromtimestamp(version, datetime.UTC),
            "operation": operation,
            "operationMetrics": {name: str(number) for name, number in metrics.items()},
        }

    commits = [
        commit(6, "OPTIMIZE", numAddedBytes=50, numRemovedBytes=90),
        commit(5, "SET TBLPROPERTIES"),
        commit(4, "RESTORE", restoredFilesSize=40, removedFilesSize=10, tableSizeAfterRestore=100),
        commit(3, "MERGE", numTargetBytesAdded=30, numTargetBytesRemoved=20, numTargetRowsInserted=4),
        commit(2, "WRITE", numOutputBytes=60),
        commit(1, "MYSTERY"),
        commit(0, "CREATE TABLE"),
    ]
    points = [(int(at.timestamp()), octets) for at, octets in growth.build_size_series(commits, 60)]
    assert points == [(1, 0), (2, 60), (3, 70), (4, 100), (5, 100), (6, 60)]
    with_vectors = commit(7, "WRITE", numOutputBytes=66, numRemovedBytes=0, numCopiedRows=10, numOutputRows=11)
    assert [size for _, size in growth.build_size_series([with_vectors, commits[0]], 66)] == [60, 66]


@pytest.mark.parametrize(
    ("number", "told"),
    [
        (0, "0 bytes"),
        (999, "999 bytes"),
        (1000, "1 kB"),
        (12_345, "12.3 kB"),
        (999_949, "1 MB"),
        (2_500_000, "2.5 MB"),
        (3e15, "3 PB"),
    ],
)
def test_size_ticks(number: float, told: str) -> None:
    assert charts.format_bytes(number) == told


@pytest.mark.parametrize(("last_expiry", "axis_end"), [(4000, 12), (7, 7)])
def test_timeline_axis_is_clamped(last_expiry: int, axis_end: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """With three days of history, the axis extends at most nine days into the future, plus a margin."""
    from matplotlib.dates import date2num

    figures = []
    monkeypatch.setattr(charts, "_save_svg", lambda figure, *_: figures.append(figure))
    rows = [("a", day(0), None, True), ("b", day(1), day(last_expiry), True), ("c", day(2), day(5), False)]
    charts.draw_lifetimes(rows, day(3), alt_text="x")
    (axes,) = figures[0].axes
    assert axes.get_xlim()[1] - date2num(day(0)) == pytest.approx(axis_end + 0.24)
    assert [text.get_text() for text in axes.texts] == ["now"]


def test_time_axis_of_a_single_point_spans_minutes() -> None:
    svg = charts.draw_lines({"lag": [(NOON, 3.0)]}, alt_text="lag", formatter=charts.format_integer)
    labels = re.findall(r">([^<>]+)</text>", svg)
    assert NOON.strftime("%H:%M") in labels
    assert [label for label in labels if re.fullmatch(r"\d{4}", label)] == []


@pytest.mark.long
def test_page_shows_loads_restores_reverts_and_quarantine(lake, cli, tmp_path) -> None:
    topic = lake.create_topic("prices", key="STRING", value="INT")
    for name, price in (("good", 1), ("<bad>", 2)):
        (tmp_path / f"{name}.ndjson").write_text(f'{{"key": "fig", "value": {price}}}\n')
        topic.append(str(tmp_path / f"{name}.ndjson"))
    topic.merge()
    version = topic.revert("<bad>.ndjson").version
    topic.append([{"key": "kiwi", "value": 1}])
    topic.merge()
    Lake(lake.root, clock=lake.clock).topic("prices").append([{"key": "fig", "value": 3}])
    topic.restore(version)
    assert cli(f"status --root {lake.root} --html {tmp_path}/page.html").code == 0
    text = " ".join(" ".join(looked_at((tmp_path / "page.html").read_text(encoding="utf-8")).words).split())
    assert "Not shown" not in text and "good.ndjson" in text
    assert re.search(r"reverted \S*<bad>\.ndjson", text)
    assert re.search(r"restore to \S+, as version \d+", text) and re.search(r"revert load \w{8}, 1 record", text)
    assert len(re.findall(r"restore to ", text)) == 1
    assert "RESTORED 2 " in text and "REVERTED 1 " in text
