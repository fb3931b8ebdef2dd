"""Each file of a directory source is appended exactly once, across expiry, compaction, crashes and restores."""

from __future__ import annotations

import os
import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from pyspark.sql.types import StringType

from lakelog import InvalidRecords, Lake, NotFound, Refused
from lakelog.api.binding.access import get_context
from lakelog.model.records import Types
from lakelog.sources.append import append_from
from lakelog.sources.configured import DirectorySource, parse_sources
from lakelog.sources.files import batches, loading
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.listing import list_files
from lakelog.sources.files.planning.loads import plan_loads
from tests.conftest import Clock
from tests.quality.folders import rows
from tests.quality.folders import write as write_suite
from tests.sources.inputs import DAY, keys, names, write


@pytest.fixture
def inbox(tmp_path: Path) -> Path:
    (tmp_path / "in").mkdir()
    return tmp_path / "in"


@pytest.mark.long
def test_moved_directory_does_not_load_again(lake: Lake, inbox: Path, tmp_path: Path) -> None:
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    write(inbox, "a.ndjson", "a1")
    append_from(get_context(topic), [DirectorySource(str(inbox))])
    moved = inbox.rename(tmp_path / "moved")
    write(moved, "b.ndjson", "b1")
    write(tmp_path / "other", "a.ndjson", "a2")

    def list_new(*entries: Any) -> list[str]:
        source = parse_sources(list(entries), where="sources", folder=tmp_path)[0]
        return [file.name for file in loading.find_new_files(get_context(topic), source).new]

    with pytest.raises(Refused, match=f'add name = "{inbox}"') as raised:
        list_new("./moved")
    assert raised.value.name == "SOURCE_REPLACED"
    assert list_new({"directory": "./moved", "name": str(inbox)}) == ["b.ndjson"]
    assert list_new({"directory": "./moved", "name": "again"}) == ["a.ndjson", "b.ndjson"]
    # Neither a second source with an equal file, nor other content, nor a directory given with --from is a move.
    assert list_new("./moved", "./in") == ["a.ndjson", "b.ndjson"]
    assert list_new("./other") == ["a.ndjson"]
    assert len(loading.find_new_files(get_context(topic), DirectorySource(str(moved))).new) == 2


def test_each_file_is_appended_once(lake: Lake, clock: Clock, inbox: Path) -> None:
    topic = lake.create_topic(
        "orders", key="STRING", value="STRING", settings={"producer.id.expiration.ms": 1000, "segment.ms": DAY}
    )
    source = DirectorySource(str(inbox))
    write(inbox, "b.ndjson", "b1", "b2")
    write(inbox, "a.ndjson", "a1")
    write(inbox, "c.ndjson.tmp", "no")
    write(inbox, "_d.ndjson", "no")
    write(inbox, ".e.ndjson", "no")
    write(inbox, "f.ndjson.part", "no")
    write(inbox, "h.ndjson._COPYING_", "no")
    write(inbox, "empty.ndjson")
    write(inbox, "below/g.ndjson", "no")
    first = append_from(get_context(topic), [source])[0]

    assert (first.files, first.records, first.known, first.offsets) == (2, 3, 0, {0: (0, 3)})
    assert names(first) == [["a.ndjson", "b.ndjson"]]
    assert first.passed_over == [
        ".e.ndjson",
        "_d.ndjson",
        "c.ndjson.tmp",
        "empty.ndjson",
        "f.ndjson.part",
        "h.ndjson._COPYING_",
    ]
    assert first.octets == sum((inbox / name).stat().st_size for name in ("a.ndjson", "b.ndjson"))

    # Tokens expire, and the log is compacted and truncated.
    topic.append([{"key": "a1", "value": "new"}, {"key": "b1", "value": "new"}])
    clock.tick(30 * DAY)
    (inbox / "c.ndjson.tmp").rename(inbox / "c.ndjson")
    write(inbox, "0.ndjson", "late")
    os.utime(inbox / "a.ndjson")
    second = append_from(get_context(topic), [source])[0]
    assert (names(second), second.known) == ([["0.ndjson", "c.ndjson"]], 2)
    topic.merge()
    topic.snapshot("friday")
    clock.tick(30 * DAY)
    assert topic.clean(force=True).records == 2
    topic.truncate("friday")
    third = append_from(get_context(topic), [source])[0]
    assert (third.files, third.records, third.known, third.offsets) == (0, 0, 4, {})
    assert topic.ends() == {0: 7}
    assert topic.verify().problems == []


@pytest.mark.long
def test_unparseable_file_is_set_aside_with_quarantine(lake: Lake, inbox: Path) -> None:
    suites = write_suite(inbox.parent / "suites", "orders", append=[rows("any", "true")])
    config = {"quality.suites": suites, "quality.on.failure": "quarantine"}
    topic, source = (
        lake.create_topic("orders", key="STRING", value="STRING", settings=config),
        DirectorySource(str(inbox)),
    )
    (inbox / "a.csv").write_text("key,value\na1,x\na2,x,y\n")
    (inbox / "b.csv").write_text('key,value\nb1,"x" y\nb2,x\n')
    (warning,) = append_from(get_context(topic), [source])[0].batches[-1].warnings
    assert re.match(r"b\.csv was set aside.*b\.csv, line 2: is not CSV", warning)
    assert (keys(topic), [row["raw"] for row in topic.quarantined().collect()]) == (["a1"], ["a2,x,y"])
    (inbox / "b.csv").write_text('key,value\nb1,"x y"\nb2,x\n')
    ingested = append_from(get_context(topic), [source])[0]
    assert (names(ingested), ingested.known, keys(topic)) == ([["b.csv"]], 1, ["a1", "b1", "b2"])


@pytest.mark.long
def test_changed_file_is_rejected(lake: Lake, inbox: Path) -> None:
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    source = DirectorySource(str(inbox))
    write(inbox, "2026-01-01.ndjson", "a1")
    append_from(get_context(topic), [source])
    write(inbox, "2026-01-01.ndjson", "a2")
    write(inbox, "b.ndjson", "b1")
    with pytest.raises(
        Refused, match=r"/in/2026-01-01\.ndjson has changed since it was appended .* rename the file"
    ) as rejected:
        append_from(get_context(topic), [DirectorySource(str(inbox), name="other", pattern="b*"), source])
    assert rejected.value.name == "SOURCE_FILE_CHANGED"
    assert topic.ends() == {0: 1}

    # Either remedy works.
    (inbox / "2026-01-01.ndjson").rename(inbox / "a2.ndjson")
    write(inbox, "2026-01-01.ndjson", "a1")
    assert names(append_from(get_context(topic), [source])[0]) == [["a2.ndjson", "b.ndjson"]]
    assert keys(topic) == ["a1", "a2", "b1"]

    # An invalid record fails its batch. Earlier batches stay and are not appended again.
    (inbox / "c d.ndjson").write_text('{"key": "c"}\n{"key"')
    write(inbox, "c.ndjson", "c1")
    with pytest.raises(
        InvalidRecords, match=r"c d\.ndjson, line 2.*with 2 new files, until that file is corrected"
    ) as wrong:
        append_from(get_context(topic), [source])
    assert "taken" in wrong.value.details
    (inbox / "c d.ndjson").write_text('{"key": "c", "tombstone": true}\n')
    ingested = append_from(get_context(topic), [source])[0]
    assert names(ingested) == [["c d.ndjson", "c.ndjson"]]
    assert (ingested.known, topic.ends()) == (3, {0: 5})

    # A file grows while it is being read.
    growing = write(inbox, "e.ndjson", "e1")
    from lakelog.ingest.staging import spark as staging

    staged = staging.stage_request

    def while_it_grows(*args: object, **named: object) -> object:
        batch = staged(*args, **named)  # type: ignore[arg-type]
        growing.write_text(growing.read_text() * 2)
        return batch

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(staging, "stage_request", while_it_grows)
        with pytest.raises(Refused, match=r"e\.ndjson changed while it was being read") as rejected:
            append_from(get_context(topic), [source])
    assert topic.ends() == {0: 5}
    assert append_from(get_context(topic), [source])[0].records == 2


@pytest.mark.long
def test_restore_rewinds_ledger(lake: Lake, clock: Clock, inbox: Path) -> None:
    topic = lake.create_topic("orders", key="STRING", value="STRING", partitions=2)
    source = DirectorySource(str(inbox))
    write(inbox, "a.ndjson", *[f"a{n}" for n in range(20)])
    append_from(get_context(topic), [source])
    topic.merge()
    topic.snapshot("before")
    write(inbox, "b.ndjson", "b1")
    append_from(get_context(topic), [source])
    write(inbox, "c.ndjson", *[f"c{n}" for n in range(20)])
    append_from(get_context(topic), [source])
    topic.merge()
    clock.tick(1000)
    topic.restore("before", log="keep")
    topic.merge()
    assert append_from(get_context(topic), [source])[0].files == 0
    topic.resume(accept=topic.restore("before", log="truncate").accept)
    again = append_from(get_context(topic), [source])[0]

    assert (names(again), again.known) == ([["b.ndjson", "c.ndjson"]], 1)
    assert sorted(keys(topic)) == sorted([f"a{n}" for n in range(20)] + ["b1"] + [f"c{n}" for n in range(20)])
    assert append_from(get_context(topic), [source])[0].files == 0
    topic.merge()
    assert topic.verify().problems == []


@pytest.mark.soak
def test_forward_restore_recovers_ledger(lake: Lake, clock: Clock, inbox: Path) -> None:
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    source = DirectorySource(str(inbox))
    for name in ("a", "b"):
        write(inbox, f"{name}.ndjson", name)
        append_from(get_context(topic), [source])
        topic.merge()
        topic.snapshot(f"with_{name}")
    topic.restore("with_a")
    topic.restore("with_b")
    assert append_from(get_context(topic), [source])[0].files == 0
    # The file is appended again on another branch of the log. Each snapshot has its own ledger.
    topic.resume(accept=topic.restore("with_a").accept)
    write(inbox, "c.ndjson", "c")
    assert names(append_from(get_context(topic), [source])[0]) == [["b.ndjson", "c.ndjson"]]
    topic.merge()
    topic.snapshot("with_c")
    topic.resume(accept=topic.restore("with_b").accept)
    assert names(append_from(get_context(topic), [source])[0]) == [["c.ndjson"]]
    topic.restore("with_c")
    assert append_from(get_context(topic), [source])[0].files == 0
    topic.merge()
    assert sorted(row["key"] for row in topic.latest().collect()) == ["a", "b", "c"]


@pytest.mark.long
def test_special_file_names_and_links(lake: Lake, inbox: Path) -> None:
    """Spark reads some of these names as glob patterns, or reports them URL-encoded."""
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    plain, odd = (
        ["a.ndjson", "b.ndjson"],
        ["a b.ndjson", "a?.ndjson", "[a].ndjson", "{a,b}.ndjson", "100%.ndjson", "c d/[e]/*.ndjson"],
    )
    for name in (*plain, *odd):
        write(inbox, name, name)
    (inbox / "c d" / "loop").symlink_to(inbox)
    (inbox / "x.csv").write_text("key,value\nx.csv,1\n")
    (inbox / "[x] y.csv").write_text("key,value\n[x] y.csv,1\n")
    ingested = append_from(get_context(topic), [DirectorySource(str(inbox), recursive=True)])[0]
    assert (ingested.files, ingested.records) == (10, 10)
    assert sorted(keys(topic)) == sorted([*plain, *odd, "x.csv", "[x] y.csv"])
    assert append_from(get_context(topic), [DirectorySource(str(inbox), recursive=True)])[0].files == 0


@pytest.mark.long
def test_files_are_grouped_into_batches(lake: Lake, inbox: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    monkeypatch.setattr(batches, "MAX_BATCH_FILES", 2)
    for name in ("1.ndjson", "2.ndjson", "3.ndjson"):
        write(inbox, name, name)
    for name, text in {
        "4.csv": "key,value\nd,1\n",
        "5.csv": "key,value\ne,1\n",
        "6.csv": "value,key\n1,f\n",
        "7.txt": "key;value\ng;1\n",
    }.items():
        (inbox / name).write_text(text)
    write(inbox, "deep/8.ndjson", "h")
    progress_calls: list[tuple[int, int]] = []
    ingested = append_from(
        get_context(topic),
        [
            DirectorySource(str(inbox), pattern="[1-6].*"),
            DirectorySource(str(inbox), name="notes", pattern="7*", files={"format": "csv", "delimiter": ";"}),
            DirectorySource(str(inbox), name="deep", recursive=True, pattern="8*"),
        ],
        on_progress=lambda count, total: progress_calls.append((count, total)),
    )
    assert names(ingested[0]) == [["1.ndjson", "2.ndjson"], ["3.ndjson"], ["4.csv", "5.csv"], ["6.csv"]]
    assert progress_calls[:4] == [(2, 6), (3, 6), (5, 6), (6, 6)]
    assert names(ingested[2]) == [["deep/8.ndjson"]]
    assert [row["key"] for row in topic.read().orderBy("offset").collect()] == [
        "1.ndjson",
        "2.ndjson",
        "3.ndjson",
        "d",
        "e",
        "f",
        "g",
        "h",
    ]
    with pytest.raises(NotFound, match="there is no such directory"):
        append_from(get_context(topic), [DirectorySource(str(inbox / "nowhere"))])


def test_csv_files_share_a_batch_by_header_not_by_first_line(inbox: Path) -> None:
    """A blank first line does not show whether files have the same columns. A file without a header goes alone."""
    texts = [f"{start}key,value\na,1\n" for start in ("\n", " \r\n", "\ufeff\n", "")]
    texts += ["\nvalue,key\n1,a\n", "\ufeff\nvalue,key\n1,a\n", "\nkey,value\na,1\n", "\n", "\n"]
    for number, text in enumerate(texts):
        (inbox / f"{number}.csv").write_text(text, encoding="utf-8")
    topic: Any = SimpleNamespace(config=SimpleNamespace(text=lambda name: ""), types=Types(StringType(), StringType()))
    get_context(topic).log = SimpleNamespace(spark=None)
    source = DirectorySource(str(inbox))
    plan = plan_loads(source, list_files(str(inbox), recursive=False), {}, Contents(), find_copies=False)
    groups = batches.group_loads(get_context(topic), source, plan.loads, Contents())
    assert [[load.delivery.name for load in group] for group in groups] == [
        ["0.csv", "1.csv", "2.csv", "3.csv"],
        ["4.csv", "5.csv"],
        ["6.csv"],
        ["7.csv"],
        ["8.csv"],
    ]


@pytest.mark.long
def test_concurrent_runs_append_each_file_once(lake: Lake, inbox: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The other process appends files between this one's listing and its commit."""
    topic, other = lake.create_topic("orders", key="STRING", value="STRING"), lake.topic("orders")
    source = DirectorySource(str(inbox))
    for name in ("a", "b", "c"):
        write(inbox, f"{name}.ndjson", name)
    looked, raced = loading.find_new_files, []

    def slowly(*args: object, **options: object) -> loading.Listing:
        listing = looked(*args, **options)  # type: ignore[arg-type]
        if not raced:
            raced.append(True)
            (inbox / "c.ndjson").rename(inbox / "c.tmp")
            assert append_from(get_context(other), [source])[0].files == 2
            (inbox / "c.tmp").rename(inbox / "c.ndjson")
        return listing

    monkeypatch.setattr(loading, "find_new_files", slowly)
    ingested = append_from(get_context(topic), [source])[0]
    assert (names(ingested), ingested.known) == ([["c.ndjson"]], 2)
    assert keys(topic) == ["a", "b", "c"]


@pytest.mark.long
def test_path_spellings_share_one_identity(lake: Lake, inbox: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("orders", key="STRING", value="STRING")
    write(inbox, "a.ndjson", "a")
    ways = [DirectorySource(f"{scheme}{inbox}") for scheme in ("file://", "file:", "")]
    # Older ledger entries identify the source by the path as it was written.
    with monkeypatch.context() as patch:
        patch.setattr(DirectorySource, "identity", property(lambda source: f"directory {source.directory}"))
        append_from(get_context(topic), ways[:1])
    for source in ways:
        assert append_from(get_context(topic), [source])[0].known == 1
    write(inbox, "b.ndjson", "b")
    assert [append_from(get_context(topic), [source])[0].files for source in ways] == [1, 0, 0]
    assert keys(topic) == ["a", "b"]
