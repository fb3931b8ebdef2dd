"""Reduce an exported change feed to the rows that say what each key is now."""

from __future__ import annotations

from collections.abc import Sequence

from lakelog.ingest.inputs.tabular import CORRUPT, EXTRA, INTERNAL, PROBLEM, SRC, TabularInput, get_column
from lakelog.ingest.request import DOUBTFUL_DELETE
from lakelog.model.change_feeds import ChangeFeed
from lakelog.model.delete_signs import TRUE_WORDS
from lakelog.model.names import quote_identifier
from lakelog.model.spark_functions import F

# The files that have a live row for a key at one position of the feed.
LIVE_IN = f"{INTERNAL}live_in"
LONE_OLD_ROW = (
    "The feed has the row before an update, but no new row with its key. Either the update changed the key, and the old"
    " key has to be deleted, or the file with the new row is missing. Accepting this load deletes the old key."
)


def drop_outdated_rows(table: TabularInput, feed: ChangeFeed, keys: Sequence[str]) -> TabularInput:
    """Drop each update's old row, and each delete whose key the same change inserts again.

    Such pairs come in any order, so neither the order of the rows nor an ordering column can decide between them.
    ``keys`` are the key columns, or empty if the mapping computes them. Cost: a second pass over the input.
    """
    columns = {name.lower(): F.col(quote_identifier(name)) for name in table.columns}
    operation = F.coalesce(F.lower(columns[feed.column].cast("string")), F.lit(""))
    is_old = operation == feed.old_row
    if feed.update_flag is not None:
        flag = columns.get(feed.update_flag, F.lit(None)).cast("string")
        is_old &= F.coalesce(F.lower(flag).isin(*TRUE_WORDS), F.lit(False))
    is_valid = get_column(table.rows, CORRUPT, "string").isNull() & get_column(table.rows, PROBLEM, "string").isNull()
    is_old &= is_valid
    if not keys:
        return table.with_rows(table.rows.filter(~is_old))

    is_delete = (operation == feed.delete.lower()) & is_valid & ~is_old
    position = [columns[name] for name in feed.position if name in columns]
    identity = [*(F.col(quote_identifier(name)) for name in keys), *position]
    if feed.commit is not None and feed.commit in columns:
        identity.append(columns[feed.commit])
    aliases = [f"{INTERNAL}change_{index}" for index in range(len(identity))]
    file = F.coalesce(F.col(SRC), F.lit(""))
    changes = table.rows.groupBy(*[column.alias(name) for column, name in zip(identity, aliases, strict=True)]).agg(
        F.collect_set(F.when(~is_old & ~is_delete, file)).alias(LIVE_IN),
        F.bool_or(is_old).alias("has_old"),
        F.bool_or(is_delete).alias("has_delete"),
    )
    # Only the rare cases are joined. A broadcast keeps the order of the input.
    unusual = changes.filter(f"if(size({LIVE_IN}) = 0, has_old, has_delete)").select(*aliases, LIVE_IN)
    is_same = [column.eqNullSafe(F.col(name)) for column, name in zip(identity, aliases, strict=True)]
    rows = table.rows.join(F.broadcast(unusual), is_same, "left")

    is_lone = is_old & F.col(LIVE_IN).isNotNull() & (F.size(LIVE_IN) == 0)
    if not feed.position:
        # Each file of such a feed has the net changes since the last one.
        is_inserted = F.array_contains(LIVE_IN, file)
    else:
        is_inserted = (F.size(LIVE_IN) > 0) & F.lit(len(position) == len(feed.position))
    is_outdated = (is_old & ~is_lone) | (is_delete & F.coalesce(is_inserted, F.lit(False)))
    doubt = F.when(is_lone, LONE_OLD_ROW).otherwise(get_column(rows, EXTRA + DOUBTFUL_DELETE, "string"))
    rows = rows.withColumns({"_tombstone": F.col("_tombstone") | is_lone, EXTRA + DOUBTFUL_DELETE: doubt})
    return table.with_rows(rows.filter(~is_outdated).drop(*aliases, LIVE_IN))
