"""A record without a position inherits the same one, whether its key's earlier records are merged or not."""

from lakelog.log.origins import read_header_sql
from lakelog.model.changes import POSITION_HEADER
from tests.ingest.debezium.streams import append, create_vans, postgresql, read_rows, van


def test_inherited_positions_across_batches_and_merges(lake, tmp_path):
    topic = create_vans(lake)

    def read(key, lsn):
        return postgresql("r", van(key, "read"), lsn, snapshot="true")

    delete = postgresql("d", van(2, "read"), 210)
    append(topic, tmp_path, read(1, 100))
    # This batch finds that the log has no position, which is no longer true after it.
    append(topic, tmp_path, read(2, 100), postgresql("u", van(1, "changed"), 200), delete)
    append(topic, tmp_path, read(1, 300), postgresql("c", van(2, "again"), 220), delete)
    topic.merge()
    # The tombstone belongs to the redelivered delete, which has lost and is only in the log.
    append(topic, tmp_path, {"key": {"id": 2}, "value": None})
    append(topic, tmp_path, read(1, 400))

    positions = topic.read().orderBy("offset").selectExpr(read_header_sql(POSITION_HEADER)).collect()
    assert [position for (position,) in positions] == [0, 0, 200, 210, 200, 220, 210, 210, 200]
    assert read_rows(topic) == [(1, "read"), (2, "again")]
