"""The guarded INSERT rejects an input that another writer has committed, even if the log end is the expected one."""

import pytest

from lakelog.api.binding.access import get_context
from lakelog.log import append, guard
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.log.tokens import ChunkToken, QuarantineMarker, SyncToken, Token, TokenWithMarker
from lakelog.metadata.log_rows import build_control_frame
from lakelog.metadata.tail import read_log_end
from lakelog.sources.append import append_from
from lakelog.sources.configured import DirectorySource
from lakelog.storage import tables
from tests.interleaving import run_before_first_call
from tests.sources.inputs import keys, write

FILE = SourceToken.of("in", [LedgerEntry("a.csv", size=1, content="0")])
STORED = [Token("plain"), SyncToken("dump"), ChunkToken.of("load", 0), QuarantineMarker.of("batch"), FILE]


def test_each_kind_of_token_is_committed_once(lake):
    log = get_context(lake.create_topic("t", key="STRING", value="STRING")).log
    tails = read_log_end(log).tails
    now = lake.clock()

    def insert(rows, token):
        frame = build_control_frame(log.spark, log.types, rows, now)
        return guard.insert(log, frame, tails, token, now=now, count=len(rows), user_metadata=f'{{"n": {len(rows)}}}')

    rows = [row for token in STORED for row in token.rows("batch", 0, {}, 0, {0: 0})]
    assert insert(rows, FILE) == 1
    for token in [*STORED, TokenWithMarker.of(FILE, "another batch")]:
        assert insert(rows[:1], token) is None, token
    assert tables.read_latest_version(log.spark, log.table) == 1


@pytest.mark.long
def test_a_file_that_another_run_loads_just_before_the_commit_is_loaded_once(lake, tmp_path, monkeypatch):
    topic = lake.create_topic("t", key="STRING", value="STRING")
    write(tmp_path / "in", "a.ndjson", "a", "b")
    sources = [DirectorySource(str(tmp_path / "in"))]
    run_before_first_call(
        monkeypatch, append, "append_under_lock", lambda: append_from(get_context(lake.topic("t")), sources)
    )
    append_from(get_context(topic), sources)
    assert keys(topic) == ["a", "b"]
