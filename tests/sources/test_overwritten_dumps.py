"""A source with ``sync`` follows an export that writes each dump to the same file."""

import shutil

import pytest

from lakelog import Refused
from lakelog.api.binding.access import get_context
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.sources.files import loading
from lakelog.sources.files.directory import DirectorySource
from lakelog.sources.files.listing import fingerprint_file
from tests.recovery.revert.lakes import create
from tests.recovery.revert.test_corrections import read_fresh, write


def test_only_the_last_dump_may_be_overwritten(stored, clock, tmp_path):
    topic = stored.topic("orders")
    inbox = tmp_path / "in"
    source = DirectorySource(str(inbox), sync=True)

    def load(name, row):
        """Enter a file in the ledger without Spark, and return its revision."""
        write(inbox / name, row)
        listing = loading.find_new_files(get_context(topic), source)
        (file,) = listing.new
        entry = LedgerEntry(
            name, file.size, fingerprint_file(file).digest, revision=listing.plan.revisions.get(name, 0)
        )
        token = SourceToken.of(source.identity, [entry])
        clock.tick(1000)
        assert [topic.append([{"id": 7, "status": "x", "revision": 50}], token=token).repeated for _ in range(2)] == [
            False,
            True,
        ]
        assert loading.find_new_files(get_context(topic), source).new == []
        return entry.revision

    load("day1.csv", "1,a,1")
    assert [load("all.csv", row) for row in ("1,b,1", "1,c,1", "1,b,1")] == [0, 1, 2]

    (inbox / "all.csv").write_text("")
    assert loading.find_new_files(get_context(topic), source).plan.passed_over == ["all.csv"]
    write(inbox / "all.csv", "1,d,1")
    write(inbox / "all_archived.csv", "1,b,1")
    plan = loading.find_new_files(get_context(topic), source).plan
    assert ([file.name for file in plan.new], plan.skipped) == (["all.csv"], {"all_archived.csv": "a copy of all.csv"})
    (inbox / "all_archived.csv").unlink()
    assert load("all.csv", "1,d,1") == 3
    write(inbox / "day1.csv", "1,e,1")
    with pytest.raises(Refused, match="day1.csv has changed"):
        loading.find_new_files(get_context(topic), source)


@pytest.mark.long
def test_overwritten_dump_after_a_revert_and_a_restore(lake, clock, tmp_path):
    topic = create(lake)
    source = DirectorySource(str(tmp_path / "in"), sync=True)

    def deliver(text):
        write(tmp_path / "in" / "all.csv", "1,same,1", f"2,{text},1")
        clock.tick(1000)
        files = source.append(get_context(topic)).files
        topic.merge()
        return files, read_fresh(topic)[2][0]

    assert deliver("a") == (1, "a")
    assert deliver("b") == (1, "b")
    topic.snapshot("second")
    assert deliver("a") == (1, "a")
    topic.revert(topic.loads()[0])
    assert deliver("a") == (0, "b")
    assert deliver("c") == (1, "c")
    topic.resume(accept=topic.restore("second").accept)
    assert read_fresh(topic)[2][0] == "b"
    assert deliver("c") == (1, "c")
    assert deliver("c") == (0, "c")


@pytest.mark.long
def test_other_files_beside_an_overwritten_dump(lake, clock, tmp_path):
    topic = create(lake, {"input.hazards": "fail"})
    inbox = tmp_path / "in"

    def deliver(file, text, **options):
        write(inbox / file, f"1,{text},1")
        clock.tick(1000)
        DirectorySource(str(inbox), sync=True, **options).append(get_context(topic))
        return read_fresh(topic)[1][0]

    deliver("all.csv", "monday")
    archived = shutil.copy2(inbox / "all.csv", tmp_path)
    deliver("other.csv", "stray")
    topic.revert("other.csv")
    assert deliver("all.csv", "tuesday") == "tuesday"

    shutil.move(archived, inbox / "previous.csv")
    assert deliver("all.csv", "tuesday") == "tuesday"
    assert deliver("all.csv", "wednesday") == "wednesday"
