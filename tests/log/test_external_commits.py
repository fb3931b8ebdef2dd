"""External commits to the log: those that change no data are ignored, and the rest are reported."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest

from lakelog.api.binding import context
from lakelog.errors import Conflict, Damaged, InvalidRecords
from lakelog.ingest.staging import spark as staging
from lakelog.log import guard
from lakelog.log.tokens import Token
from tests.interleaving import run_before_first_call
from tests.tables import read_versions, write_lines

if TYPE_CHECKING:
    from pathlib import Path

    from lakelog import Lake, Topic

USER_METADATA = "spark.databricks.delta.commitInfo.userMetadata"


def make_record(key: str) -> dict[str, str]:
    return {"key": key, "value": "1"}


@pytest.mark.long
@pytest.mark.parametrize("text", ["nightly 7", "7", '["a list"]', '{"lakelog": "append"}'])
def test_non_data_commit_with_user_metadata_is_ignored(text: str, lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([make_record("a")])

    def tag() -> None:
        lake.spark.conf.set(USER_METADATA, text)
        try:
            lake.spark.sql(f"ALTER TABLE {topic.bronze.sql()} SET TBLPROPERTIES ('team.tag' = 'x')")
        finally:
            lake.spark.conf.unset(USER_METADATA)

    with monkeypatch.context() as patch:
        run_before_first_call(patch, staging, "stage_request", tag)
        assert topic.append([make_record("b")]).offsets == {0: (1, 2)}
    assert topic.append([make_record("c")]).offsets == {0: (2, 3)}


def overwrite_log(lake: Lake, topic: Topic, condition: str) -> None:
    """Overwrite the log, as a user would to remove a record with Spark."""
    rows = lake.spark.read.table(topic.bronze.sql()).filter(condition)
    writer = (
        rows.write.format("delta")
        .mode("overwrite")
        .option("overwriteSchema", "true")
        .partitionBy("partition", "segment")
    )
    writer.saveAsTable(topic.bronze.sql())


@pytest.mark.long
def test_overwritten_log_is_reported(lake: Lake) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING")
    topic.append([make_record(key) for key in "abc"])
    overwrite_log(lake, topic, "NOT (segment >= 0 AND offset = 1 AND control IS NULL)")
    before = read_versions(lake.root, "t")
    for verb in (lambda: lake.topic("t").append([make_record("d")]), lambda: lake.topic("t").merge()):
        with pytest.raises(Damaged, match=r"another writer changed the log: version 2 .*REPLACE.*RESTORE to version 1"):
            verb()
    assert read_versions(lake.root, "t") == before


@pytest.mark.long
def test_validation_setting_change_aborts_append(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING", settings={"check.expected.offsets": False})
    for setting, append in (
        ("check.expected.offsets", lambda: topic.append([make_record("a")], expected_offset={0: 7})),
        ("tombstone.strict", lambda: topic.append([{"key": "a", "value": None}])),
    ):
        with monkeypatch.context() as patch:
            run_before_first_call(
                patch, staging, "stage_request", lambda setting=setting: lake.topic("t").configure({setting: True})
            )  # type: ignore[misc]
            with pytest.raises(Conflict, match=f"settings changed during the append: {setting}"):
                append()
    # A setting that does not affect validation does not abort the append.
    with monkeypatch.context() as patch:
        run_before_first_call(patch, staging, "stage_request", lambda: lake.topic("t").configure({"retention.ms": 1}))
        assert topic.append([make_record("a")]).offsets == {0: (0, 1)}


@pytest.mark.long
@pytest.mark.parametrize(
    ("owner", "name", "refusal"), [(Token, "remembered", Conflict), (context, "read_log_end", InvalidRecords)]
)
def test_append_sees_settings_changed_before_it_reads_the_log(
    owner: Any, name: str, refusal: type[Exception], lake: Lake, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The change happens after the topic is loaded: during the token lookup, or before the log end is read."""
    topic = lake.create_topic("t", key="STRING", value="STRING")
    run_before_first_call(monkeypatch, owner, name, lambda: lake.topic("t").configure({"tombstone.strict": True}))
    with pytest.raises(refusal, match=r"tombstone\.strict"):
        topic.append([{"key": "a", "value": None}], token="one")
    assert topic.ends() == {0: 0}


@pytest.mark.long
def test_header_encoding_change_aborts_append(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    config = {"compaction.strategy": "header", "compaction.strategy.header": "v", "compaction.header.invalid": "reject"}
    topic = lake.create_topic("t", key="STRING", value="STRING", settings=config)
    run_before_first_call(
        monkeypatch, staging, "stage_request", lambda: lake.topic("t").configure({"compaction.header.encoding": "text"})
    )
    with pytest.raises(Conflict, match=r"settings changed during the append: compaction\.header\.encoding"):
        topic.append([{**make_record("a"), "headers": [["v", 1]]}])
    assert topic.ends() == {0: 0}


@pytest.mark.long
def test_validation_setting_change_aborts_bulk_load(
    lake: Lake, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = lake.create_topic("t", key="STRING", value="STRING", partitions=2)
    path = write_lines(tmp_path / "long.ndjson", *(json.dumps({**make_record(key), "partition": 0}) for key in "abcd"))

    def changed(setting: dict[str, object]) -> None:
        lake.topic("t").configure(setting)

    with monkeypatch.context() as patch:
        run_before_first_call(patch, staging, "stage_request", lambda: changed({"tombstone.strict": True}))
        with pytest.raises(
            Conflict, match=r"changed during the append: tombstone\.strict\. Nothing was written\. Try again\.$"
        ):
            topic.load(path, identity="load", chunk=2)
    assert topic.ends() == {0: 0, 1: 0}
    # With a concurrent append to the other partition, the next chunk rereads the log end. Otherwise it is cached.
    for beside, bound, written_count in ((True, 900, 1), (False, 901, 2)):
        with monkeypatch.context() as patch:
            if beside:
                run_before_first_call(
                    patch, guard, "insert", lambda: lake.topic("t").append([{**make_record("x"), "partition": 1}])
                )
            with pytest.raises(
                Conflict,
                match=rf"This chunk was not written\. Try again\. {written_count} of 4 records .* again resumes it\.$",
            ):
                topic.load(
                    path,
                    identity="load",
                    chunk=1,
                    tell=lambda done, _, bound=bound: changed({"max.message.bytes": bound}),  # type: ignore[misc]
                )
        assert topic.ends() == {0: written_count, 1: 1}
    loaded = topic.load(path, identity="load", chunk=4)
    assert (loaded.found, topic.ends()) == (2, {0: 4, 1: 1})
