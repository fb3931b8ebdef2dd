"""An erasure in a topic whose source, published table, table features or key have changed."""

import pytest

from lakelog import LakelogWarning
from lakelog.api.binding.access import get_context
from lakelog.checks.erased_records import MAY_BE_NEW
from lakelog.erasure.old_files import HAS_FEED, describe_old_files
from lakelog.ingest.messages.decoding import Decoding
from lakelog.ingest.messages.kafka import KafkaRecords
from lakelog.latest.erasure import waiting
from lakelog.log.ledger import LedgerEntry, SourceToken
from lakelog.log.source_positions import KafkaOffsets
from lakelog.maintenance.transfer.reshape import Reshaping
from lakelog.model.mapping import RowMapping

pytestmark = pytest.mark.long


def test_receipt_names_former_tables_and_a_renamed_source_keeps_old_messages_out(lake, spark, tmp_path, clock):
    topic = lake.create_topic("t", key="id STRING", value="n INT")
    topic.append([{"id": key, "n": 1} for key in "ab"])
    topic.merge()
    for name in ("first", "second"):
        topic.configure({"publish.table": str(tmp_path / name)})
        topic.publish()
    topic.configure({"publish.table": "false"})
    receipt = topic.erase(keys=[{"id": "a"}, {"id": "b"}])
    for name in ("first", "second"):
        assert f"the former published table {tmp_path / name}" in str(receipt.to_dict()["held"])

    # Under its earlier name, the source has told the erasure that nothing waited.
    context = get_context(topic)
    unreached = waiting.find_unreached(context.log, context.properties, ["kafka earlier"])
    waiting.record(context.log, unreached, {"kafka earlier": {}})
    messages = spark.sql(
        "SELECT binary(col1) AS key, binary(to_json(struct(2 AS n))) AS value, timestamp_millis(col2) AS `timestamp`"
        f" FROM VALUES ('a', {clock.now - 1}), ('b', {clock.now + 1})"
    )
    entry = LedgerEntry("start", 0, "", more=KafkaOffsets({0: 2}, {0: 0}, {}, None).encode())
    records = KafkaRecords(messages, Decoding.of({"value": "json"}, "decode"))
    assert topic.append(records, token=SourceToken.of("kafka renamed", [entry])).warnings[MAY_BE_NEW] == 1
    assert [row["id"] for row in topic.latest(fresh=True).collect()] == ["b"]

    for select in (None, "id, n + 1 AS n", "* EXCEPT (n), n + 1 AS n"):
        assert Reshaping(RowMapping.of(select), None, None).keeps_key(get_context(topic).log, get_context(topic).log)
    with pytest.warns(LakelogWarning, match="2 erased keys, which copy may not recognize"):
        lake.copy_topic("t", "copy", select="upper(id) AS id, n")


def test_a_feed_that_was_turned_off_still_limits_the_search(lake, spark):
    table = lake.create_topic("t", key="id STRING", value="n INT").silver
    assert not describe_old_files(spark, table)[0].obstacle
    for value in ("true", "false"):
        spark.sql(f"ALTER TABLE {table.sql()} SET TBLPROPERTIES (delta.enableChangeDataFeed = {value})")
    assert describe_old_files(spark, table)[0].obstacle == HAS_FEED
